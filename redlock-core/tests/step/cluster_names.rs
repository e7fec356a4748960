//! The names of keys in a cluster (R23).

use crate::harness::*;
use redlock_core::error::{AcquireErrorKind, NodeFault};
use redlock_core::internals::cluster::slot;
use redlock_core::status::NodeState;
use redlock_core::{AcquireRequest, Config};

#[test]
fn r23_single_shard_cluster_is_an_ordinary_node() {
    let mut harness = Harness::unconnected(1);
    harness.connect_node_as(0, ServerKind::ClusterMember(1));
    harness.clear();
    let lock = harness.hold("orders");
    harness.release(lock);
    assert_eq!(harness.sent(0), ["DELIFEQ orders T1"]);
}

#[test]
fn r23_unix_socket_to_a_sharded_cluster_needs_a_tagged_prefix() {
    let connect = |prefix: &'static str| {
        let config = Config::builder()
            .node("unix:///run/redis.sock")
            .key_prefix(prefix);
        let mut harness = Harness::from_config(config.build().unwrap());
        harness.connect_node_as(0, ServerKind::ClusterMember(3));
        harness.clear();
        harness
    };

    let mut harness = connect("");
    let NodeState::Down { fault, .. } = harness.node_state(0) else {
        panic!("the node is in use");
    };
    assert!(matches!(fault, NodeFault::Sharded { masters: 3 }) && fault.is_fatal());
    assert_contains!(fault, "{locks}:");
    harness.acquire(AcquireRequest::new("orders", [1; 16]));
    assert_eq!(harness.acquire_failed().kind, AcquireErrorKind::NoQuorum);

    connect("{locks}:").hold("orders");
}

#[test]
fn r23_fence_counter_shares_the_keys_slot() {
    let counter = |prefix: &'static str, resource: &str| {
        let mut harness = Harness::unconnected_with(1, |config| config.key_prefix(prefix));
        harness.connect_node_as(0, ServerKind::ClusterMember(1));
        harness.clear();
        let request = harness.request(resource).fenced();
        harness.acquire(request);
        harness.sent(0)[0].split(' ').nth(4).unwrap().to_string()
    };
    assert_eq!(counter("", "orders"), "{orders}::fence");
    assert_eq!(counter("", "a{b"), "{a{b}::fence");
    assert_eq!(slot(counter("", "{}a").as_bytes()), slot(b"{}a"));
    assert_eq!(counter("{locks}:", "orders"), "{locks}:orders:fence");
    assert_eq!(counter("", "{orders}"), "{orders}:fence");
}

/// A client that kept the cluster's names would not share its counters with newer clients.
#[test]
fn r23_standalone_server_that_replaces_a_cluster_gets_untagged_counters() {
    let mut harness = Harness::unconnected_with(1, |config| config.restart_guard(ms(0)));
    harness.connect_node_as(0, ServerKind::ClusterMember(1));
    harness.advance_to(1_000);
    harness.restart(0);

    // The first handshake shows that the cluster is gone, and the second admits its successor.
    harness.reconnect(0);
    harness.await_connecting(0);
    harness.connect_node(0);
    harness.clear();

    let request = harness.request("orders").fenced();
    harness.acquire(request);
    assert_contains!(harness.sent(0)[0], " orders:fence ");
}

#[test]
fn r23_crossslot_error_suggests_a_prefix() {
    let mut harness = Harness::unconnected(1);
    harness.connect_node_as(0, ServerKind::ClusterMember(1));
    harness.clear();
    harness.acquire(AcquireRequest::all(["a", "b"], [5; 16]));
    harness.reply(
        0,
        b"-CROSSSLOT Keys in request don't hash to the same slot\r\n",
    );
    let error = harness.acquire_failed();
    assert_eq!(
        (error.kind.clone(), error.attempts),
        (AcquireErrorKind::NoQuorum, 1)
    );
    assert_contains!(error, "key prefix {locks}:");
}

//! Nodes that are members of a cluster: R23.

use crate::harness::*;
use redlock_core::internals::cluster::slot;
use redlock_core::{AcquireErrorKind, AcquireRequest, Event, NodeFault, NodeState, ReleaseOutcome};

const MOVED: &[u8] = b"-MOVED 3999 10.0.0.2:6380\r\n";

/// One node, in a cluster of so many masters; all locks in one place.
fn member(masters: u32) -> Bench {
    let mut bench = Bench::cold_with(1, |config| config.key_prefix("{locks}:"));
    bench.up_as(0, Says::Member(masters));
    bench.forget();
    bench
}

fn fault(bench: &Bench) -> NodeFault {
    match bench.client.node(node(0)).unwrap().state {
        NodeState::Down { fault, .. } => fault,
        other => panic!("{other:?}"),
    }
}

#[test]
fn r23_a_cluster_with_one_master_is_a_node_like_any_other() {
    let mut bench = Bench::cold(1);
    bench.up_as(0, Says::Member(1));
    bench.forget();
    let lock = bench.hold("orders");
    bench.release(lock);
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T1"]);
}

#[test]
fn r23_of_several_masters_one_has_to_have_all_locks() {
    let mut bench = Bench::cold(1);
    bench.up_as(0, Says::Member(3));
    let fault = fault(&bench);
    assert!(matches!(fault, NodeFault::Sharded { masters: 3 }) && fault.is_fatal());
    assert!(fault.to_string().contains("{locks}:"), "{fault}");
    bench.ask(AcquireRequest::new("orders", [1; 16]));
    assert_eq!(bench.acquire_failed().kind, AcquireErrorKind::NoQuorum);

    let mut bench = member(3);
    bench.hold("orders");
}

#[test]
fn r23_the_connection_goes_to_the_master_that_has_the_locks_and_nobody_hears_of_it() {
    let mut bench = member(3);
    bench.try_acquire("orders");
    assert_eq!(bench.sent(0), ["SET {locks}:orders T1 NX PX 10000"]);
    bench.reply(0, MOVED);
    assert_eq!(bench.destination(0), "redis://10.0.0.2:6380");
    bench.restarted(0);
    bench.up_as(0, Says::Member(3));
    assert_eq!(bench.sent(0), ["SET {locks}:orders T1 NX PX 10000"]);
    bench.at(20);
    bench.reply(0, OK);
    assert_eq!(bench.acquired().1, 9_898, "counted from the first byte");
}

#[test]
fn r23_a_new_client_begins_with_the_master_that_has_the_locks() {
    let mut bench = Bench::cold_with(1, |config| config.key_prefix("{locks}:"));
    bench.place = MOVED;
    bench.up_as(0, Says::Member(3));
    assert_eq!(bench.destination(0), "redis://10.0.0.2:6380");
    bench.place = b":-2\r\n";
    bench.up_as(0, Says::Member(3));
    bench.forget();
    bench.hold("orders");
}

/// What is asked of a server counts in the order in which it was asked.
#[test]
fn r23_what_was_under_way_when_the_keys_moved_is_asked_again_in_its_order() {
    let mut bench = member(3);
    let lock = bench.hold("orders");
    bench.at(2_000);
    bench.extend(lock, 9_000);
    bench.extend(lock, 8_000);
    assert_eq!(bench.sent(0).len(), 2);
    bench.reply(0, MOVED);
    // The other one is not answered: the connection stands, and has no more to do.
    bench.extend(lock, 7_000);
    assert_eq!(bench.sent(0), [""; 0]);
    assert!(bench.is_connected(0));
    bench.reply(0, MOVED);
    assert!(!bench.is_connected(0));
    bench.release(lock);
    bench.up_as(0, Says::Member(3));
    let extended = |ttl| format!("SET {{locks}}:orders T1 IFEQ T1 PX {ttl}");
    let asked = [extended(9_000), extended(8_000), extended(7_000), "DELEX {locks}:orders IFEQ T1".into()];
    assert_eq!(bench.sent(0), asked);
}

#[test]
fn r23_a_held_lock_is_renewed_by_the_new_master() {
    let mut bench = member(3);
    let request = bench.request("orders").auto_renew(ms(60_000));
    let lock = bench.hold_by(request);
    let renewed = |bench: &mut Bench| {
        while bench.is_connected(0) && bench.sent(0).is_empty() {
            let due = bench.client.poll_timeout().unwrap();
            bench.until(due.at);
        }
    };
    renewed(&mut bench);
    bench.reply(0, MOVED);
    bench.up_as(0, Says::Member(3));
    assert_eq!(bench.sent(0), ["SET {locks}:orders T1 IFEQ T1 PX 10000"]);
    bench.reply(0, OK);
    assert!(matches!(bench.told()[..], [.., Event::Renewed { .. }]));
    // After a failover the one that took over may not have got it.
    renewed(&mut bench);
    bench.reply(0, MOVED);
    bench.restarted(0);
    bench.up_as(0, Says::Member(3));
    bench.reply(0, NIL);
    assert!(!bench.is_held(lock));
    assert!(bench.notices().contains(&Event::NodeRestarted { node: node(0) }));
}

#[test]
fn r23_masters_that_send_us_to_and_fro_are_not_hammered() {
    let mut bench = member(3);
    let request = bench.request("orders").wait(ms(60_000));
    bench.ask(request);
    let before = bench.connects(0);
    for now in 0..3_000 {
        bench.at(now);
        if bench.is_wanted(0) {
            bench.up_as(0, Says::Member(3));
        }
        for _ in bench.sent(0) {
            bench.reply(0, MOVED);
        }
    }
    assert!(bench.connects(0) - before < 20, "{}", bench.connects(0) - before);
}

#[test]
fn r23_where_the_new_master_cannot_be_reached_the_address_counts() {
    let mut bench = member(3);
    bench.try_acquire("orders");
    bench.reply(0, MOVED);
    bench.cut_for(0, redlock_core::DisconnectReason::Refused("10.0.0.2:6380: refused".into()));
    let error = bench.acquire_failed().to_string();
    assert!(error.contains("10.0.0.2:6380"), "{error}");
    bench.until_wanted(0);
    assert_eq!(bench.destination(0), "redis://node0:6379");
    // It may have been set there all the same, as far as is known.
    bench.up_as(0, Says::Member(3));
    assert_eq!(bench.sent(0), ["DELEX {locks}:orders IFEQ T1"]);
}

#[test]
fn r23_a_release_at_the_end_follows_too() {
    let mut bench = member(3);
    bench.hold("orders");
    bench.client.close(bench.now);
    bench.drain();
    bench.reply(0, MOVED);
    bench.up_as(0, Says::Member(3));
    assert_eq!(bench.sent(0), ["DELEX {locks}:orders IFEQ T1"]);
    bench.reply(0, ONE);
    assert!(bench.client.is_closed());
}

#[test]
fn r23_a_key_on_its_way_is_tried_again() {
    for passing in ["ASK 7629 127.0.0.1:7001", "TRYAGAIN Multiple keys request during rehashing of slot"] {
        let mut bench = member(3);
        let request = bench.request("orders");
        bench.ask(request);
        bench.reply(0, format!("-{passing}\r\n").as_bytes());
        bench.at(300);
        assert!(bench.sent(0).contains(&"SET {locks}:orders T2 NX PX 10000".to_string()), "{passing}");
        bench.reply(0, ONE);
        bench.reply(0, OK);
        bench.acquired();
    }
}

/// A fence's counter is in the slot of its key.
#[test]
fn r23_what_belongs_to_a_lock_is_in_its_place() {
    let counter = |prefix: &'static str, resource: &str| {
        let mut bench = Bench::cold_with(1, |config| config.key_prefix(prefix));
        bench.up_as(0, Says::Member(1));
        bench.forget();
        let request = bench.request(resource).fenced();
        bench.ask(request);
        bench.sent(0)[0].split(' ').nth(4).unwrap().to_string()
    };
    assert_eq!(counter("", "orders"), "{orders}::fence");
    assert_eq!(counter("", "a{b"), "{a{b}::fence");
    assert_eq!(slot(counter("", "{}a").as_bytes()), slot(b"{}a"));
    assert_eq!(counter("{locks}:", "orders"), "{locks}:orders:fence");
    assert_eq!(counter("", "{orders}"), "{orders}:fence");
}

#[test]
fn r23_keys_of_several_slots_are_refused_in_words_that_help() {
    let mut bench = Bench::cold(1);
    bench.up_as(0, Says::Member(1));
    bench.forget();
    bench.ask(AcquireRequest::all(["a", "b"], [5; 16]));
    bench.reply(0, b"-CROSSSLOT Keys in request don't hash to the same slot\r\n");
    let error = bench.acquire_failed();
    assert_eq!((error.kind.clone(), error.attempts), (AcquireErrorKind::NoQuorum, 1));
    assert!(error.to_string().contains("key prefix {locks}:"), "{error}");
}

#[test]
fn r24_two_members_of_one_cluster_are_one_node() {
    let mut bench = Bench::cold_with(3, |config| config.key_prefix("{locks}:"));
    (0..3).for_each(|node| bench.up_as(node, Says::Member(3)));
    bench.forget();
    bench.try_acquire("orders");
    bench.reply(0, OK);
    for other in [1, 2] {
        bench.reply(other, MOVED);
        bench.same_process(other, 0);
        bench.up_as(other, Says::Member(3));
    }
    let error = bench.acquire_failed();
    assert_eq!(error.kind, AcquireErrorKind::NoQuorum);
    assert!(error.to_string().contains("is the same server as"), "{error}");
}

#[test]
fn r23_a_release_is_answered_by_the_new_master() {
    let mut bench = member(3);
    let lock = bench.hold("orders");
    bench.release(lock);
    bench.reply(0, MOVED);
    bench.up_as(0, Says::Member(3));
    bench.reply(0, ONE);
    assert_eq!(bench.released(), ReleaseOutcome::Released);
}

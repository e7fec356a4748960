//! How long `close` waits for the releases of many locks (R20).

use crate::harness::*;
use redlock_core::{Client, Config};
use redlock_sim::{Condition, Dialect, Link, World};

/// Closes a client with this many locks at 0 ms. Each release is a command of its own, and the node
/// timeout is 500 ms.
fn closing(locks: usize) -> Harness {
    let mut harness = Harness::new(1);
    for job in 0..locks {
        let request = harness.request(&format!("job:{job}"));
        harness.acquire(request);
        harness.reply(0, OK);
        harness.clear();
    }

    harness.client.close(harness.now);
    harness.drain();
    harness
}

#[test]
fn r20_close_waits_one_node_timeout_for_up_to_1024_locks() {
    let mut harness = closing(1_024);

    harness.advance_to(499);
    assert!(!harness.client.is_closed());
    harness.advance_to(500);
    assert!(harness.client.is_closed());
}

#[test]
fn r20_a_lock_beyond_1024_adds_a_millisecond() {
    let mut harness = closing(1_025);

    harness.advance_to(500);
    assert!(!harness.client.is_closed());
    harness.advance_to(501);
    assert!(harness.client.is_closed());
}

#[test]
fn r20_close_waits_for_a_server_that_works_through_many_releases() {
    let mut harness = closing(3_000);

    for millis in 1..=1_500 {
        harness.advance_to(millis);
        assert!(harness.is_connected(0), "closed after {millis} ms");
        harness.reply(0, &ONE.repeat(2));
    }
    assert!(harness.client.is_closed());
}

#[test]
fn r20_the_time_to_encode_many_releases_is_not_the_servers_silence() {
    let mut harness = closing(20_000);

    // The driver is busy with the releases, and reads the first reply after the usual limit of 2 s.
    harness.advance_to(2_500);
    assert!(harness.is_connected(0));

    harness.reply(0, &ONE.repeat(20_000));
    assert!(harness.client.is_closed());
}

#[test]
fn r20_a_frozen_server_ends_the_close_of_many_locks() {
    let mut harness = closing(8_000);

    // The connection times out long before the close would.
    harness.advance_to(2_250);
    assert!(harness.client.is_closed());
}

/// Returns a client whose servers are 20 ms away, so that some retry is always in flight.
fn distant_world(nodes: usize) -> World {
    let mut world = world_with_servers(1, nodes, Dialect::Redis84);
    world.disable_server_logs();
    world.set_default_link(Link {
        latency: ms(20),
        ..Link::default()
    });

    let names = (0..nodes).map(|index| format!("s{index}"));
    world.add_clients(1, Config::builder().nodes(names));
    world.run_for(ms(200));
    world
}

fn start_acquires(world: &mut World, count: usize) {
    for job in 0..count {
        let request = world.request(&format!("job:{job}"));
        world.acquire(0, request);
    }
}

fn refuse_writes(world: &mut World, server: usize) {
    world.with_server(server, |server, _| {
        server.set_condition(Some(Condition::Noreplicas));
    });
}

#[test]
fn r20_the_refused_releases_of_failed_attempts_get_no_extra_time() {
    let mut world = distant_world(1);
    refuse_writes(&mut world, 0);
    start_acquires(&mut world, 150);
    world.run_for(ms(3_000));

    // One node timeout, and a round trip for the last retry.
    world.with_client(0, Client::close);
    world.run_for(ms(540));
    assert!(world.client(0).unwrap().is_closed());
}

#[test]
fn r20_only_a_slow_node_gets_extra_time_beside_a_refusing_one() {
    let mut world = distant_world(3);
    start_acquires(&mut world, 3_000);
    world.run_for(ms(1_000));
    assert_eq!(world.servers()[1].keys(world.now()).len(), 3_000);

    // The slow node needs 1 s for the releases.
    refuse_writes(&mut world, 0);
    world.with_server(1, |server, _| server.set_command_cost(ms(1) / 3));
    world.with_client(0, Client::close);
    world.run_for(ms(1_100));

    assert!(world.client(0).unwrap().is_closed());
    assert_eq!(world.servers()[1].keys(world.now()).len(), 0);
}

#[test]
fn r20_close_of_many_locks_outlasts_a_brief_refusal() {
    let mut world = distant_world(1);
    start_acquires(&mut world, 3_000);
    world.run_for(ms(1_000));

    refuse_writes(&mut world, 0);
    world.with_client(0, Client::close);
    world.run_for(ms(900));
    assert_eq!(world.servers()[0].keys(world.now()).len(), 3_000);

    world.with_server(0, |server, _| server.set_condition(None));
    world.run_for(ms(640));
    assert!(world.client(0).unwrap().is_closed());
    assert!(world.has_no_keys());
}

#[test]
fn r20_a_lasting_refusal_delays_close_by_three_node_timeouts() {
    let mut world = distant_world(1);
    start_acquires(&mut world, 5_000);
    world.run_for(ms(1_000));

    refuse_writes(&mut world, 0);
    world.with_client(0, Client::close);
    world.run_for(ms(1_540));
    assert!(world.client(0).unwrap().is_closed());
}

//! Attempts beside a node that has missed the node timeout (R9).

use crate::harness::{WorldExt, ms, node, result, world_with_servers};
use redlock_core::{AcquireRequest, Config, ConfigBuilder, Event};
use redlock_sim::{Condition, Dialect, Link, World};
use std::time::Duration;

const LATE_NODE: u8 = 2;

fn config() -> ConfigBuilder {
    Config::builder().nodes(["s0", "s1", "s2"])
}

fn set_round_trip(world: &mut World, client: usize, index: u8, round_trip: Duration) {
    let link = Link {
        latency: round_trip / 2,
        ..Link::default()
    };
    world.set_link(client, node(index), link);
}

/// Connects clients that have each waited 1.2 s for a reply of the late node. They are nearest to
/// different nodes, so simultaneous attempts split the vote.
fn world(seed: u64, clients: usize, config: ConfigBuilder) -> World {
    let mut world = world_with_servers(seed, 3, Dialect::Redis84);
    world.add_clients(clients, config);
    world.run_for(ms(1_000));

    for client in 0..clients {
        let nearest = u8::from(client % 2 == 1);
        set_round_trip(&mut world, client, nearest, ms(2));
        set_round_trip(&mut world, client, 1 - nearest, ms(4));
        set_round_trip(&mut world, client, LATE_NODE, ms(1_200));

        let request = world.request(&format!("first:{client}"));
        world.acquire(client, request);
        result(&mut world, client).unwrap();
    }
    world.run_for(ms(1_300));
    world
}

/// Returns a world whose client does not know yet that the late node now has this round trip.
fn recovered_world(round_trip: Duration) -> World {
    let config = config()
        .node_timeout(ms(1_000))
        .retry_delay(ms(250), ms(250));
    let mut world = world(1, 1, config);
    set_round_trip(&mut world, 0, LATE_NODE, round_trip);
    world
}

/// Makes the lock depend on the vote of the late node.
fn put_stale_key(world: &mut World) {
    world.with_server(1, |server, now| {
        server.put(b"job", b"stale", Some(ms(60_000)), now);
    });
}

fn time_to_grant(world: &mut World, wait: Duration) -> Duration {
    let start = world.now();
    let request = world.request("job").wait(wait);
    world.acquire(0, request);

    result(world, 0).unwrap();
    world.now().saturating_duration_since(start)
}

/// Starts all clients together, and counts their grants in less than one node timeout.
fn count_early_grants(world: &mut World, clients: usize, wait: Duration) -> usize {
    for client in 0..clients {
        let request = world.request("job").wait(wait);
        world.acquire(client, request);
    }
    world.run_for(ms(490));

    (0..clients)
        .flat_map(|client| world.take_untimed_events(client))
        .filter(|event| matches!(event, Event::Acquired { .. }))
        .count()
}

#[test]
fn r9_tries_and_polling_waiters_resolve_a_split_without_the_late_node() {
    for wait in [Duration::ZERO, ms(60_000)] {
        for clients in [2, 3, 10] {
            for seed in 0..10 {
                let mut world = world(seed, clients, config().wake_ups(false));
                let grants = count_early_grants(&mut world, clients, wait);
                assert_eq!(grants, 1, "{clients} clients, wait {wait:?}, seed {seed}");
            }
        }
    }
}

#[test]
fn r9_a_split_is_resolved_without_a_node_that_hangs_in_its_handshake() {
    let mut world = world_with_servers(1, 3, Dialect::Redis84);
    world.with_server(LATE_NODE.into(), |server, _| server.pause());
    world.add_clients(2, config());
    set_round_trip(&mut world, 0, 1, ms(4));
    set_round_trip(&mut world, 1, 0, ms(4));
    world.run_for(ms(100));

    assert_eq!(count_early_grants(&mut world, 2, Duration::ZERO), 1);
}

#[test]
fn r9_the_vote_of_a_late_node_counts() {
    let mut world = recovered_world(ms(2));
    put_stale_key(&mut world);

    assert_eq!(time_to_grant(&mut world, Duration::ZERO), ms(2));
}

#[test]
fn r9_an_attempt_waits_for_a_late_node_if_the_others_are_no_quorum() {
    let mut world = recovered_world(ms(300));
    world.with_server(1, |server, _| server.set_condition(Some(Condition::Oom)));

    assert_eq!(time_to_grant(&mut world, Duration::ZERO), ms(300));
}

/// All nodes are connecting when the attempt starts. The delay is too long for a retry.
#[test]
fn r9_the_first_attempt_of_a_new_client_waits_for_every_node() {
    let mut world = world_with_servers(1, 3, Dialect::Redis84);
    put_stale_key(&mut world);
    world.add_clients(1, config().retry_delay(ms(5_000), ms(5_000)));
    set_round_trip(&mut world, 0, LATE_NODE, ms(20));

    let took = time_to_grant(&mut world, Duration::ZERO);
    assert!(took < ms(200), "{took:?}");
}

/// The node's first reply arrives after 900 ms. The next retry is due after the one second that an
/// ordinary split vote gets.
#[test]
fn r9_a_try_is_retried_until_a_recovered_node_has_replied() {
    let mut world = recovered_world(ms(900));
    put_stale_key(&mut world);

    let took = time_to_grant(&mut world, Duration::ZERO);
    assert!((ms(1_900)..ms(2_000)).contains(&took), "{took:?}");
}

/// Two attempts fail after 4 ms each. The third follows the node's first reply, and waits for it.
#[test]
fn r9_a_waiter_gets_the_vote_of_a_recovered_node_outside_the_queue() {
    let mut world = recovered_world(ms(300));
    put_stale_key(&mut world);

    let took = time_to_grant(&mut world, ms(5_000));
    assert_eq!(took, ms(2 * (4 + 250) + 300));
}

#[test]
fn r9_an_adoption_waits_for_a_late_node() {
    let mut world = world(1, 1, config());
    let request = world.request("job");
    world.acquire(0, request);
    let lock = result(&mut world, 0).unwrap();
    world.run_for(ms(1_300));
    let token = world.with_client(0, |engine, now| engine.detach(lock, now).unwrap());

    put_stale_key(&mut world);
    set_round_trip(&mut world, 0, LATE_NODE, ms(300));
    let start = world.now();
    let request = AcquireRequest::adopt(&token.unwrap(), world.entropy());
    world.acquire(0, request);

    result(&mut world, 0).unwrap();
    assert_eq!(world.now().saturating_duration_since(start), ms(300));
}

//! Links whose round trip exceeds half the node timeout of 500 ms.

use crate::harness::{WorldExt, granted, ms, node, world_with_servers};
use redlock_core::{AcquireRequest, Config, Event};
use redlock_sim::topology::host;
use redlock_sim::{Condition, Dialect, Link, World};

const CLIENT: usize = 0;

/// Returns a world with one connected client. The round trips are in milliseconds.
fn world(round_trips: &[u64]) -> World {
    let mut world = world_with_servers(0, round_trips.len(), Dialect::Redis7);
    for (index, round_trip) in (0..).zip(round_trips) {
        let link = Link {
            latency: ms(*round_trip) / 2,
            ..Link::default()
        };
        world.set_link(CLIENT, node(index), link);
    }

    world.add_clients(1, Config::builder().nodes((0..round_trips.len()).map(host)));
    world.run_for(ms(3_000));
    world
}

fn acquire(world: &mut World, request: AcquireRequest) -> Event {
    world.acquire(CLIENT, request);
    let is_result =
        |event: &Event| matches!(event, Event::Acquired { .. } | Event::AcquireFailed { .. });
    let (_, event) = world.wait_for(CLIENT, ms(3_000), is_result).unwrap();
    event
}

/// The counters follow the clock, so they differ in every attempt.
#[test]
fn r10_fenced_lock_is_granted_and_valid_from_its_first_byte() {
    let mut world = world(&[260, 280, 300]);
    let start = world.local_now(CLIENT);

    let request = world.request("job").ttl(ms(10_000)).fenced().try_once();
    let event = acquire(&mut world, request);

    let Event::Acquired { deadline, .. } = event else {
        panic!("{event}")
    };
    assert_eq!(world.local_now(CLIENT), start + ms(280 + 260));
    assert_eq!(deadline, start + ms(8_998));
}

/// The near nodes start the confirmation before the distant one has answered the join.
#[test]
fn r10_distant_node_confirms_in_place_of_a_near_one_that_cannot() {
    let mut world = world(&[1, 1, 320]);
    for server in [0, 2] {
        world.with_server(server, |server, now| {
            server.put(b"job", b"other", Some(ms(3_000)), now)
        });
    }
    world.with_server(1, |server, _| server.set_condition(Some(Condition::Oom)));

    let request = world.request("job").fenced().wait(ms(15_000));
    world.acquire(CLIENT, request);
    granted(&mut world, CLIENT, 6_000);
}

#[test]
fn r35_held_name_of_a_multi_key_lock_is_busy_whenever_the_wait_ends() {
    for wait in (0..1_500).step_by(20) {
        let mut world = world(&[350]);
        world.with_server(0, |server, now| {
            server.put(b"b", b"other", Some(ms(60_000)), now)
        });

        let request = AcquireRequest::all(["a", "b"], world.entropy()).wait(ms(wait));
        let event = acquire(&mut world, request);

        let is_busy = matches!(&event, Event::AcquireFailed { error, .. } if error.is_contended());
        assert!(is_busy, "{wait} ms: {event}");
    }
}

#[test]
fn r7_retries_of_a_refused_release_slow_down_at_any_round_trip() {
    for round_trip in [100, 300, 450] {
        let mut world = world(&[round_trip]);
        world.with_server(0, |server, _| {
            server.fail_always("EVAL", "ERR backend unavailable")
        });
        let request = world.request("job").try_once();
        world.acquire(CLIENT, request);
        world.run_for(ms(60_000));

        world.keep_sent(CLIENT);
        world.run_for(ms(600_000));
        assert_eq!(world.take_sent(CLIENT).len(), 2, "{round_trip} ms");
    }
}

#[test]
fn r7_lock_is_free_within_a_second_of_a_brief_fault() {
    for fault in (200..6_000).step_by(170) {
        let mut world = world(&[300]);
        let request = world.request("job");
        world.acquire(CLIENT, request);
        let lock = granted(&mut world, CLIENT, 1_000);

        world.with_server(0, |server, _| {
            server.set_condition(Some(Condition::Noreplicas))
        });
        world.release(CLIENT, lock);
        world.run_for(ms(fault));
        assert!(!world.has_no_keys());

        world.with_server(0, |server, _| server.set_condition(None));
        world.run_for(ms(1_000));
        assert!(world.has_no_keys(), "{fault} ms");
    }
}

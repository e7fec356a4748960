//! Polling clients that start at the same instant.

use crate::harness::{WorldExt, ms, node, world_with_servers};
use redlock_core::{Config, Event, Instant};
use redlock_sim::{Dialect, Link, World};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const NODES: usize = 3;

/// Connects the clients, each nearest to a different node, and starts their acquires.
fn contend(seed: u64, clients: usize) -> World {
    let mut world = world_with_servers(seed, NODES, Dialect::Redis84);

    let config = Config::builder().nodes(["s0", "s1", "s2"]).wake_ups(false);
    for client in 0..clients {
        world.add_routing_client(config.clone().build().unwrap());
        for index in 0..NODES {
            let latency = Duration::from_micros(if client % NODES == index { 200 } else { 800 });
            let link = Link {
                latency,
                jitter: Duration::from_micros(100),
                ..Link::default()
            };
            world.set_link(client, node(index.try_into().unwrap()), link);
        }
    }

    world.run_for(ms(20));
    for client in 0..clients {
        let request = world.request("orders").wait(ms(60_000));
        world.acquire(client, request);
    }
    world
}

#[test]
fn split_votes_end_within_ten_attempts() {
    let is_late = |seed: &u64| {
        let mut world = contend(*seed, 3);
        while world.holders(b"orders").is_empty() {
            assert!(
                world.step() && world.now() < Instant::from_secs(60),
                "seed {seed}"
            );
        }
        let events = world.take_events(world.holders(b"orders")[0].client);
        events
            .iter()
            .filter(|(_, event)| matches!(event, Event::AttemptLost { .. }))
            .count()
            >= 10
    };
    let late: Vec<u64> = (0..1_000).filter(is_late).collect();
    assert!(late.len() <= 1, "seeds: {late:?}");
}

#[test]
fn fifty_clients_do_not_retry_in_step_and_all_win() {
    for seed in 0..3 {
        let mut world = contend(seed, 50);
        for _ in 0..50 {
            while world.holders(b"orders").is_empty() {
                assert!(
                    world.step() && world.now() < Instant::from_secs(30),
                    "seed {seed}"
                );
            }
            let holder = world.holders(b"orders")[0];
            world.run_for(ms(20));
            world.release(holder.client, holder.lock).unwrap();
        }

        for attempt in 4..8 {
            let number = format!("{attempt:08x}");
            let sets = world.servers()[0]
                .log()
                .iter()
                .filter(|entry| entry.is("set"));
            let mut values_by_millisecond = BTreeMap::<_, BTreeSet<_>>::new();
            for set in sets.filter(|set| set.args[2][32..40] == *number.as_bytes()) {
                values_by_millisecond
                    .entry(set.at.as_millis())
                    .or_default()
                    .insert(&set.args[2]);
            }

            let most = values_by_millisecond
                .values()
                .map(BTreeSet::len)
                .max()
                .unwrap();
            assert!(
                most <= 5,
                "seed {seed}: {most} of 50 within one millisecond of attempt {attempt}"
            );
        }
    }
}

//! Only the votes for a new lock wait for the count of evicted keys (R37).

use crate::harness::{ms, world_with_servers};
use redlock_core::{Config, Event};
use redlock_sim::{Dialect, Link};

#[test]
fn r37_extension_does_not_wait_for_the_count_of_a_later_attempt() {
    let mut world = world_with_servers(1, 1, Dialect::Valkey9);
    world.with_server(0, |server, _| server.set_evicting(true));
    let link = Link {
        latency: ms(20),
        jitter: ms(0),
        ..Link::default()
    };
    world.with_network(|network, now| network.set_default_link(link, now));

    let client = world.add_client(Config::builder().nodes(["a"]).build().unwrap());
    let request = world.request("door");
    world.acquire(client, request);
    let is_grant = |event: &Event| matches!(event, Event::Acquired { .. });
    let Some((_, Event::Acquired { lock, .. })) = world.wait_for(client, ms(1_000), is_grant)
    else {
        panic!("no grant");
    };

    let start = world.now();
    world.with_client(client, |engine, now| {
        engine.extend(lock, ms(20_000), now).unwrap()
    });
    world.run_for(ms(30));
    let request = world.request("gate");
    world.acquire(client, request);

    let is_extended = |event: &Event| matches!(event, Event::Extended { .. });
    let (at, _) = world.wait_for(client, ms(1_000), is_extended).unwrap();
    assert_eq!(at.saturating_duration_since(start), ms(40));
}

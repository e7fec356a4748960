//! Set-up and shorthands for the tests that run whole clients against simulated servers.

use std::time::Duration;

use redlock_core::{AcquireError, Config, ConfigBuilder, Event, Instant, LockId, NodeId};
use redlock_sim::{Dialect, Link, World};
use redlock_test::ms;

/// Returns a world with `count` independent servers and no clients.
pub(crate) fn world_with_servers(seed: u64, count: usize, dialect: Dialect) -> World {
    let mut world = World::new(seed);
    for _ in 0..count {
        world.add_server(dialect);
    }
    world
}

/// Returns five nodes with this one-way latency, and connected clients.
pub(crate) fn five_node_world(clients: usize, latency: Duration) -> World {
    let nodes = ["a", "b", "c", "d", "e"];
    let mut world = world_with_servers(7, nodes.len(), Dialect::Redis84);
    let far = Link {
        latency,
        jitter: latency / 5,
        ..Link::default()
    };
    world.set_default_link(far);
    world.disable_server_logs();

    world.add_clients(clients, Config::builder().nodes(nodes));
    world.run_for(ms(500));
    world
}

/// Waits for `client` to be granted a lock.
pub(crate) fn granted(world: &mut World, client: usize, within: u64) -> LockId {
    match world.wait_for(client, ms(within), |event| {
        matches!(event, Event::Acquired { .. })
    }) {
        Some((_, Event::Acquired { lock, .. })) => lock,
        other => panic!("{other:?}"),
    }
}

/// Waits up to 15 s for the result of an acquire of `client`.
pub(crate) fn result(world: &mut World, client: usize) -> Result<LockId, AcquireError> {
    result_within(world, client, 15_000)
}

pub(crate) fn result_within(
    world: &mut World,
    client: usize,
    millis: u64,
) -> Result<LockId, AcquireError> {
    let is_result =
        |event: &Event| matches!(event, Event::Acquired { .. } | Event::AcquireFailed { .. });
    match world.wait_for(client, ms(millis), is_result) {
        Some((_, Event::Acquired { lock, .. })) => Ok(lock),
        Some((_, Event::AcquireFailed { error, .. })) => Err(error),
        other => panic!("{other:?}"),
    }
}

pub(crate) trait WorldExt {
    /// Adds `count` clients whose node `i` is server `i`.
    fn add_clients(&mut self, count: usize, config: ConfigBuilder);

    fn set_default_link(&mut self, link: Link);

    fn set_link(&mut self, client: usize, node: NodeId, link: Link);

    /// Stops the servers from recording commands, for tests that send many.
    fn disable_server_logs(&mut self);

    /// Takes one step, or advances the time to `limit` if nothing is due by then.
    fn step_or_advance_to(&mut self, limit: Instant);

    /// Takes a client's events, without their times.
    fn take_untimed_events(&mut self, client: usize) -> Vec<Event>;

    fn has_no_keys(&self) -> bool;
}

impl WorldExt for World {
    fn add_clients(&mut self, count: usize, config: ConfigBuilder) {
        let config = config.build().unwrap();
        for _ in 0..count {
            self.add_client(config.clone());
        }
    }

    fn set_default_link(&mut self, link: Link) {
        self.with_network(|network, now| network.set_default_link(link, now));
    }

    fn set_link(&mut self, client: usize, node: NodeId, link: Link) {
        self.with_network(|network, now| network.set_link(client, node, link, now));
    }

    fn disable_server_logs(&mut self) {
        for server in 0..self.servers().len() {
            self.with_server(server, |server, _| server.keep_log(false));
        }
    }

    fn step_or_advance_to(&mut self, limit: Instant) {
        if !self.step_until(limit) {
            self.run_until(limit);
        }
    }

    fn take_untimed_events(&mut self, client: usize) -> Vec<Event> {
        let events = self.take_events(client);
        events.into_iter().map(|(_, event)| event).collect()
    }

    fn has_no_keys(&self) -> bool {
        let now = self.now();
        self.servers()
            .iter()
            .all(|server| server.keys(now).is_empty())
    }
}

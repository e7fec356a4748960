//! The clients, slots and callers of the semaphore tests.

use crate::harness::*;
use redlock_core::{AcquireRequest, Config, ConfigBuilder};
use redlock_sim::{Dialect, Link};
use std::ops::Range;
use std::time::Duration;

pub(super) const HOUR: Duration = ms(3_600_000);

/// The time from a command to its reply, without the jitter.
pub(super) const ROUND_TRIP: Duration = ms(2);

pub(super) fn names(slots: Range<usize>) -> Vec<String> {
    slots.map(|slot| format!("slot:{slot}")).collect()
}

/// Connects two clients to this many nodes.
pub(super) fn connect(nodes: usize) -> Jobs {
    connect_with(nodes, |config| config)
}

pub(super) fn connect_with(
    nodes: usize,
    options: impl FnOnce(ConfigBuilder) -> ConfigBuilder,
) -> Jobs {
    let mut world = world_with_servers(7, nodes, Dialect::Redis84);
    world.set_default_link(Link {
        latency: ROUND_TRIP / 2,
        jitter: ROUND_TRIP / 10,
        ..Link::default()
    });
    world.disable_server_logs();

    let config = Config::builder().nodes((0..nodes).map(|node| format!("s{node}")));
    world.add_clients(2, options(config));
    world.run_for(ms(500));
    Jobs::new(world)
}

impl Jobs {
    /// Gives the slots to a client that never releases them.
    pub(super) fn occupy(&mut self, slots: &[String]) {
        for server in 0..self.world.servers().len() {
            self.world.with_server(server, |server, now| {
                for slot in slots {
                    server.put(slot.as_bytes(), b"other", Some(HOUR * 2), now);
                }
            });
        }
    }

    /// Takes away the optional permission with which a search skips busy slots.
    pub(super) fn refuse_pttl(&mut self) {
        let error = "NOPERM User u has no permissions to run the 'pttl' command";
        for server in 0..self.world.servers().len() {
            self.world
                .with_server(server, |server, _| server.fail_always("PTTL", error));
        }
    }

    pub(super) fn request(&mut self, slots: &[String]) -> AcquireRequest {
        AcquireRequest::all(slots.iter().cloned(), self.world.entropy()).wait(HOUR)
    }

    /// Starts `count` callers of client 0, and returns their indices.
    pub(super) fn crowd(
        &mut self,
        count: usize,
        slots: &[String],
        wait: Duration,
        job: Duration,
    ) -> Range<usize> {
        let first = self.all.len();
        let request = self.request(slots).wait(wait);
        for _ in 0..count {
            let request = request.clone().entropy(self.world.entropy());
            self.start_any(0, request, job);
        }
        first..self.all.len()
    }
}

//! A client whose first connection finds a server new postpones its acquires (R25).

use super::{OperationKind, Oracle};
use redlock_core::{Instant, OperationId};
use redlock_sim::World;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one new server can postpone an acquire.
const NEW_SERVER_DELAY: Duration = Duration::from_secs(1);

/// For how long after its start a server can postpone acquires. It reports its uptime in whole
/// seconds.
const NEW_FOR: Duration = Duration::from_secs(3);

/// The servers' restarts, and the acquires that have met them.
#[derive(Debug)]
pub(super) struct NewServers {
    /// The run ID of each server, and until when it is new.
    servers: Vec<(String, Instant)>,
    /// The run IDs of the new servers that each client's acquire has met.
    met: BTreeMap<(usize, OperationId), Vec<String>>,
}

impl NewServers {
    /// Watches the servers of `world`, or none if the clients have no restart guard.
    pub(super) fn new(world: &World, has_guard: bool) -> Self {
        let servers = world.servers().iter().filter(|_| has_guard);
        Self {
            servers: servers
                .map(|it| (it.run_id().into(), Instant::ZERO))
                .collect(),
            met: BTreeMap::new(),
        }
    }

    /// Returns for how long new servers may have postponed an operation.
    pub(super) fn delay(&self, client: usize, operation: OperationId) -> Duration {
        let met = self.met.get(&(client, operation)).into_iter().flatten();
        met.map(|_| NEW_SERVER_DELAY).sum()
    }
}

impl Oracle {
    /// Records which pending acquires have met a server that has just started.
    pub(super) fn follow_restarts(&mut self, world: &World) {
        let NewServers { servers, met } = &mut self.new_servers;
        for ((run_id, new_until), server) in servers.iter_mut().zip(world.servers()) {
            if run_id != server.run_id() {
                *run_id = server.run_id().into();
                *new_until = world.now().saturating_add(NEW_FOR);
            }
            if world.now() >= *new_until {
                continue;
            }

            for (client, known) in self.clients.iter().enumerate() {
                for (operation, (kind, _)) in &known.pending {
                    let met = met.entry((client, *operation)).or_default();
                    if *kind == OperationKind::Acquire && !met.contains(run_id) {
                        met.push(run_id.clone());
                    }
                }
            }
        }
    }
}

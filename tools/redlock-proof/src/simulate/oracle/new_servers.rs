//! A client whose first connection finds a server new postpones its acquires (R25).

use super::{OperationKind, Oracle};
use redlock_core::{Instant, OperationId};
use redlock_sim::World;
use std::collections::BTreeMap;
use std::time::Duration;

/// For how long after its start a server can postpone acquires: 10 s with the drift allowance, 2 s
/// for an uptime in whole seconds, and 2 s for a slow handshake.
const NEW_FOR: Duration = Duration::from_secs(15);

/// The servers' restarts, and the acquires that have met them.
#[derive(Debug)]
pub(super) struct NewServers {
    run_ids: Vec<String>,
    /// Until when the latest server is new.
    new_until: Instant,
    /// The same for each client that was paused in that time. It may read its handshake much later.
    late_readers: BTreeMap<usize, Instant>,
    postponed: BTreeMap<(usize, OperationId), Postponed>,
}

/// How long servers are new from the start of an acquire, as far as that is known.
#[derive(Clone, Copy, Debug, Default)]
struct Postponed {
    by: Duration,
    until: Instant,
}

impl NewServers {
    /// Watches the servers of `world`, or none if the clients have no restart guard.
    pub(super) fn new(world: &World, has_guard: bool) -> Self {
        let servers = world.servers().iter().filter(|_| has_guard);
        Self {
            run_ids: servers.map(|it| it.run_id().into()).collect(),
            new_until: Instant::ZERO,
            late_readers: BTreeMap::new(),
            postponed: BTreeMap::new(),
        }
    }

    /// Returns for how long new servers may have postponed an operation.
    pub(super) fn delay(&self, client: usize, operation: OperationId) -> Duration {
        let postponed = self.postponed.get(&(client, operation));
        postponed.map_or(Duration::ZERO, |it| it.by)
    }

    /// Call when a client resumes from a pause.
    pub(super) fn on_resume(&mut self, client: usize, now: Instant) {
        if let Some(until) = self.late_readers.get_mut(&client) {
            *until = now.saturating_add(NEW_FOR);
        }
    }
}

impl Oracle {
    /// Records which pending acquires have met a server that has just started, or a guard that
    /// their client has [found](super::found_guards).
    pub(super) fn follow_restarts(&mut self, world: &World) {
        let now = world.now();
        let new = &mut self.new_servers;
        for (run_id, server) in new.run_ids.iter_mut().zip(world.servers()) {
            if run_id != server.run_id() {
                *run_id = server.run_id().into();
                new.new_until = now.saturating_add(NEW_FOR);
            }
        }

        for (client, known) in self.clients.iter().enumerate() {
            let new = &mut self.new_servers;
            if now < new.new_until && world.is_paused(client) {
                new.late_readers.entry(client).or_default();
            }
            let late_until = new.late_readers.get(&client).copied().unwrap_or_default();
            let new_until = new.new_until.max(late_until);

            for (operation, (kind, _)) in &known.pending {
                let request = known.requests.get(operation);
                let found_until = request.and_then(|it| self.found_guard_end(world, client, it));
                let until = new_until.max(found_until.unwrap_or_default());

                if *kind == OperationKind::Acquire && now < until {
                    let postponed = &mut self.new_servers.postponed;
                    let postponed = postponed.entry((client, *operation)).or_default();
                    postponed.by += until.saturating_duration_since(now.max(postponed.until));
                    postponed.until = until.max(postponed.until);
                }
            }
        }
    }
}

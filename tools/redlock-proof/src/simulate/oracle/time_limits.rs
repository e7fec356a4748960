//! Checks that operations end in time, and allows for pauses (R10).

use super::{GRACE, OperationKind, Oracle, ROUNDING};
use crate::simulate::Rule;
use redlock_sim::World;

impl Oracle {
    /// Call before resuming a client, which then gets the [`GRACE`] period.
    pub(in crate::simulate) fn resuming(&mut self, world: &World, client: usize) {
        if world.is_paused(client) {
            self.new_servers.on_resume(client, world.now());
            self.clients[client].first_handshakes.on_resume(world.now());
            self.allow_grace(world, client);
        }
    }

    /// Call when a client's time has jumped, by a pause or a suspend.
    pub(in crate::simulate) fn allow_grace(&mut self, world: &World, client: usize) {
        let Some(known) = self.clients.get_mut(client) else {
            return;
        };

        let now = world.local_now(client);
        let grace_end = now.saturating_add(GRACE);
        for (operation, (_, until)) in &mut known.pending {
            // An operation by token may have been paused in its first round.
            let later_rounds = known.later_rounds.get(operation).copied();
            let end = grace_end.saturating_add(later_rounds.unwrap_or_default());
            *until = end.max(*until);
        }

        for (operation, acquiring) in &known.acquiring {
            // An acquire in the local queue may start its last attempt only now (R35).
            let mut votes_end = grace_end;
            if known.token(acquiring.mark).is_none() {
                votes_end = votes_end.max(now.saturating_add(acquiring.node_timeout));
            }

            // A raise of the counters, or an extension for `min_validity`, follows the votes.
            if let Some((_, until)) = known.pending.get_mut(operation) {
                *until = votes_end.saturating_add(acquiring.overrun).max(*until);
            }
        }
    }

    /// Checks that every operation completes in time.
    pub(super) fn check_bounds(&mut self, world: &World) {
        for (client, known) in self.clients.iter().enumerate() {
            if known.is_gone || known.pending.is_empty() || world.is_paused(client) {
                continue;
            }

            let now = world.local_now(client);
            for (operation, (asked, until)) in &known.pending {
                let is_withheld = matches!(
                    asked,
                    OperationKind::Extend | OperationKind::Release | OperationKind::ByToken
                );
                let mut until = until.saturating_add(self.new_servers.delay(client, *operation));
                if is_withheld {
                    let longest = known.node_timeouts.values().max();
                    let node_timeout = longest.copied().unwrap_or_default();
                    until = known.announcements.allow_pauses(until, node_timeout);
                }
                if let Some(node_timeout) = known.second_rounds.get(operation) {
                    until = until.saturating_add(*node_timeout);
                }

                if now > until.saturating_add(ROUNDING) {
                    let text = format!(
                        "client {client}: {operation:?} ({asked:?}) is not answered by {until:?}; \
                         it is {now:?}, {:?}",
                        world.now()
                    );
                    self.violations.add(Rule::Time, text);
                }
            }
        }
    }
}

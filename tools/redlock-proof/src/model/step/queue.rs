//! The server queues. A server may serve its waiters in any order, because safety must not depend
//! on it.

use super::Step;
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Input, NODES, belongs_to, node_id, ttl};
use redlock_core::internals::machine::{Answer, Hint, Occupant, OnFree, QueueStatus};
use std::time::Duration;

impl Step<'_, '_> {
    pub(super) fn enqueue(
        &mut self,
        client: usize,
        node: usize,
        attempt: u8,
        late: bool,
    ) -> Answer {
        let model = self.world.model;
        let server = model.server_of(node);
        let lifetime = ttl(model.entry_lifetime);
        let status = self.status(server, client, attempt);
        if status != Answer::No {
            return if self.fault(Fault::DuplicateJoinAccepted) {
                status
            } else {
                Answer::No
            };
        }

        if late {
            self.met(Met::LateCommandRan);
        }
        if self.state.servers[server].key.is_none() && model.on_free == OnFree::Grant {
            self.set(client, node, attempt, lifetime, late);
        } else {
            self.state.servers[server].entries[client][usize::from(attempt)] = self.until(lifetime);
        }
        self.status(server, client, attempt)
    }

    /// Renews an entry. A refresh that takes a free key is equivalent to [`serve`](Self::serve)
    /// followed by this.
    pub(super) fn refresh(&mut self, server: usize, client: usize, attempt: u8) -> Answer {
        let until = self.until(ttl(self.world.model.entry_lifetime));
        let entry = &mut self.state.servers[server].entries[client][usize::from(attempt)];
        if *entry > 0 {
            *entry = until;
        }
        self.status(server, client, attempt)
    }

    fn status(&self, server: usize, client: usize, attempt: u8) -> Answer {
        let server = &self.state.servers[server];
        if server
            .key
            .is_some_and(|key| key.token == self.token_of(client, attempt))
        {
            return Answer::Yes;
        }
        if server.entries[client][usize::from(attempt)] == 0 {
            return Answer::No;
        }

        // The ID is relative to the waiter, which keeps the two clients interchangeable.
        let occupant = server.key.map(|key| Occupant {
            can_share: false,
            id: belongs_to(key.token, client).into(),
            remaining: None,
            is_subscribed: true,
        });
        Answer::Queued(QueueStatus {
            is_first: false,
            occupant,
        })
    }

    pub(super) fn leave_queue(&mut self, server: usize, client: usize, attempt: u8) {
        if let Some(entry) =
            self.state.servers[server].entries[client].get_mut(usize::from(attempt))
        {
            *entry = 0;
        }
    }

    /// Reserves the key for the rest of the entry's lifetime.
    pub(super) fn serve(&mut self, server: usize, client: usize, attempt: u8) {
        let until = self.state.servers[server].entries[client][usize::from(attempt)];
        self.leave_queue(server, client, attempt);

        let Some(node) = (0..NODES).find(|node| self.world.model.server_of(*node) == server) else {
            return;
        };
        let left = Duration::from_millis(u64::from(until) - self.state.now_ms());
        self.set(client, node, attempt, left, true);
    }

    pub(super) fn notify(&mut self, client: usize, node: usize, hint: Hint, is_stale: bool) {
        let Some(attempt) = self.live(client) else {
            return;
        };
        let before = self.state.slots[client][attempt].claim;
        self.input(client, attempt, Input::Notified(node_id(node), hint));

        // An ignored notification leads to no new state.
        if self.state.slots[client][attempt].claim != before {
            self.state.stale_hints += u8::from(is_stale);
            self.met(if is_stale {
                Met::StaleHint
            } else {
                Met::Notified
            });
        }
    }
}

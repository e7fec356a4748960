//! Server transitions: executing commands, losing data and restarting.

use super::Step;
use crate::model::actions::{Disturbance, link_indices, to_u8};
use crate::model::addresses::AFFECTED_CLIENT;
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{
    Command, Key, LinkStatus, LostKey, NO_OWNER, Request, belongs_to, token,
};
use redlock_core::internals::machine::{Answer, Verb};
use std::time::Duration;

impl Step<'_, '_> {
    pub(super) fn token_of(&self, client: usize, attempt: u8) -> u8 {
        self.world.token_of(client, attempt)
    }

    /// Runs a command on the server that `node` leads to before any move.
    pub(super) fn run(
        &mut self,
        client: usize,
        node: usize,
        command: Command,
        late: bool,
        after: Disturbance,
    ) -> Answer {
        let server = self.world.model.server_of(node);
        if after.key {
            self.state.servers[server].key = None;
        }

        if self.is_guarded(server, client, command) {
            self.met(Met::GuardRejected);
            return Answer::NotApplied;
        }

        let verb = match command.request {
            Request::Claim(Verb::Check) | Request::LossCheck => {
                return self.check_token(server, client, command);
            }
            Request::Claim(Verb::Enqueue) => {
                return self.enqueue(client, node, command.attempt, late);
            }
            Request::Claim(Verb::Refresh { .. }) => {
                return self.refresh(server, client, command.attempt);
            }
            Request::Claim(verb) => verb,
        };

        let uses_counter = matches!(
            verb,
            Verb::Set | Verb::Confirm | Verb::Raise { .. } | Verb::Repair { .. }
        );
        if self.world.model.fenced && uses_counter {
            let answer = self.run_fenced(client, node, command, late, after);
            if late && answer != Answer::No {
                self.met(Met::LateCommandRan);
            }
            let overtaken = u64::from(self.state.fences[0]) > command.fence;
            if matches!(verb, Verb::Repair { .. }) && answer != Answer::No && overtaken {
                self.met(Met::LateRepair);
            }
            return answer;
        }

        let token = self.token_of(client, command.attempt);
        let key = self.state.servers[server].key;
        let is_owner = key.is_some_and(|key| key.token == token);
        let set_ttl = self.world.model.set_ttl();
        let key_ttl = |lease: Duration| lease.max(command.keep_for);
        let changed = match verb {
            Verb::Set if self.world.model.clients[client].adopts => {
                let is_detached = key.is_some_and(|key| key.token == NO_OWNER);
                if is_detached && !self.fault(Fault::AdoptedByExtending) {
                    self.set(client, node, command.attempt, set_ttl, late);
                }
                is_detached
            }
            Verb::Set | Verb::Repair { .. } if key.is_some() => false,
            Verb::Set => self.set(client, node, command.attempt, set_ttl, late),
            Verb::Repair { ttl } if self.is_restoring(client, &command) => {
                self.met(Met::KeyRestored);
                self.set(client, node, command.attempt, key_ttl(ttl), late)
            }
            Verb::Repair { ttl } => self.set(client, node, command.attempt, key_ttl(ttl), late),
            Verb::Extend { .. } | Verb::Confirm if !is_owner => false,
            Verb::Extend { ttl, .. } => self.set_expiry(server, key_ttl(ttl)),
            Verb::Confirm => self.set_expiry(server, set_ttl),
            // These were all handled above.
            Verb::Raise { .. } | Verb::Check | Verb::Enqueue | Verb::Refresh { .. } => false,
            Verb::Release if !command.keep_for.is_zero() => {
                is_owner && self.set_expiry(server, command.keep_for)
            }
            Verb::Release => {
                self.leave_queue(server, client, command.attempt);
                if is_owner {
                    self.state.servers[server].key = None;
                }
                is_owner
            }
        };

        if changed && late {
            self.met(Met::LateCommandRan);
        }
        if changed { Answer::Yes } else { Answer::No }
    }

    /// Sets the key's TTL. Returns whether the key exists.
    pub(super) fn set_expiry(&mut self, server: usize, ttl: Duration) -> bool {
        let until = self.until(ttl);
        let Some(key) = &mut self.state.servers[server].key else {
            return false;
        };

        key.until = until;
        true
    }

    fn check_token(&self, server: usize, client: usize, command: Command) -> Answer {
        let token = self.token_of(client, command.attempt);
        let has_token = self.state.servers[server]
            .key
            .is_some_and(|key| key.token == token);
        if has_token { Answer::Yes } else { Answer::No }
    }

    pub(super) fn until(&self, ttl: Duration) -> u16 {
        if self.world.model.keys_vanish {
            // In these models a key has no expiry, and disappears only through a `Disturbance`.
            return 0;
        }
        let until = u128::from(self.state.now_ms()) + ttl.as_millis();
        u16::try_from(until).unwrap_or(u16::MAX)
    }

    pub(super) fn set(
        &mut self,
        client: usize,
        node: usize,
        attempt: u8,
        ttl: Duration,
        late: bool,
    ) -> bool {
        let server = self.world.model.server_of(node);
        let token = self.token_of(client, attempt);
        if self.world.model.keys_vanish {
            self.state.servers[server].key = Some(Key {
                token,
                until: self.until(ttl),
                orphan: false,
            });
            return true;
        }

        let view = self
            .world
            .view(&self.state.slots[client][usize::from(attempt)]);
        let cleaned = view.is_none_or(|view| view.ended && !view.owes[node]);
        let release = Command {
            attempt,
            request: Request::Claim(Verb::Release),
            fence: 0,
            keep_for: Duration::ZERO,
        };
        let link = self.peek(client, node);
        let orphan = late && cleaned && !link.sent.contains(&release);
        if orphan {
            self.met(Met::KeyOrphaned);
        }

        if let Some(lost_key) = self.state.servers[server].lost_key {
            let owner =
                &self.state.slots[usize::from(lost_key.client)][usize::from(lost_key.attempt)];
            let is_live = self.world.view(owner).is_some_and(|view| !view.ended);
            if usize::from(lost_key.client) == client && lost_key.attempt == attempt {
                self.state.servers[server].lost_key = None;
            } else if is_live
                && !belongs_to(token, lost_key.client.into())
                && self.world.model.prunes_lost_keys
            {
                self.assumption_broken = true;
                self.met(Met::AssumptionBroken);
            }
        }

        self.state.servers[server].key = Some(Key {
            token,
            until: self.until(ttl),
            orphan,
        });
        true
    }

    pub(super) fn lose_data(&mut self, server: usize) {
        self.state.servers[server].entries = Default::default();
        let Some(key) = self.state.servers[server].key.take() else {
            return;
        };

        let client = usize::from(!belongs_to(key.token, 0));
        let attempt = key.token - token(client, 0);
        self.state.servers[server].lost_key = Some(LostKey {
            client: to_u8(client),
            attempt,
            until: key.until,
        });
    }

    /// Restarts a server with its data. The commands of its dead connections end with its process.
    pub(super) fn move_server(&mut self, server: usize) {
        self.state.addresses.has_moved[server] = true;
        self.link(AFFECTED_CLIENT, server).late.clear();
    }

    pub(super) fn restart(&mut self, server: usize) {
        if self.state.work.iter().any(Option::is_some) {
            self.met(Met::RestartedWhileRestoring);
        }

        self.lose_data(server);
        let model = self.world.model;
        if model.delays_restart {
            let early = u8::from(self.fault(Fault::EarlyRestart));
            self.state.servers[server].down_until = self.state.time + model.longest_lease() - early;
        }

        self.state.servers[server].is_guarded = model.guards_restarts;

        let to = model.break_to.first().copied().unwrap_or(LinkStatus::Down);
        for (client, node) in link_indices().filter(|(_, node)| model.server_of(*node) == server) {
            self.break_link(client, node, to, false);
            self.link(client, node).has_restarted = model.guards_restarts;
            // A restart also discards the commands of earlier dead connections.
            self.link(client, node).late.clear();
        }
    }
}

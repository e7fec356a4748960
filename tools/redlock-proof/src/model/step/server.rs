//! Server transitions: executing commands, losing data and restarting.

use super::Step;
use crate::model::actions::{Mishap, ends, small};
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Ask, Command, Forgot, Key, NOBODY, Up, is_of, token};
use core::time::Duration;
use redlock_core::internals::machine::{Answer, Verb};

impl Step<'_, '_> {
    pub(super) fn token_of(&self, client: usize, attempt: u8) -> u8 {
        self.world.token_of(client, attempt)
    }

    pub(super) fn run(
        &mut self,
        client: usize,
        node: usize,
        command: Command,
        late: bool,
        after: Mishap,
    ) -> Answer {
        let server = self.world.model.server_of(node);
        if after.key {
            self.state.servers[server].key = None;
        }
        let verb = match command.asks {
            Ask::To(Verb::Check) | Ask::Look => return self.look(server, client, command),
            Ask::To(Verb::Enqueue) => return self.enqueue(client, node, command.attempt, late),
            Ask::To(Verb::Refresh { .. }) => return self.refresh(server, client, command.attempt),
            Ask::To(verb) => verb,
        };
        let counts = matches!(verb, Verb::Set | Verb::Confirm | Verb::Raise { .. } | Verb::Repair { .. });
        if self.world.model.fenced && counts {
            let answer = self.run_fenced(client, node, command, late, after);
            if late && answer != Answer::No {
                self.met(Met::LateRan);
            }
            let overtaken = u64::from(self.state.fences[0]) > command.fence;
            if matches!(verb, Verb::Repair { .. }) && answer != Answer::No && overtaken {
                self.met(Met::LateRepair);
            }
            return answer;
        }
        let token = self.token_of(client, command.attempt);
        let key = self.state.servers[server].key;
        let mine = key.is_some_and(|key| key.token == token);
        let changed = match verb {
            Verb::Set if self.world.model.clients[client].adopts => {
                let is_there = key.is_some_and(|key| key.token == NOBODY);
                let by_extending = self.fault(Fault::AdoptedByExtending);
                is_there
                    && (by_extending
                        || self.set(client, node, command.attempt, self.world.model.set_ttl(), late))
            }
            Verb::Set => {
                key.is_none() && self.set(client, node, command.attempt, self.world.model.set_ttl(), late)
            }
            Verb::Repair { ttl } => key.is_none() && self.set(client, node, command.attempt, ttl, late),
            Verb::Extend { ttl, .. } => mine && self.set_expiry(server, ttl),
            Verb::Confirm => mine && self.set_expiry(server, self.world.model.set_ttl()),
            // These were all handled above.
            Verb::Raise { .. } | Verb::Check | Verb::Enqueue | Verb::Refresh { .. } => false,
            Verb::Release => {
                self.leave_queue(server, client, command.attempt);
                if mine {
                    self.state.servers[server].key = None;
                }
                mine
            }
        };
        if changed && late {
            self.met(Met::LateRan);
        }
        if changed { Answer::Yes } else { Answer::No }
    }

    /// Sets the key's TTL. Returns whether the key exists.
    pub(super) fn set_expiry(&mut self, server: usize, ttl: Duration) -> bool {
        let until = self.until(ttl);
        self.state.servers[server].key.as_mut().map(|key| key.until = until).is_some()
    }

    /// Whether the key has the token.
    fn look(&self, server: usize, client: usize, command: Command) -> Answer {
        let token = self.token_of(client, command.attempt);
        let there = self.state.servers[server].key.is_some_and(|key| key.token == token);
        if there { Answer::Yes } else { Answer::No }
    }

    pub(super) fn until(&self, ttl: Duration) -> u16 {
        if self.world.model.expires {
            // It is there until it is gone.
            return 0;
        }
        let until = u128::from(self.state.now_ms()) + ttl.as_millis();
        u16::try_from(until).unwrap_or(u16::MAX)
    }

    pub(super) fn set(&mut self, client: usize, node: usize, attempt: u8, ttl: Duration, late: bool) -> bool {
        let server = self.world.model.server_of(node);
        let token = self.token_of(client, attempt);
        if self.world.model.expires {
            self.state.servers[server].key = Some(Key { token, until: self.until(ttl), orphan: false });
            return true;
        }
        let view = self.world.view(&self.state.slots[client][usize::from(attempt)]);
        let cleaned = view.is_none_or(|view| view.ended && !view.owes[node]);
        let release = Command { attempt, asks: Ask::To(Verb::Release), fence: 0 };
        let link = self.peek(client, node);
        let orphan = late && cleaned && !link.sent.contains(&release);
        if orphan {
            self.met(Met::Orphan);
        }
        if let Some(forgot) = self.state.servers[server].forgot {
            let owner = &self.state.slots[usize::from(forgot.client)][usize::from(forgot.attempt)];
            let lives = self.world.view(owner).is_some_and(|view| !view.ended);
            if usize::from(forgot.client) == client && forgot.attempt == attempt {
                self.state.servers[server].forgot = None;
            } else if lives && !is_of(token, forgot.client.into()) && self.world.model.excuses {
                self.broken = true;
                self.met(Met::AssumptionBroken);
            }
        }
        self.state.servers[server].key = Some(Key { token, until: self.until(ttl), orphan });
        true
    }

    pub(super) fn forget(&mut self, server: usize) {
        self.state.servers[server].entries = Default::default();
        let Some(key) = self.state.servers[server].key.take() else { return };
        let client = usize::from(!is_of(key.token, 0));
        let attempt = key.token - token(client, 0);
        self.state.servers[server].forgot = Some(Forgot { client: small(client), attempt, until: key.until });
    }

    pub(super) fn restart(&mut self, server: usize) {
        self.forget(server);
        let model = self.world.model;
        if model.stays_away {
            let early = u8::from(self.fault(Fault::BackTooEarly));
            self.state.servers[server].away_until = self.state.time + model.longest() - early;
        }
        let to = model.break_to.first().copied().unwrap_or(Up::Down);
        for (client, node) in ends().filter(|(_, node)| model.server_of(*node) == server) {
            self.break_link(client, node, to, false);
            // Nor does it execute what older connections left.
            self.link(client, node).late.clear();
        }
    }
}

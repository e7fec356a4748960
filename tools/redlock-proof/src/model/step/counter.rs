//! The effect of the fenced scripts on a server's counter.
//!
//! Small integers stand for microseconds. When a counter is created or raised to the clock, the search tries
//! each clock value that the assumptions allow.

use super::Step;
use crate::model::actions::{Clock, Mishap, small};
use crate::model::configs::{Model, Start};
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Ask, CLIENTS, Command, NODES, Server, State, World, is_free_for};
use redlock_core::internals::machine::{Answer, Verb};

impl World<'_> {
    /// What may have happened to the server before it executes the command, and what a counter may start from then.
    ///
    /// Keys and counters that are gone are looked at only where the command finds out: it is the same to have lost them
    /// later, or not at all, everywhere else.
    pub(in crate::model) fn ways(
        &self,
        state: &State,
        client: usize,
        node: usize,
        command: &Command,
    ) -> impl Iterator<Item = Mishap> {
        let model = self.model;
        let server = state.servers[model.server_of(node)];
        let token = self.token_of(client, command.attempt);
        let tells = server.key.is_some_and(|key| match command.asks {
            Ask::To(Verb::Set) => true,
            Ask::To(Verb::Repair { .. }) => key.token != token,
            Ask::To(
                Verb::Confirm
                | Verb::Raise { .. }
                | Verb::Extend { .. }
                | Verb::Check
                | Verb::Enqueue
                | Verb::Refresh { .. },
            )
            | Ask::Look => key.token == token,
            Ask::To(Verb::Release) => false,
        });
        let forgets = model.expires && state.forgets < model.forgets && server.counter.is_some();
        let starts = [(false, false), (true, false), (false, true), (true, true)].map(|(key, counter)| {
            let mut after: Server = server;
            after.key = after.key.filter(|_| !key);
            let counts = model.fenced && runs(model, &after, token, command);
            let clocks = if counts && matches!(command.asks, Ask::To(Verb::Set | Verb::Confirm)) {
                let next = if counter { 0 } else { server.counter.unwrap_or(0) + 1 };
                [true, state.unit > next, state.units < model.units]
            } else {
                [true, false, false]
            };
            let starts = match (counts, counter, server.counter) {
                _ if (key && !(tells && model.expires)) || (counter && !(counts && forgets)) => 0,
                (true, true, _) => match model.fault {
                    Some(Fault::CounterFromZero) => 1,
                    Some(Fault::RepairPutsFence) if matches!(command.asks, Ask::To(Verb::Repair { .. })) => 1,
                    Some(_) | None => small(model.starts_again.len()),
                },
                (true, false, None) => small(model.starts.len()),
                (true, false, Some(_)) | (false, ..) => 1,
            };
            (key, counter, starts, clocks)
        });
        starts.into_iter().flat_map(|(key, counter, starts, clocks)| {
            let clocks = [Clock::Behind, Clock::Reached, Clock::First].into_iter().zip(clocks);
            let clocks = clocks.filter(|(_, possible)| *possible);
            clocks.flat_map(move |(clock, _)| {
                (0..starts).map(move |start| Mishap { key, counter, start, clock })
            })
        })
    }

    /// The largest number anywhere: of a counter, of a fence that was granted, or of one that is named.
    fn largest_number(&self, state: &State) -> u8 {
        let counters = state.servers.iter().flat_map(|server| [server.counter.unwrap_or(0), server.clock]);
        let named = state.slots.iter().flatten().filter_map(|slot| self.view(slot)?.fence).map(number);
        let links = (0..CLIENTS).flat_map(|client| (0..NODES).map(move |node| (client, node)));
        let sent = links.flat_map(|(client, node)| self.link(state, client, node).to_run()).map(|command| {
            match command.asks {
                Ask::To(Verb::Raise { fence }) => number(fence),
                Ask::To(
                    Verb::Set
                    | Verb::Confirm
                    | Verb::Extend { .. }
                    | Verb::Repair { .. }
                    | Verb::Check
                    | Verb::Enqueue
                    | Verb::Refresh { .. }
                    | Verb::Release,
                )
                | Ask::Look => number(command.fence),
            }
        });
        counters.chain(named).chain(sent).chain(state.fences).max().unwrap_or(0).max(state.unit)
    }
}

/// Whether the script gets beyond its look at the key.
fn runs(model: &Model, server: &Server, token: u8, command: &Command) -> bool {
    match command.asks {
        Ask::To(Verb::Set) => server.key.is_none(),
        Ask::To(Verb::Raise { .. }) if model.fault == Some(Fault::RaisedBlindly) => true,
        Ask::To(Verb::Raise { .. } | Verb::Confirm) => server.key.is_some_and(|key| key.token == token),
        Ask::To(Verb::Repair { .. }) => is_free_for(server.key, token),
        Ask::To(Verb::Extend { .. } | Verb::Check | Verb::Enqueue | Verb::Refresh { .. } | Verb::Release)
        | Ask::Look => false,
    }
}

/// A fence of the model is small: there are few attempts.
pub(super) fn number(fence: u64) -> u8 {
    u8::try_from(fence).unwrap_or(u8::MAX)
}

impl Step<'_, '_> {
    /// A fenced script that works on the counter: a SET, a raise or a repair.
    pub(super) fn run_fenced(
        &mut self,
        client: usize,
        node: usize,
        command: Command,
        late: bool,
        after: Mishap,
    ) -> Answer {
        let at = self.world.model.server_of(node);
        let token = self.token_of(client, command.attempt);
        if !runs(self.world.model, &self.state.servers[at], token, &command) {
            return Answer::No;
        }
        let counter = self.counter(at, command, after);
        let clock = self.clock(at, after.clock);
        let (counter, ttl) = match command.asks {
            Ask::To(Verb::Set | Verb::Confirm) if self.fault(Fault::ClockIgnored) => {
                (counter + 1, Some(self.world.model.set_ttl()))
            }
            Ask::To(Verb::Set | Verb::Confirm) => {
                ((counter + 1).max(clock), Some(self.world.model.set_ttl()))
            }
            Ask::To(Verb::Repair { ttl }) => (counter.max(number(command.fence)), Some(ttl)),
            Ask::To(Verb::Raise { fence }) => (counter.max(number(fence)), None),
            Ask::To(
                Verb::Extend { .. } | Verb::Check | Verb::Enqueue | Verb::Refresh { .. } | Verb::Release,
            )
            | Ask::Look => (counter, None),
        };
        self.state.servers[at].counter = Some(counter);
        if clock <= counter {
            self.state.servers[at].clock = 0;
        }
        if let (Some(_), Some(_), Ask::To(Verb::Repair { .. })) =
            (ttl, self.state.servers[at].key, command.asks)
        {
            // The repair of what is there.
            return Answer::No;
        }
        if command.asks == Ask::To(Verb::Confirm) {
            self.set_expiry(at, self.world.model.set_ttl());
        }
        if let (Some(ttl), None) = (ttl, self.state.servers[at].key) {
            self.set(client, node, command.attempt, ttl, late);
        }
        if matches!(command.asks, Ask::To(Verb::Set | Verb::Confirm)) {
            Answer::Counters { lowest: counter.into(), highest: counter.into() }
        } else {
            Answer::Yes
        }
    }

    /// What the server's clock says at least.
    fn clock(&mut self, server: usize, clock: Clock) -> u8 {
        let known = self.state.servers[server].clock;
        match clock {
            Clock::Behind => known,
            Clock::Reached => known.max(self.state.unit),
            Clock::First => {
                self.met(Met::UnitBegan);
                self.state.units += 1;
                self.state.unit = self.world.largest_number(&self.state).max(known) + 1;
                self.state.unit
            }
        }
    }

    /// The counter, started if it is not there.
    fn counter(&mut self, server: usize, command: Command, after: Mishap) -> u8 {
        let model = self.world.model;
        let start = usize::from(after.start);
        let Some(counter) = self.state.servers[server].counter else { return model.starts[start] };
        if !after.counter {
            return counter;
        }
        self.state.forgets += 1;
        self.met(Met::CounterRestarted);
        match model.fault {
            Some(Fault::CounterFromZero) => return 0,
            Some(Fault::RepairPutsFence) if matches!(command.asks, Ask::To(Verb::Repair { .. })) => {
                return number(command.fence);
            }
            Some(_) | None => {}
        }
        let clock = match model.starts_again[start] {
            Start::Own => counter,
            // What this step has taken off a link is this command.
            Start::Ahead => self.world.largest_number(&self.state),
            Start::Granted => self.state.fences[0],
            Start::Behind => 0,
        };
        if model.snapshots {
            // Another unit has begun since.
            self.state.servers[server].clock = clock + 1;
            return 0;
        }
        clock
    }
}

//! Locks whose key must stay for `at_least`, once their grant has reached the caller (R33).

use super::Step;
use crate::model::actions::to_u8;
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Input, Period, span};
use redlock_core::internals::machine::Verb;
use std::time::Duration;

impl Step<'_, '_> {
    /// Gives a grant to its caller, which relies on `at_least` from then on.
    pub(super) fn deliver(&mut self, client: usize) {
        let Some(attempt) = self.live(client) else {
            return;
        };
        let Some(view) = self.world.view(&self.state.slots[client][attempt]) else {
            return;
        };

        self.state.periods[client] = Some(Period {
            attempt: to_u8(attempt),
            until: view.start.saturating_add(span(self.world.model.at_least)),
        });
        if !self.fault(Fault::DeliveryIgnored) {
            self.input(client, attempt, Input::Deliver);
        }
    }

    /// Records whether a lock with `at_least` was lost before or after its delivery.
    pub(super) fn note_loss(&mut self, client: usize, attempt: usize) {
        match self.state.period(client, attempt) {
            Some(period) if self.state.now() < period.until => self.met(Met::LostWithinAtLeast),
            None if self.world.model.at_least > 0 => self.met(Met::LostUndelivered),
            Some(_) | None => {}
        }
    }

    /// Returns the [`keep_for`](crate::model::state::Command::keep_for) of a command, as the client
    /// computes it when it sends one.
    pub(super) fn keep_for(&mut self, client: usize, attempt: usize, verb: Verb) -> Duration {
        let slot = &self.state.slots[client][attempt];
        let keep_for = self.world.keep_for(slot, self.state.now());
        if verb == Verb::Release {
            return self.restored_ttl(keep_for);
        }

        if let Verb::Extend { ttl, .. } | Verb::Repair { ttl } = verb
            && keep_for > ttl
            && !self.fault(Fault::AtLeastNotRenewed)
        {
            self.met(Met::KeyOutlastedLease);
            return keep_for;
        }
        Duration::ZERO
    }
}

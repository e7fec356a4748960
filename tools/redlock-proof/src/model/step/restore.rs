//! The restart guard, and the caller of a lock that a restart has lost (R25).

use super::Step;
use crate::model::actions::{link_indices, to_u8};
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Command, Input, Request, View, Work, node_id, span};
use redlock_core::internals::machine::Verb;
use std::time::Duration;

const NANOS_PER_MILLI: u64 = 1_000_000;

impl Step<'_, '_> {
    /// Tells the client's claims if the node's server has restarted since its last connection.
    pub(super) fn report_restart(&mut self, client: usize, node: usize) {
        let has_restarted = std::mem::take(&mut self.link(client, node).has_restarted);
        if has_restarted && !self.fault(Fault::RestartIgnored) {
            self.input_all(client, Input::Restarted(node_id(node)));
        }
    }

    /// Returns whether the restart guard rejects a command. A granted lock is exempt.
    pub(super) fn is_guarded(&self, server: usize, client: usize, command: Command) -> bool {
        if !self.state.servers[server].is_guarded || command.request != Request::Claim(Verb::Set) {
            return false;
        }

        let slot = &self.state.slots[client][usize::from(command.attempt)];
        !self.world.view(slot).is_some_and(|view| view.won)
    }

    /// Ends the guards once all clients have reconnected, have read all replies, and have no
    /// restoration to retry. A guard must last that long, but not until a lost key would expire.
    pub(super) fn end_guards(&mut self) {
        let is_idle = link_indices().all(|(client, node)| self.peek(client, node).is_idle());
        let slots = self.state.slots.iter().flatten();
        let will_retry = slots
            .filter_map(|slot| self.world.view(slot))
            .any(View::retries_restoration);

        if is_idle && !will_retry {
            for server in &mut self.state.servers {
                server.is_guarded = false;
            }
        }
    }

    /// Lets the caller of a lost lock work until the deadline that it was last given.
    pub(super) fn continue_work(&mut self, client: usize, attempt: usize) {
        if self.world.model.guards_restarts
            && let Some(view) = self.world.view(&self.state.slots[client][attempt])
            && self.state.now() < view.deadline
        {
            let until = view.deadline.as_nanos().div_ceil(NANOS_PER_MILLI);
            self.state.work[client] = Some(Work {
                attempt: to_u8(attempt),
                until: u16::try_from(until).unwrap_or(u16::MAX),
            });
        }
    }

    /// Ends the work on a lost lock, and releases that lock.
    pub(super) fn finish_work(&mut self, client: usize) {
        self.state.work[client] = None;
        self.met(Met::ReleasedAfterRestart);
        if !self.fault(Fault::RestoredKeyKept) {
            self.input_all(client, Input::Release);
        }
    }

    /// Returns the TTL with which a claim restores a key, as changed by any injected fault.
    pub(super) fn restored_ttl(&self, ttl: Duration) -> Duration {
        if self.fault(Fault::RestoredTooBriefly) {
            ttl.saturating_sub(span(1))
        } else {
            ttl
        }
    }
}

//! A holder relies on no more time than the restart guard covers (R25, R33).

use super::{Oracle, Request};
use crate::simulate::Rule;
use redlock_core::LockId;
use redlock_sim::World;
use std::time::Duration;

/// A request rounds its periods down to milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);

impl Oracle {
    /// Checks that `at_least` lengthens the deadline of a new lock exactly if it is not renewed.
    pub(super) fn check_lease(
        &mut self,
        world: &World,
        client: usize,
        lock: LockId,
        request: Request,
    ) {
        let Some(engine) = world.client(client) else {
            return;
        };
        let Some(view) = engine.lock(lock) else {
            return;
        };

        let latest = world.local_now(client).saturating_add(request.lease);
        let mut earliest = view.start();
        if request.is_renewed && request.at_least > request.lease {
            self.coverage.hit("renewed lock with a longer at_least");
        } else if !request.is_renewed && !request.is_adoption {
            let validity = engine.config().drift().validity(request.at_least);
            earliest = earliest.saturating_add(validity.saturating_sub(ROUNDING));
        }

        let deadline = view.deadline();
        if !(earliest..=latest).contains(&deadline) {
            let text = format!(
                "lease: client {client} holds until {deadline:?}, \
                 instead of a time from {earliest:?} to {latest:?}"
            );
            self.violations.add(Rule::Periods, text);
        }
    }
}

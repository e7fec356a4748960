//! A successful `extend` gives the time that its caller has requested.

use super::Oracle;
use crate::simulate::Rule;
use redlock_core::error::ExtendErrorKind;
use redlock_core::{Event, LockId, OperationId};
use redlock_sim::World;
use std::time::Duration;

/// TTLs are rounded down to milliseconds, by the request and again to fit `max_hold`.
const ROUNDING: Duration = Duration::from_millis(2);

impl Oracle {
    /// Records that a caller has started to extend its lock to `ttl`.
    pub(in crate::simulate) fn on_extend(
        &mut self,
        world: &World,
        client: usize,
        operation: OperationId,
        lock: LockId,
        ttl: Duration,
    ) {
        let Some(engine) = world.client(client) else {
            return;
        };
        let validity = engine
            .config()
            .drift()
            .validity(ttl)
            .saturating_sub(ROUNDING);
        let deadline = world.local_now(client).saturating_add(validity);

        // This call replaces the TTL of the earlier ones.
        let requested = &mut self.clients[client].requested_deadlines;
        for (_, earlier) in requested.values_mut().filter(|(other, _)| *other == lock) {
            *earlier = deadline.min(*earlier);
        }
        requested.insert(operation, (lock, deadline));
    }

    /// Checks the result of an `extend`, if `event` is one.
    pub(super) fn check_extended(&mut self, client: usize, event: &Event) {
        let Some(known) = self.clients.get_mut(client) else {
            return;
        };

        let requested = &mut known.requested_deadlines;
        if let Event::Extended {
            operation,
            deadline,
            ..
        } = event
            && let Some((_, expected)) = requested.remove(operation)
            && *deadline < expected
        {
            let text = format!("client {client} asked for {expected:?}, but got {event:?}");
            self.violations.add(Rule::Support, text);
        }

        if matches!(event, Event::ExtendFailed { error, .. } if error.kind == ExtendErrorKind::Capped)
        {
            self.coverage.hit("extension capped");
        }
    }
}

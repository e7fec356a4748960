//! The step from a grant to its caller (R33).
//!
//! For a custom driver, polling [`Event::Acquired`](crate::Event::Acquired) is that step. An
//! adapter's caller may collect the grant much later or never, so the adapters use the hidden
//! methods here.

use super::Client;
use super::operations::{Extend, Operation, Services};
use crate::error::{ExtendErrorKind, ExtendRefused};
use crate::ids::{LockId, OperationId};
use crate::machine::RetrySchedule;
use crate::request::{AcquireRequest, Lifetime};
use crate::time::Instant;

impl Client {
    /// Leaves it to the driver to [deliver](Self::deliver) adoptions.
    #[doc(hidden)]
    #[must_use]
    pub const fn reporting_delivery(mut self) -> Self {
        self.services.cx.reports_delivery = true;
        self
    }

    /// Makes an adoption final. Until then any end restores the detached lock (R32).
    #[doc(hidden)]
    pub fn deliver(&mut self, lock: LockId, now: Instant) {
        self.step(now, |client| {
            let now = client.now();
            client.services.drive(lock, |claim, effects| {
                claim.deliver(now, effects);
            });
        });
    }

    pub(super) fn on_grant_polled(&mut self, lock: LockId) {
        let Services { cx, claims, .. } = &self.services;
        if !cx.reports_delivery
            && let Some(entry) = claims.get(lock)
            && entry.claim.is_provisional()
        {
            self.deliver(lock, cx.now);
        }
    }

    /// Lowers a lock's `at_least` and `max_hold`, because the caller that asked for them never
    /// collected it.
    #[doc(hidden)]
    pub fn restrict(&mut self, lock: LockId, lifetime: Lifetime) {
        self.step(self.now(), |client| {
            client.services.drive(lock, |claim, _| {
                claim.restrict(lifetime.at_least, lifetime.max_hold);
            });
        });
    }

    /// Extends a lock that has less than the request's `min_validity` left when an adapter hands it
    /// out. Retries until the request's wait ends, counted from `start`. If `is_repeat`, it first
    /// waits for a retry delay.
    ///
    /// Unlike [`extend`](Self::extend), it never shortens the lock, it ends with `max_hold`, and
    /// later renewals keep their TTL.
    #[doc(hidden)]
    pub fn extend_for_acquire(
        &mut self,
        lock: LockId,
        request: &AcquireRequest,
        start: Instant,
        is_repeat: bool,
        now: Instant,
    ) -> Result<OperationId, ExtendRefused> {
        let needed = now.saturating_add(request.min_validity);
        if let Some(entry) = self.services.claims.get(lock)
            && entry.claim.max_hold_end() < needed
        {
            return Err(ExtendRefused::Because(ExtendErrorKind::BeyondMaxHold));
        }

        let config = self.config();
        let ttl = request.ttl.unwrap_or_else(|| config.default_ttl());
        let wait = request.wait.unwrap_or_else(|| config.default_wait());
        let retries = RetrySchedule::new(wait, request.attempts, config.retry_delay(), start);
        let mut extend = Extend::new(lock, ttl, Some(retries));

        if is_repeat {
            let is_delayed = self.step(now, |client| extend.delay(&mut client.services.cx));
            if is_delayed {
                return Ok(self.step(now, |client| client.start(Operation::Extend(extend))));
            }
        }
        self.start_extension(extend, now)
    }
}

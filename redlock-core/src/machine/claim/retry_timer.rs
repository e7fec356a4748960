//! Backoff for refused repairs and releases.

use crate::time::Instant;
use core::time::Duration;

/// Exponential backoff, which makes about a dozen attempts in an hour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RetryTimer {
    at: Instant,
    delay_ms: u32,
}

impl RetryTimer {
    const MIN_DELAY: Duration = Duration::from_millis(1);

    /// The factor by which each attempt lengthens the delay.
    const GROWTH: u32 = 4;

    /// The delay before repairing a deleted key. An operator deletes a lock on one node after
    /// another, and a faster repair would undo that.
    pub(super) const AFTER_DELETION: Duration = Duration::from_millis(100);

    /// Makes no further attempt.
    pub(super) const STOPPED: Self = Self {
        at: Instant::MAX,
        delay_ms: 0,
    };

    /// Returns when the next attempt is due.
    pub(super) const fn at(self) -> Instant {
        self.at
    }

    /// Restarts the backoff, with the next attempt after `delay`.
    pub(super) fn start(&mut self, now: Instant, delay: Duration) {
        self.delay_ms = u32::try_from(delay.max(Self::MIN_DELAY).as_millis()).unwrap_or(u32::MAX);
        self.schedule(now);
    }

    /// Records an attempt and lengthens the delay.
    pub(super) fn tried(&mut self, now: Instant) {
        self.delay_ms = self.delay_ms.saturating_mul(Self::GROWTH).max(1);
        self.schedule(now);
    }

    fn schedule(&mut self, now: Instant) {
        self.at = now.saturating_add(Duration::from_millis(self.delay_ms.into()));
    }
}

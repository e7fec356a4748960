//! When an incident has happened at the latest.

use crate::time::{Drift, Instant};
use core::time::Duration;

/// Returns the time for which a server that reports this uptime has certainly been up.
pub(crate) fn least_uptime(secs: i64) -> Duration {
    // Servers subtract two truncated timestamps, which overstates the uptime by up to a second.
    Duration::from_secs(u64::try_from(secs).unwrap_or(0).saturating_sub(1))
}

/// The latest possible time of an incident. It may precede the origin of the client's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Date {
    pub(super) seen_at: Instant,
    /// How long before `seen_at` it has happened at least.
    pub(super) age: Duration,
}

impl Date {
    /// Returns the date of an incident that may have happened just now.
    pub(crate) const fn at(now: Instant) -> Self {
        Self {
            seen_at: now,
            age: Duration::ZERO,
        }
    }

    /// Returns how long after `time` the `period` from this date ends, unless it has ended.
    #[inline]
    pub(super) fn left(self, period: Duration, drift: Drift, time: Instant) -> Option<Duration> {
        let left = period.checked_sub(self.age).filter(|it| !it.is_zero())?;

        // If the local clock runs fast, the quarantine must still outlast the locks that were lost.
        let left_with_drift = left.saturating_add(drift.of(left));
        let end = self.seen_at.saturating_add(left_with_drift);
        (time < end).then(|| end.saturating_duration_since(time))
    }

    /// Returns a date that is this much later.
    pub(super) const fn delayed(self, by: Duration) -> Self {
        Self {
            seen_at: self.seen_at.saturating_add(by.saturating_sub(self.age)),
            age: self.age.saturating_sub(by),
        }
    }

    /// Returns the more recent of the two.
    pub(super) const fn or_later(self, other: Self) -> Self {
        if other.after(self).is_zero() {
            self
        } else {
            other
        }
    }

    /// Returns how much more recent this one is than `other`.
    pub(super) const fn after(self, other: Self) -> Duration {
        let own = self.seen_at.saturating_add(other.age);
        own.saturating_duration_since(other.seen_at.saturating_add(self.age))
    }
}

//! When something that a node refused is tried again.

use crate::time::Instant;
use core::time::Duration;

/// Soon, and then ever more rarely: a dozen times in an hour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pace {
    at: Instant,
    /// In milliseconds.
    gap: u32,
}

impl Pace {
    /// The least distance: what stands in the way needs a moment to go.
    pub(super) const LEAST: Duration = Duration::from_millis(1);

    /// Who deletes a lock by hand does so on one node after the other: for so long a node that has lost it is not given it again.
    pub(super) const AFTER_DELETION: Duration = Duration::from_millis(100);

    /// When the next try is due.
    pub(super) const fn at(self) -> Instant {
        self.at
    }

    /// The next try comes after `gap`.
    pub(super) fn start(&mut self, now: Instant, gap: Duration) {
        self.gap = u32::try_from(gap.max(Self::LEAST).as_millis()).unwrap_or(u32::MAX);
        self.put_off(now);
    }

    /// Another try is made now: the next comes after four times the last distance.
    pub(super) fn tried(&mut self, now: Instant) {
        self.gap = self.gap.saturating_mul(4).max(1);
        self.put_off(now);
    }

    fn put_off(&mut self, now: Instant) {
        self.at = now.saturating_add(Duration::from_millis(self.gap.into()));
    }
}

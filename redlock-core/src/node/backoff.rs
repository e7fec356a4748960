//! Backoff for reconnects (R11), and for attempts that get unknown errors (R9).

use crate::rng::{Rng, fraction};
use core::time::Duration;

/// Exponential with jitter: the n-th failure in a row waits for a random time between half of and
/// all of base × 2ⁿ, capped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// The delay after the first failure.
    const BASE: Duration = Duration::from_millis(20);
    /// The longest delay, and so the longest time to notice that an outage has ended.
    const CAP: Duration = Duration::from_secs(2);
    /// Keeps the shift from overflowing. The delay reaches its cap earlier.
    const MAX_DOUBLINGS: u32 = 16;

    /// The longest delay after a renewal or a release has failed.
    const SHORT_CAP: Duration = Duration::from_millis(250);

    /// Draws a limit for the current delay, after a renewal or a release has failed.
    pub(crate) fn short(rng: &mut Rng) -> Duration {
        with_jitter(Self::SHORT_CAP, rng)
    }

    /// Records a failure and returns the delay before the next try.
    pub(crate) fn failed(&mut self, rng: &mut Rng) -> Duration {
        let doublings = self.failures.min(Self::MAX_DOUBLINGS);
        let limit = Self::BASE.saturating_mul(1 << doublings).min(Self::CAP);

        self.failures = self.failures.saturating_add(1);
        with_jitter(limit, rng)
    }

    /// Forgets past failures.
    pub(crate) const fn reset(&mut self) {
        self.failures = 0;
    }

    /// Returns whether no failure has happened since the last reset.
    pub(crate) const fn is_fresh(&self) -> bool {
        self.failures == 0
    }
}

/// Draws a delay between half of `limit` and all of it.
fn with_jitter(limit: Duration, rng: &mut Rng) -> Duration {
    limit / 2 + fraction(limit / 2, rng.next_u32())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r11_an_outage_of_15_seconds_costs_at_most_30_attempts() {
        for seed in 0..1_000 {
            let mut rng = Rng::new(seed);
            let mut backoff = Backoff::default();
            let mut passed = Duration::ZERO;
            let mut attempts = 0;
            let mut last = Duration::ZERO;

            while passed < Duration::from_secs(15) {
                let delay = backoff.failed(&mut rng);
                assert!(
                    delay >= Duration::from_millis(10) && delay <= Backoff::CAP,
                    "seed {seed}"
                );
                assert!(delay * 2 >= last, "seed {seed}: spacing grows");

                last = delay.min(Duration::from_millis(500));
                passed += delay;
                attempts += 1;
            }

            assert!(attempts <= 30, "seed {seed}: {attempts}");
        }
    }
}

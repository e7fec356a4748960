//! State machine for an election candidate.
//!
//! ```text
//!             campaign                  elected
//!   Resting ────────────▶ Campaigning ────────────▶ Leading
//!      ▲                       │                       │
//!      └──failed, cancelled────┴────────ended──────────┘
//! ```
//!
//! The lock alone decides which candidate leads, and a term lasts while the lock is held (R13). This module
//! decides when the next campaign may start. A former leader pauses to let other candidates go first. A
//! failed campaign backs off exponentially, with no retry limit.
//!
//! A term is rejected if its fencing token does not exceed that of the candidate's previous term. That
//! indicates a lost counter on a node whose clock went back, and the protected store would reject it too.

use core::time::Duration;
use redlock_core::{Fence, Instant};

/// A candidate's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "internal; checks must cover every stage")]
pub enum Stage {
    /// Not requesting the lock.
    Resting,
    /// Requesting the lock, or about to.
    Campaigning,
    /// Elected; the end of the term has not been observed yet.
    Leading,
}

/// Error for a fencing token that does not exceed that of the candidate's previous term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StaleEpoch {
    /// The fencing token of the previous term.
    pub known: Fence,
}

/// Tracks a candidate's state, backoff and epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Campaigns {
    stage: Stage,
    /// The pause after a term, and the initial backoff after a failure.
    rest: Duration,
    /// Earliest start of the next attempt.
    not_before: Instant,
    /// Campaigns that failed since the last term.
    failures: u8,
    /// The largest fencing token of this candidate's terms.
    epoch: Option<Fence>,
}

impl Campaigns {
    /// Maximum backoff, so that a candidate recovers soon after an operator fixes the cause. Missing ACL
    /// permissions are rechecked at the same interval (R22).
    pub const LONGEST_PAUSE: Duration = Duration::from_secs(10);

    /// Creates a candidate that may campaign immediately.
    ///
    /// `rest` is the pause after a term. Pass the maximum retry delay (R9), so that every polling client gets
    /// a turn.
    #[must_use]
    pub const fn new(rest: Duration) -> Self {
        Self { stage: Stage::Resting, rest, not_before: Instant::ZERO, failures: 0, epoch: None }
    }

    /// Starts a campaign and returns the delay before its first attempt. Returns `None` if the candidate is
    /// already campaigning or leading.
    pub fn campaign(&mut self, now: Instant) -> Option<Duration> {
        if self.stage != Stage::Resting {
            return None;
        }
        self.stage = Stage::Campaigning;
        Some(self.not_before.saturating_duration_since(now))
    }

    /// Records that the lock was acquired, with its fencing token if any.
    ///
    /// # Errors
    ///
    /// Fails if the token does not exceed that of the previous term. The campaign then counts as failed, and
    /// the caller must release the lock.
    pub fn elected(&mut self, fence: Option<Fence>, now: Instant) -> Result<(), StaleEpoch> {
        if let (Some(known), Some(fence)) = (self.epoch, fence)
            && fence <= known
        {
            self.failed(now);
            return Err(StaleEpoch { known });
        }
        self.stage = Stage::Leading;
        self.epoch = fence.or(self.epoch);
        self.failures = 0;
        Ok(())
    }

    /// Records a failed campaign. The backoff doubles with each consecutive failure.
    pub fn failed(&mut self, now: Instant) {
        self.stage = Stage::Resting;
        let doubled = self.rest.saturating_mul(1_u32.checked_shl(self.failures.into()).unwrap_or(u32::MAX));
        // Honour a configured pause that exceeds the maximum backoff.
        let pause = doubled.min(Self::LONGEST_PAUSE.max(self.rest));
        self.failures = self.failures.saturating_add(1);
        self.not_before = self.not_before.max(now.saturating_add(pause));
    }

    /// Records a cancelled campaign. A pending pause still applies to the next one.
    pub fn called_off(&mut self) {
        self.stage = Stage::Resting;
    }

    /// Records the end of a term, by resignation or loss of the lock.
    pub fn ended(&mut self, now: Instant) {
        self.stage = Stage::Resting;
        self.not_before = self.not_before.max(now.saturating_add(self.rest));
    }

    /// Returns the candidate's state.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// Returns the largest fencing token of this candidate's terms.
    #[must_use]
    pub const fn epoch(&self) -> Option<Fence> {
        self.epoch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    const REST: Duration = Duration::from_millis(250);

    const fn at(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    #[test]
    fn a_former_leader_pauses_before_campaigning() {
        let mut candidate = Campaigns::new(REST);
        assert_eq!(candidate.campaign(at(5)), Some(Duration::ZERO));
        assert_eq!(candidate.campaign(at(5)), None, "one campaign at a time");
        assert_eq!(candidate.elected(None, at(6)), Ok(()));
        assert_eq!(candidate.campaign(at(7)), None, "it leads");
        candidate.ended(at(1_000));
        assert_eq!(candidate.campaign(at(1_100)), Some(Duration::from_millis(150)));
        candidate.called_off();
        assert_eq!(candidate.campaign(at(1_200)), Some(Duration::from_millis(50)), "the rest goes on");
        candidate.called_off();
        assert_eq!(candidate.campaign(at(9_999)), Some(Duration::ZERO));
    }

    #[test]
    fn failures_back_off_without_a_retry_limit() {
        let mut candidate = Campaigns::new(REST);
        let mut now = at(0);
        let mut pauses = Vec::new();
        for _ in 0..300 {
            let wait = candidate.campaign(now).expect("it may campaign");
            pauses.push(wait);
            now = now.saturating_add(wait);
            candidate.failed(now);
        }
        let expected = [0, 250, 500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000].map(Duration::from_millis);
        assert_eq!(pauses[..expected.len()], expected);
        assert!(pauses[8..].iter().all(|pause| *pause == Campaigns::LONGEST_PAUSE));
        now = now.saturating_add(candidate.campaign(now).expect("it may campaign"));
        candidate.elected(None, now).expect("no fence is asked for");
        candidate.ended(now);
        now = now.saturating_add(candidate.campaign(now).expect("it may campaign"));
        candidate.failed(now);
        assert_eq!(candidate.campaign(now), Some(REST), "a term resets the backoff");
    }

    #[test]
    fn zero_and_maximum_pauses_do_not_overflow() {
        for rest in [Duration::ZERO, Duration::MAX] {
            let mut candidate = Campaigns::new(rest);
            for _ in 0..40 {
                candidate.campaign(at(1)).expect("it may campaign");
                candidate.failed(at(1));
            }
            assert!(candidate.campaign(at(1)).expect("it may campaign") <= rest.max(Duration::ZERO));
        }
    }

    #[test]
    fn an_epoch_that_does_not_grow_is_refused() {
        let mut candidate = Campaigns::new(REST);
        let mut term = |fence: u64| {
            candidate.campaign(at(0)).expect("it may campaign");
            let elected = candidate.elected(Some(Fence::new(fence)), at(0));
            if elected.is_ok() {
                candidate.ended(at(0));
            }
            elected
        };
        assert_eq!(term(7), Ok(()));
        assert_eq!(term(7), Err(StaleEpoch { known: Fence::new(7) }));
        assert_eq!(term(6), Err(StaleEpoch { known: Fence::new(7) }));
        assert_eq!(term(9), Ok(()));
        assert_eq!(candidate.epoch(), Some(Fence::new(9)));
    }
}

//! Clean-up, node by node (R7), and what a release has learnt from it (R19).

use super::quorum::Quorum;
use crate::event::ReleaseOutcome;
use crate::time::Instant;

/// How far the clean-up of one token is on one node.
///
/// ```text
/// Idle ──end──▶ Sent ──answered──▶ Done
///   │           ▲ ▲ │ └──error──▶ Refused ──a while──▶ Sent
///   │       ready │ └──form refused──┐
///   └──end──▶ Owed ◀──────broken─────┘     Owed ──one ttl after the last answer, if all were answered──▶ Done
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Cleanup {
    /// Nothing was asked to be cleaned yet.
    Idle,
    /// The lock was detached before this node replied to its `SET`.
    Late,
    /// Another node is being asked whether the detached lock still exists.
    Checking,
    /// No connection; the release is the first command after the next handshake.
    Owed,
    /// Sent on the connection that stands, not answered.
    Sent,
    /// Answered with an error: it is sent again on the same connection, after a while.
    Refused,
    /// Nothing is left to do.
    Done(ReleaseResult),
}

/// What one node answered to the release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReleaseResult {
    /// It deleted the key.
    Deleted,
    /// It is not there; whether an earlier release deleted it, whose answer was lost, or it was gone before, is not known.
    Gone,
    /// The key was not there any more, or another's.
    NotOurs,
    /// Its key is over, whatever it has answered, or nothing had to be sent.
    Nothing,
}

/// The counted answers to a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Answers {
    pub(super) deleted: u8,
    pub(super) not_ours: u8,
    /// May still answer in this round.
    pub(super) pending: u8,
}

impl Answers {
    /// What these answers say for certain at `now`, early where it is certain; `last` when no more are waited for. Only the
    /// least certain verdict asks `gone_by`.
    pub(super) fn verdict(
        self,
        quorum: Quorum,
        now: Instant,
        deadline: Instant,
        last: bool,
        gone_by: impl FnOnce() -> Instant,
    ) -> Option<ReleaseOutcome> {
        if now >= deadline {
            return Some(ReleaseOutcome::Expired);
        }
        if self.deleted >= quorum.needed() {
            return Some(ReleaseOutcome::Released);
        }
        if self.not_ours >= quorum.blocking() {
            return Some(ReleaseOutcome::NotMine);
        }
        // Who might still say "not ours" is worth waiting for: it tells more than "unknown".
        (last || self.pending == 0).then(|| ReleaseOutcome::Unknown { gone_by: gone_by() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r19_the_answer_says_what_was_learnt() {
        let quorum = Quorum::majority(5);
        let at = Instant::from_millis;
        let say = |deleted, not_ours, pending, now, last| {
            Answers { deleted, not_ours, pending }.verdict(quorum, at(now), at(100), last, || at(777))
        };
        assert_eq!(say(3, 0, 2, 50, false), Some(ReleaseOutcome::Released));
        assert_eq!(say(2, 0, 3, 50, false), None);
        assert_eq!(say(2, 3, 0, 50, false), Some(ReleaseOutcome::NotMine));
        assert_eq!(say(2, 1, 0, 50, false), Some(ReleaseOutcome::Unknown { gone_by: at(777) }));
        assert_eq!(say(2, 0, 3, 50, true), Some(ReleaseOutcome::Unknown { gone_by: at(777) }));
        assert_eq!(say(5, 0, 0, 100, false), Some(ReleaseOutcome::Expired), "the deadline wins a tie");
    }
}

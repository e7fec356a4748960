//! Whether the keys and queue entries of an ended claim can keep others from the lock (R7).

use super::{Claim, ClaimNode, Reach, SetState};
use crate::ids::NodeId;
use crate::machine::cleanup::Cleanup;
use crate::time::Instant;
use core::time::Duration;

/// A renewal whose reply was lost can have run up to one TTL after the node's last answer.
const TTLS_AFTER_LAST_ANSWER: u32 = 2;

impl ClaimNode {
    /// Returns whether the node has yet to confirm the release.
    fn is_release_open(&self) -> bool {
        matches!(
            self.cleanup,
            Cleanup::Owed | Cleanup::Sent | Cleanup::Failed
        )
    }

    /// Returns whether the node may still have a key or a queue entry of the ended claim.
    fn may_have_leftover(&self, longest_ttl: Duration, now: Instant) -> bool {
        let lifetime = longest_ttl.saturating_mul(TTLS_AFTER_LAST_ANSWER);
        let is_recent = now < self.last_answer.saturating_add(lifetime);
        self.is_release_open() && is_recent && (self.was_written || self.has_unanswered_write())
    }

    /// Returns whether the node is down, or has answered the claim's attempt with an error.
    fn is_faulty(&self) -> bool {
        let has_failed = matches!(self.set, SetState::Failed | SetState::Ambiguous);
        self.reach == Reach::Down || (has_failed && !self.validity.is_confirmed())
    }
}

impl Claim {
    /// Records that the node has applied a command, although its answer is no vote.
    pub(crate) fn note_uncounted_write(&mut self, node: NodeId) {
        if let Some(state) = self.node_mut(node) {
            state.was_written = true;
        }
    }

    /// Records that the node may have applied its unanswered writes. [`broken`](Self::broken) must
    /// follow.
    pub(crate) fn note_lost_replies(&mut self, node: NodeId) {
        if let Some(state) = self.node_mut(node) {
            state.was_written |= state.has_unanswered_write();
        }
    }

    /// Returns whether a node that may have a leftover has refused the release, or has no
    /// connection for it.
    #[inline]
    pub(crate) fn has_failed_release(&self, now: Instant) -> bool {
        self.nodes.iter().any(|state| {
            matches!(state.cleanup, Cleanup::Owed | Cleanup::Failed)
                && state.may_have_leftover(self.longest_ttl, now)
        })
    }

    /// Returns whether any node may still have a key or a queue entry of the ended claim.
    pub(crate) fn may_have_leftover(&self, now: Instant) -> bool {
        self.nodes
            .iter()
            .any(|state| state.may_have_leftover(self.longest_ttl, now))
    }

    /// Returns whether the claim's leftovers and the faulty nodes rule out a quorum.
    pub(crate) fn may_block_others(&self, now: Instant) -> bool {
        // A node that does not confirm the release has a leftover, or is faulty.
        let unavailable = self
            .nodes
            .iter()
            .filter(|state| state.is_release_open() || state.is_faulty())
            .count();
        unavailable >= usize::from(self.terms.quorum.blocking()) && self.may_have_leftover(now)
    }
}

//! Whether the keys and queue entries of an ended claim can keep others from the lock (R7).

use super::{Claim, ClaimNode, End, Reach, SetState};
use crate::ids::NodeId;
use crate::machine::cleanup::Cleanup;
use crate::time::Instant;
use core::time::Duration;

/// A renewal whose reply was lost can have run up to one TTL after the node's last answer.
const TTLS_AFTER_LAST_ANSWER: u32 = 2;

impl ClaimNode {
    /// Returns whether the node may still have a key or a queue entry of the ended claim.
    fn may_have_leftover(&self, longest_ttl: Duration, now: Instant) -> bool {
        let is_open = matches!(
            self.cleanup,
            Cleanup::Owed | Cleanup::Sent | Cleanup::Refused
        );
        let lifetime = longest_ttl.saturating_mul(TTLS_AFTER_LAST_ANSWER);
        let is_recent = now < self.last_answer.saturating_add(lifetime);
        is_open && is_recent && (self.was_written || self.has_unanswered_write())
    }

    /// Returns whether the next holder should not count on this node.
    fn is_unavailable(&self, was_held: bool) -> bool {
        // A rival's key refuses an attempt. One that has refused a holder is probably stale.
        let has_failed = matches!(self.set, SetState::Failed | SetState::Ambiguous)
            || (was_held && self.set == SetState::Refused && self.is_gone);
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

    /// Returns whether a node has refused the release, or has no connection for it.
    pub(crate) fn has_failed_release(&self) -> bool {
        self.nodes
            .iter()
            .any(|state| matches!(state.cleanup, Cleanup::Owed | Cleanup::Refused))
    }

    /// Returns whether what the claim has yet to release can leave other clients without a quorum.
    pub(crate) fn may_block_others(&self, now: Instant) -> bool {
        let was_held = self.ended() != Some(End::NotAcquired);

        let mut leftovers = 0;
        let mut unavailable = 0;
        for state in &self.nodes {
            if state.may_have_leftover(self.longest_ttl, now) {
                leftovers += 1;
            } else if state.is_unavailable(was_held) {
                unavailable += 1;
            }
        }

        leftovers > 0 && leftovers + unavailable >= self.terms.quorum.blocking()
    }
}

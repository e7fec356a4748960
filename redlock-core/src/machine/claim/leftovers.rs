//! Whether the keys and queue entries of an ended claim can keep others from the lock (R7).

use super::{Claim, ClaimNode, Reach, SetState};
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

    /// Returns whether any release waits for a connection.
    pub(crate) fn owes_release(&self) -> bool {
        let is_owed = |state: &ClaimNode| state.cleanup == Cleanup::Owed;
        self.nodes.iter().any(is_owed)
    }

    /// Returns whether a node that may have a leftover has refused the release, or has no
    /// connection for it.
    #[inline]
    pub(crate) fn has_failed_release(&self, now: Instant) -> bool {
        self.nodes.iter().any(|state| {
            matches!(state.cleanup, Cleanup::Owed | Cleanup::Refused)
                && state.may_have_leftover(self.longest_ttl, now)
        })
    }

    /// Returns whether what the claim has yet to release can leave other clients without a quorum.
    pub(crate) fn may_block_others(&self, now: Instant) -> bool {
        let mut leftovers = 0;
        let mut has_key = false;
        let mut faulty = 0;
        let mut occupied = 0;
        for state in &self.nodes {
            if state.may_have_leftover(self.longest_ttl, now) {
                leftovers += 1;
                has_key |= state.validity.is_confirmed();
            } else if state.is_faulty() {
                faulty += 1;
            } else if state.is_gone {
                occupied += 1;
            }
        }

        // If a node granted the key that another one refused, the key there may be a leftover too,
        // as after a split vote. Without such a grant it is probably a holder's.
        let unavailable = if has_key { faulty + occupied } else { faulty };
        leftovers > 0 && leftovers + unavailable >= self.terms.quorum.blocking()
    }
}

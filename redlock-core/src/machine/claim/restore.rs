//! Puts back the keys of a lock that a restart has lost, while its caller may still work (R25).
//!
//! The caller may have started a step that relies on the deadline, and a new client waits only for
//! the first seconds of a server. So the keys return until the caller releases the lock, or until
//! that deadline.

use super::{Claim, ClaimNode, Effect, Reach, RetryTimer};
use crate::ids::NodeId;
use crate::machine::cleanup::{Cleanup, ReleaseResult};
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

impl Claim {
    /// Records that the node's server may have lost the key.
    pub fn note_restart(&mut self, node: NodeId) {
        if let Some(state) = self.node_mut(node) {
            state.has_restarted = true;
        }
    }

    /// Returns whether a lock that is lost at `now` must return.
    pub(super) fn must_restore(&self, now: Instant) -> bool {
        let has_forgotten = |node: &ClaimNode| node.is_gone && node.has_restarted;
        now < self.deadline && self.nodes.iter().any(has_forgotten)
    }

    /// Returns whether the lock is lost, but keeps its keys on the nodes.
    #[must_use]
    pub const fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    /// Returns the TTL with which a key outlasts the deadline.
    pub(super) fn ttl_until_deadline(&self, now: Instant) -> Duration {
        let left = self.deadline.saturating_duration_since(now);
        if left.is_zero() {
            return Duration::ZERO;
        }
        self.terms.drift.ttl_for_validity(left)
    }

    /// Makes restored keys last until the deadline, even if the client closes. The caller has left
    /// the lock, so its work may continue without it. Does nothing for any other claim.
    pub(super) fn keep_restored(&mut self, now: Instant) {
        if self.is_restoring {
            let end = now.saturating_add(self.ttl_until_deadline(now));
            self.at_least = self.at_least.max(end.saturating_duration_since(self.start));
        }
    }

    /// Stops restoring the keys, and lets them expire.
    pub(crate) fn leave_restored(&mut self) {
        self.is_restoring = false;
        for state in &mut self.nodes {
            state.has_restored = false;
            // Any further release would delete the key.
            if matches!(
                state.cleanup,
                Cleanup::Owed | Cleanup::Failed | Cleanup::Sent
            ) {
                state.cleanup = Cleanup::Done(ReleaseResult::Nothing);
            }
        }
    }

    /// Releases the restored keys. Does nothing for any other claim.
    pub fn release_restored(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if !self.is_restoring {
            return;
        }
        self.is_restoring = false;
        self.retry_timer = RetryTimer::default();

        for node in self.node_ids() {
            let Some(state) = self.node_mut(node) else {
                continue;
            };

            // A node with a restoration in flight gets its release after the answer.
            if state.has_restored && state.cleanup != Cleanup::Sent {
                state.cleanup = Cleanup::Owed;
            }
            if state.reach == Reach::Ready {
                self.send_owed(node, now, effects);
            }
        }
    }
}

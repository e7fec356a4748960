//! Detaching a lock while its `SET` is still on the way to some nodes.
//!
//! The next holder may adopt and release the lock before that `SET` runs, which would leave a key
//! behind for a whole TTL. So once the slow nodes have replied, the claim asks the other nodes
//! whether they still have the key. It deletes the late keys only if no quorum can have the lock.
//! Otherwise they may be what protects it.

use super::{Claim, ClaimNode, Effect, Reach, Verb};
use crate::ids::NodeId;
use crate::machine::cleanup::{Cleanup, ReleaseResult};
use crate::machine::quorum::Answer;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

impl ClaimNode {
    /// Returns the cleanup of a key that the node may have set after the lock was left.
    pub(super) const fn cleanup_of_left_key(&self) -> Cleanup {
        // An adoption makes the lock look gone, but can still be undone (R32). Without this key,
        // the restored lock could end before its deadline.
        if self.was_left_valid {
            Cleanup::Done(ReleaseResult::Nothing)
        } else {
            Cleanup::Late
        }
    }
}

impl Claim {
    /// [Leaves](Self::leave) the lock for another client to adopt.
    pub fn detach(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if !self.is_held() {
            return;
        }

        self.leave(now, effects);

        // During `at_least`, the release of a late key would only shorten it.
        self.at_least = Duration::ZERO;
        for state in &mut self.nodes {
            if state.is_setting() && !state.withdraws {
                state.cleanup = state.cleanup_of_left_key();
            }
        }
    }

    /// Starts the check once no `SET` or withdrawal is unanswered.
    pub(super) fn check_transfer(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let is_due =
            self.count_cleanups(Cleanup::Late) > 0 && self.count_cleanups(Cleanup::Checking) == 0;
        let awaits_reply = |state: &ClaimNode| state.is_setting() || state.cleanup == Cleanup::Sent;
        if !is_due || self.nodes.iter().any(awaits_reply) {
            return;
        }

        for node in self.node_ids() {
            if let Some(state) = self.node_mut(node)
                && matches!(state.cleanup, Cleanup::Done(_))
                && state.reach == Reach::Ready
            {
                state.cleanup = Cleanup::Checking;
                self.send(node, Verb::Check, effects);
            }
        }

        self.decide_transfer(now, effects);
    }

    pub(super) fn on_transfer_checked(
        &mut self,
        node: NodeId,
        answer: Answer,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        let Some(state) = self.node_mut(node) else {
            return;
        };
        if state.cleanup != Cleanup::Checking {
            return;
        }

        // After an error or a lost reply, the node may still have the key.
        let result = if answer == Answer::No {
            ReleaseResult::NotOurs
        } else {
            ReleaseResult::Nothing
        };
        state.cleanup = Cleanup::Done(result);
        self.decide_transfer(now, effects);
    }

    fn decide_transfer(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.count_cleanups(Cleanup::Checking) > 0 {
            return;
        }

        // While a quorum may have the token, the late keys may be part of it. Deleting them could
        // admit a second holder.
        let without_token = self.count_cleanups(Cleanup::Done(ReleaseResult::NotOurs));
        let is_gone = without_token >= usize::from(self.terms.quorum.blocking());

        for node in self.node_ids() {
            let Some(state) = self.node_mut(node) else {
                continue;
            };
            if state.cleanup != Cleanup::Late {
                continue;
            }

            state.cleanup = if is_gone {
                Cleanup::Owed
            } else {
                Cleanup::Done(ReleaseResult::Nothing)
            };
            if state.reach == Reach::Ready {
                self.send_owed(node, now, effects);
            }
        }
    }

    fn count_cleanups(&self, cleanup: Cleanup) -> usize {
        self.nodes
            .iter()
            .filter(|state| state.cleanup == cleanup)
            .count()
    }
}

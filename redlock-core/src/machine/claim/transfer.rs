//! Detaching a lock while its `SET` is still on the way to some nodes.
//!
//! The next holder may adopt and release the lock before that `SET` runs, which would leave a key behind for a whole
//! TTL. So once the slow nodes have replied, the claim asks a node that had the key whether it still does. If not,
//! the lock has moved on, and the claim deletes the late keys.

use super::{Claim, Effect, NodeState, Reach, Verb};
use crate::machine::cleanup::{Cleanup, ReleaseResult};
use crate::machine::quorum::Answer;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

impl Claim {
    /// [Leaves](Self::leave) the lock for another client to adopt.
    pub fn detach(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if !self.is_held() {
            return;
        }
        self.leave(now, effects);
        self.terms.at_least = Duration::ZERO;
        for state in self.nodes.iter_mut().filter(|state| state.is_setting()) {
            state.cleanup = Cleanup::Late;
        }
    }

    /// Starts the check once no `SET` is unanswered.
    pub(super) fn check_transfer(&mut self, effects: &mut Vec<Effect>) {
        let is_late = |state: &NodeState| state.cleanup == Cleanup::Late;
        if !self.nodes.iter().any(is_late) || self.nodes.iter().any(NodeState::is_setting) {
            return;
        }
        let had_key =
            |state: &NodeState| !is_late(state) && state.reach == Reach::Ready && state.support.is_there();
        match self.node_ids().find(|node| self.node(*node).is_some_and(had_key)) {
            Some(witness) => {
                self.replace_cleanup(Cleanup::Late, Cleanup::Checking);
                self.send(witness, Verb::Check, effects);
            }
            None => self.replace_cleanup(Cleanup::Late, Cleanup::Done(ReleaseResult::Nothing)),
        }
    }

    /// Ends the check. In doubt the late keys stay, because they may protect the detached lock.
    pub(super) fn on_transfer_checked(&mut self, answer: Answer, now: Instant, effects: &mut Vec<Effect>) {
        if answer != Answer::No {
            return self.replace_cleanup(Cleanup::Checking, Cleanup::Done(ReleaseResult::Nothing));
        }
        self.replace_cleanup(Cleanup::Checking, Cleanup::Owed);
        for node in self.node_ids() {
            if self.owes(node) && self.node(node).is_some_and(|state| state.reach == Reach::Ready) {
                self.send_owed(node, now, effects);
            }
        }
    }

    fn replace_cleanup(&mut self, from: Cleanup, to: Cleanup) {
        self.nodes.iter_mut().filter(|state| state.cleanup == from).for_each(|state| state.cleanup = to);
    }
}

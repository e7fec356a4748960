//! Repeats failed releases in turn, at a fixed rate (R7).
//!
//! These repeats come on top of each claim's own backoff, so they never make a release later.

use super::{Claims, Context, Nodes};
use crate::client::timers::{Due, TimerSlot};
use crate::ids::{LockId, NodeId};
use crate::machine::{Claim, NodeSet};
use crate::node::Node;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// Leaves time for a reconnect within one second of a fault's end.
const INTERVAL: Duration = Duration::from_millis(500);

/// The most releases that are repeated in one interval. More could overwhelm a server that is
/// already in trouble.
const MAX_REPEATS: usize = 256;

/// A FIFO of the claims whose release has failed, for as long as they may have a leftover.
#[derive(Default)]
pub(super) struct FailedReleases {
    by_position: BTreeMap<u64, LockId>,
    positions: BTreeMap<LockId, u64>,
    next_position: u64,
    timer: TimerSlot,
}

impl FailedReleases {
    /// Adds or removes an ended claim after an input.
    #[inline]
    pub(super) fn update(&mut self, cx: &mut Context, lock: LockId, claim: &Claim) {
        if self.contains(lock) {
            // A claim keeps its position while a repeat is unanswered.
            if !claim.may_have_leftover(cx.now) {
                self.remove(cx, lock);
            }
        } else if claim.has_failed_release(cx.now) {
            if self.positions.is_empty() {
                self.arm(cx);
            }
            self.push_back(lock);
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, cx: &mut Context, lock: LockId) {
        let Some(position) = self.positions.remove(&lock) else {
            return;
        };

        self.by_position.remove(&position);
        if self.positions.is_empty() {
            cx.reconnects_for_releases = NodeSet::EMPTY;
            cx.timers
                .arm(&mut self.timer, Due::FailedReleases, None, cx.now);
        }
    }

    #[inline]
    pub(super) fn contains(&self, lock: LockId) -> bool {
        self.positions.contains_key(&lock)
    }

    fn push_back(&mut self, lock: LockId) {
        if let Some(old) = self.positions.insert(lock, self.next_position) {
            self.by_position.remove(&old);
        }
        self.by_position.insert(self.next_position, lock);
        self.next_position += 1;
    }

    fn arm(&mut self, cx: &mut Context) {
        let at = cx.now.saturating_add(INTERVAL);
        cx.timers
            .arm(&mut self.timer, Due::FailedReleases, Some(at), cx.now);
    }
}

impl Claims {
    /// Repeats the next releases that were refused, and shortens the reconnect delays.
    pub(in crate::client) fn repeat_failed_releases(
        &mut self,
        cx: &mut Context,
        nodes: &mut Nodes,
    ) {
        self.failed_releases.timer = TimerSlot::default();
        self.failed_releases.arm(cx);

        // A reconnect repeats every release that is owed to its node, so the same limit applies.
        cx.reconnects_for_releases = nodes
            .iter()
            .map(Node::id)
            .filter(|node| self.count_owed_releases(*node) <= MAX_REPEATS)
            .collect();
        nodes.shorten_backoffs(cx);

        let locks = self.next_repeats();
        for &lock in &locks {
            self.failed_releases.push_back(lock);
        }

        let now = cx.now;
        self.drive_all(cx, nodes, locks, |claim, effects| {
            claim.retry_release(now, effects);
        });
    }

    fn count_owed_releases(&self, node: NodeId) -> usize {
        self.iter()
            .filter(|(_, entry)| entry.claim.owes(node))
            .count()
    }

    /// Returns the claims whose turn it is. A release that waits for a connection or a reply uses
    /// no turn, or those for a dead node would delay the releases on the other nodes.
    fn next_repeats(&self) -> Vec<LockId> {
        let can_repeat = |lock: &LockId| {
            self.get(*lock)
                .is_some_and(|entry| entry.claim.can_retry_release())
        };
        let in_order = self.failed_releases.by_position.values().copied();
        in_order.filter(can_repeat).take(MAX_REPEATS).collect()
    }
}

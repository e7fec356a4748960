//! Repeats failed releases in turn, at a fixed rate (R7).
//!
//! These repeats come on top of each claim's own backoff, so they never make a release later.

use super::{Claims, Context, Nodes};
use crate::client::timers::{Due, TimerSlot};
use crate::ids::LockId;
use crate::machine::Claim;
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
            cx.reconnects_for_releases = false;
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

    /// Returns the claims whose turn it is, and moves them to the back.
    fn rotate(&mut self) -> Vec<LockId> {
        let first = self.by_position.values().take(MAX_REPEATS);
        let locks: Vec<LockId> = first.copied().collect();
        for &lock in &locks {
            self.push_back(lock);
        }
        locks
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

        // A reconnect repeats every owed release, so the same limit applies to it.
        let owed = self.iter().filter(|(_, entry)| entry.claim.owes_release());
        cx.reconnects_for_releases = owed.count() <= MAX_REPEATS;
        if cx.reconnects_for_releases {
            nodes.shorten_backoffs(cx);
        }

        let now = cx.now;
        let locks = self.failed_releases.rotate();
        self.drive_all(cx, nodes, locks, |claim, effects| {
            claim.retry_release(now, effects);
        });
    }
}

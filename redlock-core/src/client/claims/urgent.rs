//! Repeats the failed releases that keep other clients from a free lock (R7).
//!
//! These retries come on top of each claim's own backoff, so they never make a release later.

use super::{Claims, Context, Entry, Nodes};
use crate::client::timers::{Due, TimerSlot};
use crate::ids::LockId;
use crate::machine::Claim;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Leaves time for a reconnect within one second of a fault's end.
const INTERVAL: Duration = Duration::from_millis(500);

/// With more urgent releases than this, only the backoff applies. Their retries would otherwise
/// overwhelm a server that is already in trouble.
const MAX_RELEASES: usize = 256;

/// Allows for a lock and a queue entry. Many readers of one key would multiply each attempt's cost.
const MAX_RELEASES_PER_ATTEMPT: usize = 2;

/// The claims whose release has failed, for as long as their keys can block others.
#[derive(Default)]
pub(super) struct UrgentReleases {
    locks: BTreeSet<LockId>,
    timer: TimerSlot,
}

impl UrgentReleases {
    /// Adds or removes an ended claim after an input.
    #[inline]
    pub(super) fn update(&mut self, cx: &mut Context, lock: LockId, claim: &Claim) {
        // A claim stays while its retry is unanswered.
        if !claim.has_failed_release(cx.now) && !self.locks.contains(&lock) {
            return;
        }
        if !claim.may_block_others(cx.now) {
            return self.remove(cx, lock);
        }

        let is_first = self.locks.is_empty();
        self.locks.insert(lock);
        if is_first {
            self.arm(cx);
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, cx: &mut Context, lock: LockId) {
        let was_urgent = self.locks.remove(&lock);
        if was_urgent && self.locks.is_empty() {
            cx.has_urgent_releases = false;
            cx.timers
                .arm(&mut self.timer, Due::UrgentReleases, None, cx.now);
        }
    }

    pub(super) fn contains(&self, lock: LockId) -> bool {
        self.locks.contains(&lock)
    }

    fn may_retry(&self) -> bool {
        (1..=MAX_RELEASES).contains(&self.locks.len())
    }

    fn to_vec(&self) -> Vec<LockId> {
        self.locks.iter().copied().collect()
    }

    fn arm(&mut self, cx: &mut Context) {
        let at = cx.now.saturating_add(INTERVAL);
        cx.timers
            .arm(&mut self.timer, Due::UrgentReleases, Some(at), cx.now);
    }
}

impl Claims {
    /// Repeats the urgent releases that were refused, and hastens the reconnects for the others.
    pub(in crate::client) fn retry_urgent_releases(&mut self, cx: &mut Context, nodes: &mut Nodes) {
        self.urgent.timer = TimerSlot::default();
        self.urgent.arm(cx);
        cx.has_urgent_releases = false;
        if !self.urgent.may_retry() {
            return;
        }

        // Only the timer shortens the backoff, because a release beside one faulty node is urgent
        // too until the others have answered. A reconnect repeats every owed release, urgent or not.
        let owed = self.iter().filter(|(_, entry)| entry.claim.owes_release());
        cx.has_urgent_releases = owed.count() <= MAX_RELEASES;
        nodes.shorten_backoffs(cx);

        self.retry_releases(cx, nodes, self.urgent.to_vec());
    }

    /// Repeats the urgent releases of `keys`. Otherwise the client's next attempt would take its
    /// own leftovers for another holder.
    #[inline]
    pub(super) fn retry_releases_of(
        &mut self,
        cx: &mut Context,
        nodes: &mut Nodes,
        keys: &[Bytes],
    ) {
        if !self.urgent.may_retry() {
            return;
        }

        let has_key = |entry: &Entry| entry.keys().iter().any(|key| keys.contains(key));
        let mut locks = self.urgent.to_vec();
        locks.retain(|lock| self.get(*lock).is_some_and(has_key));
        if locks.len() <= MAX_RELEASES_PER_ATTEMPT {
            self.retry_releases(cx, nodes, locks);
        }
    }

    fn retry_releases(&mut self, cx: &mut Context, nodes: &mut Nodes, locks: Vec<LockId>) {
        let now = cx.now;
        self.drive_all(cx, nodes, locks, |claim, effects| {
            claim.retry_release(now, effects);
        });
    }
}

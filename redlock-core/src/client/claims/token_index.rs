//! Finds a claim by its token.
//!
//! Waiters are always indexed. The other claims are indexed only once a notification needs them,
//! and until the index is empty again, so that an uncontended client never pays for it.

use super::Entry;
use crate::hash::fnv;
use crate::ids::LockId;
use crate::table::Table;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;

#[derive(Default)]
pub(super) struct TokenIndex {
    /// The claims by the digest of their token.
    locks: BTreeSet<(u64, LockId)>,
    /// Whether the claims that use no server queue are included.
    is_complete: bool,
}

impl TokenIndex {
    pub(super) fn len(&self) -> usize {
        self.locks.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    #[inline]
    pub(super) fn insert(&mut self, lock: LockId, entry: &Entry) {
        if self.covers(entry) {
            self.locks.insert((digest_of(entry), lock));
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, lock: LockId, entry: &Entry) {
        if !self.covers(entry) {
            return;
        }

        self.locks.remove(&(digest_of(entry), lock));
        if self.locks.is_empty() {
            self.is_complete = false;
        }
    }

    /// Extends the index to all current and future claims.
    pub(super) fn complete(&mut self, entries: &Table<Box<Entry>>) {
        if self.is_complete {
            return;
        }

        self.is_complete = true;
        for (lock, entry) in entries.iter() {
            self.insert(LockId(lock), entry);
        }
    }

    /// Returns the claims that may have this token. The caller must compare the whole token.
    pub(super) fn candidates(&self, token: &[u8]) -> impl Iterator<Item = LockId> {
        let digest = fnv(token);
        self.locks
            .range((digest, LockId(0))..=(digest, LockId(u64::MAX)))
            .map(|(_, lock)| *lock)
    }

    const fn covers(&self, entry: &Entry) -> bool {
        self.is_complete || entry.claim.uses_queue()
    }
}

fn digest_of(entry: &Entry) -> u64 {
    fnv(entry.attempt.value.token())
}

//! The owner of each slot, and the sets of keys that a change affects.

use crate::node::{LinkId, MAIN};
use crate::wire::cluster::{SLOTS, slot};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The keys that a node event concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Some(Box<Keys>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    /// In ascending order.
    pub(super) slots: Vec<u16>,
    /// Keys that are included or excluded regardless of their slot.
    pub(super) exceptions: BTreeMap<Bytes, bool>,
}

impl Keys {
    /// Returns `None` if no key is included.
    pub(super) fn into_scope(self) -> Option<Scope> {
        let has_any =
            !self.slots.is_empty() || self.exceptions.values().any(|is_included| *is_included);
        has_any.then(|| Scope::Some(Box::new(self)))
    }
}

impl Scope {
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        let Self::Some(keys) = self else { return true };

        match keys.exceptions.get(key) {
            Some(is_included) => *is_included,
            None => keys.slots.binary_search(&slot(key)).is_ok(),
        }
    }
}

#[derive(Clone, Copy)]
struct Assignment {
    link: u16,
    /// Whether the slot's claims have yet to learn of this owner.
    is_new: bool,
}

/// Maps slots to links. A slot with no known owner goes to the main link, which redirects it.
pub(super) struct SlotTable {
    /// The slots that the client can use: all, or the one of its key prefix.
    range: Range<u16>,
    owners: Vec<Assignment>,
    /// The number of slots of each link that has any.
    counts: BTreeMap<LinkId, usize>,
}

impl SlotTable {
    pub(super) fn new(only: Option<u16>) -> Self {
        let range = only.map_or(0..SLOTS, |slot| slot..slot + 1);
        let owners = alloc::vec![Assignment { link: 0, is_new: false }; range.len()];
        Self {
            counts: [(MAIN, range.len())].into(),
            range,
            owners,
        }
    }

    pub(super) fn owner(&self, key: &[u8]) -> LinkId {
        let index = if self.owners.len() == 1 {
            0
        } else {
            slot(key).into()
        };
        self.owners
            .get(index)
            .map_or(MAIN, |owner| owner.link.into())
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = LinkId> {
        self.counts.keys().copied()
    }

    pub(super) fn is_shard(&self, link: LinkId) -> bool {
        self.counts.contains_key(&link)
    }

    /// Returns the distinct owners of those `slots` that the client can use.
    pub(super) fn owners_of(&self, slots: impl Iterator<Item = u16>) -> BTreeSet<LinkId> {
        let entry = |slot: u16| {
            self.owners
                .get(usize::from(slot.wrapping_sub(self.range.start)))
        };

        // Neighbouring slots mostly have the same owner.
        let mut owners = BTreeSet::new();
        let mut previous = None;
        for owner in slots.filter_map(entry) {
            if previous.replace(owner.link) != Some(owner.link) {
                owners.insert(LinkId::from(owner.link));
            }
        }
        owners
    }

    /// Changes a slot's owner. Returns whether the previous owner has lost its last slot.
    pub(super) fn assign(&mut self, slot: u16, to: LinkId) -> bool {
        // A slot outside the range has no entry. One below it wraps around to a large index.
        let index = usize::from(slot.wrapping_sub(self.range.start));
        let Some(owner) = self.owners.get_mut(index) else {
            return false;
        };
        let Ok(link) = u16::try_from(to) else {
            return false;
        };
        if owner.link == link {
            return false;
        }

        let from = LinkId::from(owner.link);
        *owner = Assignment { link, is_new: true };

        *self.counts.entry(to).or_default() += 1;
        let left = self.counts.entry(from).or_default();
        *left = left.saturating_sub(1);

        let was_last = *left == 0;
        if was_last {
            self.counts.remove(&from);
        }
        was_last
    }

    /// Returns the slots whose owner and `is_new` flag match, and clears their flags.
    pub(super) fn announce(&mut self, matches: impl Fn(LinkId, bool) -> bool) -> Keys {
        let mut keys = Keys::default();
        for (slot, owner) in self.range.clone().zip(&mut self.owners) {
            if matches(owner.link.into(), owner.is_new) {
                owner.is_new = false;
                keys.slots.push(slot);
            }
        }
        keys
    }
}

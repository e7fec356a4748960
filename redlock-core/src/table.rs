//! A slab whose keys are never reused.

use crate::pages::Pages;
#[cfg(test)]
use core::sync::atomic::{AtomicUsize, Ordering};

/// The low bits of a key are the slot. The others are a serial number.
const SLOT_BITS: u32 = 20;
const SLOT_MASK: u64 = (1 << SLOT_BITS) - 1;

/// How many entries a table can hold.
pub(crate) const CAPACITY: usize = 1 << SLOT_BITS;

/// Entries with increasing keys. The 2⁴⁴ keys last eleven years at 50,000 per second.
#[derive(Debug)]
pub(crate) struct Table<T> {
    entries: Pages<Entry<T>>,
    serial: u64,
    /// How many entries were looked at, for the tests that count work.
    #[cfg(test)]
    pub(crate) visits: AtomicUsize,
}

#[derive(Debug)]
struct Entry<T> {
    /// Slots are reused. Without the whole key, the ID of an ended lock could find a newer one.
    key: u64,
    value: T,
}

impl<T> Table<T> {
    pub(crate) const fn new() -> Self {
        Self {
            entries: Pages::new(),
            serial: 0,
            #[cfg(test)]
            visits: AtomicUsize::new(0),
        }
    }

    /// Returns the key that the next entry gets.
    pub(crate) fn next_key(&self) -> u64 {
        let slot = self.entries.next_slot() as u64 & SLOT_MASK;
        ((self.serial + 1) << SLOT_BITS) | slot
    }

    pub(crate) fn insert(&mut self, value: T) -> u64 {
        let key = self.next_key();
        self.serial += 1;
        self.entries.insert(Entry { key, value });
        key
    }

    pub(crate) fn get(&self, key: u64) -> Option<&T> {
        #[cfg(test)]
        self.visits.fetch_add(1, Ordering::Relaxed);
        let entry = self.entries.get(slot(key))?;
        (entry.key == key).then_some(&entry.value)
    }

    pub(crate) fn get_mut(&mut self, key: u64) -> Option<&mut T> {
        #[cfg(test)]
        self.visits.fetch_add(1, Ordering::Relaxed);
        let entry = self.entries.get_mut(slot(key))?;
        (entry.key == key).then_some(&mut entry.value)
    }

    pub(crate) fn remove(&mut self, key: u64) -> Option<T> {
        // The slot may belong to a newer entry.
        self.get(key)?;
        self.entries.remove(slot(key)).map(|entry| entry.value)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates in slot order, which is deterministic.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.entries.iter().map(|entry| {
            #[cfg(test)]
            self.visits.fetch_add(1, Ordering::Relaxed);
            (entry.key, &entry.value)
        })
    }
}

/// Returns a key's serial number, which is short enough for logs.
pub(crate) const fn serial(key: u64) -> u64 {
    key >> SLOT_BITS
}

const fn slot(key: u64) -> usize {
    (key & SLOT_MASK) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_never_reused() {
        let mut table = Table::new();
        let first = table.insert('a');
        assert_eq!(table.remove(first), Some('a'));

        let second = table.insert('b');
        assert_ne!(first, second);
        assert_eq!(table.get(first), None);
        assert_eq!(table.remove(first), None);
        assert_eq!(table.get(second), Some(&'b'));
    }
}

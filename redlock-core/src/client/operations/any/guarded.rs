//! The steps of a caller while slots are quarantined (R25, R30).
//!
//! Callers that waited for those slots would all wake at the end of the quarantine. Every slot would
//! go to the first of them, and pass to the next only after its grant. So each searches again instead.

use super::{AcquireAny, Phase};
use crate::client::operations::Services;
use crate::quarantine::LockTerms;
use crate::time::Instant;
use alloc::vec::Vec;

/// The slots of a semaphore, of which one leaves its quarantine within the wait.
pub(super) struct GuardedSlots {
    /// The slot whose quarantine ends first.
    first: usize,
    /// When that ends.
    end: Instant,
    /// The slots without a quarantine, as on the other shards of a cluster.
    unguarded: Vec<usize>,
}

impl AcquireAny {
    /// Returns the state of the slots if the caller can wait for the end of a quarantine.
    pub(super) fn guarded_slots(&self, services: &Services) -> Option<GuardedSlots> {
        let Services { cx, nodes, .. } = services;
        let terms = LockTerms::of_request(&self.request, &cx.config);
        // The condition is a shortcut: a semaphore can have thousands of slots.
        if !nodes.has_quarantine(terms, cx.now) {
            return None;
        }
        // A limit on the attempts can end the wait at once, and only an adoption's attempts extend
        // its lock.
        if self.request.attempts.is_some() || self.request.is_adoption() {
            return None;
        }

        let mut ends = Vec::new();
        let mut unguarded = Vec::new();
        let delays = nodes.delays(cx, &self.slots, terms, cx.now, false);
        for (slot, (delay, _)) in delays.enumerate() {
            match delay {
                Some(delay) => ends.push((delay.end, slot)),
                None => unguarded.push(slot),
            }
        }

        let (end, first) = ends.into_iter().min()?;
        // Each slot gets only one wait, and the caller needs one that is running.
        let has_failed = self.waits.is_empty() && self.awaited.contains(&first);
        (!has_failed && !self.wait_left(end).is_zero()).then_some(GuardedSlots {
            first,
            end,
            unguarded,
        })
    }

    /// Waits for the slots that can be granted now, and schedules the next search.
    pub(super) fn wait_for_guard(&mut self, slots: GuardedSlots) {
        // The next search will give a newer result for every slot.
        self.tries.fault = None;
        self.phase = Phase::Guarded(slots.end);

        for slot in slots.unguarded {
            self.wait_for(slot);
        }
        // This acquire reports the cause of the wait, and an error that waiting cannot cure.
        if self.waits.is_empty() {
            self.wait_for(slots.first);
        }
    }

    /// Continues after a wait has failed. One that began before a further quarantine lengthened the
    /// caller's wait ends too early.
    pub(super) fn replace_failed_wait(&mut self, services: &Services) {
        match self.guarded_slots(services) {
            Some(slots) => self.wait_for_guard(slots),
            None => self.wait_for_all(),
        }
    }

    /// Searches at once, because a server without a quarantine may have taken over.
    pub(in crate::client) fn on_node_ready(&mut self, services: &mut Services) {
        if matches!(self.phase, Phase::Guarded(_)) {
            self.start_search(&mut services.cx);
        }
    }
}

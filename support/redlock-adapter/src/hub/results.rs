//! Passes the results of operations to their futures.

use super::after::After;
use super::callers::Callers;
use super::state::OperationResult;
use crate::system::sync::{Mutex, lock};
use redlock_core::OperationId;
use redlock_core::internals::IdMap;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

/// The wakers and uncollected results of a client's operations. They have their own mutex, so that
/// polling a future never waits for the engine. It may be locked while the hub's mutex is held, but
/// not the other way round.
#[derive(Default)]
pub(crate) struct Results {
    table: Mutex<Table>,
    /// Set if waiting callers take the driver's turns.
    pub(super) callers: OnceLock<Arc<Callers>>,
}

#[derive(Default)]
struct Table {
    slots: IdMap<OperationId, Slot>,
    /// Number of slots with a result.
    uncollected: usize,
}

#[derive(Default)]
struct Slot {
    waker: Option<Waker>,
    result: Option<OperationResult>,
}

impl Results {
    /// Returns the number of results that no future has taken yet.
    pub(super) fn uncollected(&self) -> usize {
        lock(&self.table).uncollected
    }

    /// Stores results and schedules the wake-ups of their futures.
    pub(super) fn publish(
        &self,
        results: impl Iterator<Item = (OperationId, OperationResult)>,
        after: &mut After,
    ) {
        let mut table = lock(&self.table);
        for (operation, result) in results {
            let slot = table.slots.entry(operation).or_default();
            slot.result = Some(result);
            after.wake(slot.waker.take());
            table.uncollected = table.uncollected.saturating_add(1);
        }
    }

    /// Takes the result, or stores `waker`.
    pub(super) fn poll(&self, operation: OperationId, waker: &Waker) -> Poll<OperationResult> {
        let poll_table = || self.poll_table(operation, waker);
        match self.callers.get() {
            Some(callers) => callers.poll(operation, waker, poll_table),
            None => poll_table(),
        }
    }

    fn poll_table(&self, operation: OperationId, waker: &Waker) -> Poll<OperationResult> {
        // Cloning or dropping a waker runs user code, so both happen outside the mutex: `waker` is
        // declared before `table`, and therefore dropped after it.
        let mut waker = Some(waker.clone());
        let mut table = lock(&self.table);

        let slot = table.slots.entry(operation).or_default();
        if slot.result.is_none() {
            std::mem::swap(&mut slot.waker, &mut waker);
            return Poll::Pending;
        }

        let slot = table.remove(operation);
        slot.result.map_or(Poll::Pending, Poll::Ready)
    }

    /// Unregisters an operation whose future was dropped, and returns its result if there is one.
    pub(super) fn remove(
        &self,
        operation: OperationId,
        after: &mut After,
    ) -> Option<OperationResult> {
        if let Some(callers) = self.callers.get() {
            callers.remove(operation, after);
        }

        let slot = lock(&self.table).remove(operation);
        if let Some(waker) = slot.waker {
            after.discard_waker(waker);
        }
        slot.result
    }
}

impl Table {
    fn remove(&mut self, operation: OperationId) -> Slot {
        let slot = self.slots.remove(&operation).unwrap_or_default();
        if slot.result.is_some() {
            self.uncollected = self.uncollected.saturating_sub(1);
        }
        slot
    }
}

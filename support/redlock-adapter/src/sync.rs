//! Synchronization primitives, replaced by loom's under `--cfg loom`.

// Loom's `Arc` supports neither `dyn Fn` nor `Waker`. No logic depends on the reference count, because users
// and handles have their own counters.
pub(super) use alloc::sync::Arc;
#[cfg(not(loom))]
pub(super) use core::sync::atomic::AtomicBool;
pub(super) use core::sync::atomic::Ordering;
#[cfg(not(loom))]
pub(super) use core::sync::atomic::{AtomicU64, AtomicUsize};
#[cfg(loom)]
pub(super) use loom::sync::atomic::{AtomicU64, AtomicUsize};
#[cfg(loom)]
pub(super) use loom::{
    sync::{Condvar, Mutex, MutexGuard},
    thread,
};
#[cfg(not(loom))]
pub(super) use std::{
    sync::{Condvar, Mutex, MutexGuard},
    thread,
};

use std::sync::PoisonError;

/// Locks and ignores poisoning, because the state is consistent at every point that can panic.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Implements `store` as `swap`. Loom does not fully order plain stores against swaps, and would report a
/// missed signal that cannot occur.
#[cfg(loom)]
#[derive(Debug)]
pub(super) struct AtomicBool(loom::sync::atomic::AtomicBool);

#[cfg(loom)]
impl AtomicBool {
    pub(super) fn new(value: bool) -> Self {
        Self(loom::sync::atomic::AtomicBool::new(value))
    }

    pub(super) fn store(&self, value: bool, order: Ordering) {
        self.0.swap(value, order);
    }

    pub(super) fn swap(&self, value: bool, order: Ordering) -> bool {
        self.0.swap(value, order)
    }
}

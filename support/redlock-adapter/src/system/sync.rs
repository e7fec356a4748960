//! Synchronization primitives, replaced by loom's under `--cfg loom`.

// Loom's `Arc` supports neither `dyn Fn` nor `Waker`. No logic depends on the reference count,
// because users and handles have their own counters.
#[cfg(loom)]
pub(crate) use loom::sync::atomic::{AtomicU64, AtomicUsize};
#[cfg(loom)]
pub(crate) use loom::sync::{Condvar, Mutex, MutexGuard};
pub(crate) use std::sync::Arc;
#[cfg(not(loom))]
pub(crate) use std::sync::atomic::AtomicBool;
pub(crate) use std::sync::atomic::Ordering;
#[cfg(not(loom))]
pub(crate) use std::sync::atomic::{AtomicU64, AtomicUsize};
#[cfg(not(loom))]
pub(crate) use std::{
    sync::{Condvar, Mutex, MutexGuard},
    thread,
};

use std::sync::PoisonError;

/// Locks and ignores poisoning, because the state is consistent at every point that can panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Implements `store` as `swap`. Loom does not fully order plain stores against swaps, and would
/// report a missed signal that cannot occur.
#[cfg(loom)]
#[derive(Debug)]
pub(crate) struct AtomicBool(loom::sync::atomic::AtomicBool);

#[cfg(loom)]
impl AtomicBool {
    pub(crate) fn new(value: bool) -> Self {
        Self(loom::sync::atomic::AtomicBool::new(value))
    }

    pub(crate) fn store(&self, value: bool, order: Ordering) {
        self.0.swap(value, order);
    }

    pub(crate) fn swap(&self, value: bool, order: Ordering) -> bool {
        self.0.swap(value, order)
    }
}

/// Implements parking with a condition variable. Loom's own `park` loses its token if the thread
/// first blocks on a mutex.
#[cfg(loom)]
pub(crate) mod thread {
    use super::{Arc, Condvar, Mutex, lock};

    loom::thread_local! {
        static CURRENT: Thread = Thread::default();
    }

    #[derive(Clone, Default)]
    pub(crate) struct Thread(Arc<Parker>);

    #[derive(Default)]
    struct Parker {
        has_token: Mutex<bool>,
        unparked: Condvar,
    }

    impl Thread {
        pub(crate) fn unpark(&self) {
            *lock(&self.0.has_token) = true;
            self.0.unparked.notify_one();
        }
    }

    pub(crate) fn current() -> Thread {
        CURRENT.with(Thread::clone)
    }

    pub(crate) fn park() {
        let Thread(parker) = current();
        let mut has_token = lock(&parker.has_token);
        while !*has_token {
            has_token = parker
                .unparked
                .wait(has_token)
                .unwrap_or_else(super::PoisonError::into_inner);
        }
        *has_token = false;
    }
}

//! A check for mutual exclusion between threads.

use crate::ms;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// Work that only the holder of a lock may do.
#[derive(Default)]
pub struct CriticalSection {
    inside: AtomicUsize,
    runs: AtomicUsize,
}

impl CriticalSection {
    /// Works for 1 ms, and panics if another thread does so at the same time.
    #[track_caller]
    pub fn run(&self) {
        assert_eq!(self.inside.fetch_add(1, Ordering::SeqCst), 0, "two holders");
        // Threads that leave immediately almost never meet, even without a lock.
        thread::sleep(ms(1));
        assert_eq!(self.inside.fetch_sub(1, Ordering::SeqCst), 1, "two holders");
        self.runs.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the number of completed runs.
    pub fn runs(&self) -> usize {
        self.runs.load(Ordering::SeqCst)
    }
}

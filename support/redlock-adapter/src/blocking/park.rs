//! Blocks the current thread until a condition holds.

use super::Parker;
use crate::LONGEST_SLEEP;
use redlock_core::Instant;
use std::sync::Arc;
use std::task::Waker;
use std::thread;

/// Calls `work` with the current thread's parker, and that parker as a waker.
pub fn with_parker(work: impl FnOnce(&Parker, &Waker)) {
    thread_local! {
        /// Reused for all waits of a thread. A stale wake-up costs only one extra poll.
        static PARKER: Arc<Parker> = Parker::current();
    }

    // Thread-locals may already be destroyed during thread exit.
    let parker = PARKER
        .try_with(Arc::clone)
        .unwrap_or_else(|_| Parker::current());
    work(&parker, &Arc::clone(&parker).into());
}

/// Sleeps until `is_ready` returns `true`, or until `until`. Checks once more at the deadline,
/// because the wake-up may be late.
pub fn park_until(
    now: impl Fn() -> Instant,
    until: Instant,
    is_ready: &mut dyn FnMut(&Waker) -> bool,
) {
    with_parker(|parker, waker| {
        let mut has_timed_out = false;
        while !is_ready(waker) && !has_timed_out {
            while !has_timed_out && !parker.was_woken() {
                let left = until.saturating_duration_since(now());
                has_timed_out = left.is_zero();
                // Most timers stop during a suspend, so one long sleep could overrun `until`.
                thread::park_timeout(left.min(LONGEST_SLEEP));
            }
        }
    });
}

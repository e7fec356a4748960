//! Blocks a thread on a future.

use redlock_adapter::blocking::{Parker, Wait};
use redlock_adapter::task::Connections;
use redlock_adapter::{LONGEST_SLEEP, Shared};
use redlock_core::Instant;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

/// Blocks until an operation completes.
pub(crate) fn wait_for_answer<F: Future + Unpin>(
    shared: &Shared<Connections>,
    mut future: F,
) -> F::Output {
    loop {
        if let Some(output) = block_on(shared, Wait::Operation, &mut future) {
            return output;
        }
    }
}

/// Blocks until the future is ready, or returns `None` after `timeout`.
pub(crate) fn wait_for<F: Future + Unpin>(
    shared: &Shared<Connections>,
    timeout: Duration,
    future: F,
) -> Option<F::Output> {
    let until = shared.now().saturating_add(timeout);
    block_on(shared, Wait::Until(until), future)
}

fn block_on<F: Future + Unpin>(
    shared: &Shared<Connections>,
    wait: Wait,
    mut future: F,
) -> Option<F::Output> {
    let mut output = None;
    let mut is_ready = |waker: &Waker| {
        if let Poll::Ready(ready) = Pin::new(&mut future).poll(&mut Context::from_waker(waker)) {
            output = Some(ready);
        }
        output.is_some()
    };

    match (shared.scheduler(), wait) {
        (Some(scheduler), _) => scheduler.block_on(shared, wait, &mut is_ready),
        // A forked child has no driver.
        (None, Wait::Operation) => park_until(|| shared.now(), Instant::MAX, &mut is_ready),
        (None, Wait::Until(until)) => park_until(|| shared.now(), until, &mut is_ready),
    }
    output
}

/// Calls `work` with the current thread's parker, and that parker as a waker.
pub(crate) fn with_parker(work: impl FnOnce(&Parker, &Waker)) {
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
pub(crate) fn park_until(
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

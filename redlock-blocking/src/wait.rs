//! Blocks a thread on a future.

use redlock_adapter::Shared;
use redlock_adapter::blocking::{Wait, park_until};
use redlock_adapter::task::Connections;
use redlock_core::Instant;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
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

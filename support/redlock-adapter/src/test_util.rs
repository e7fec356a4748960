//! Helpers that the unit tests and the loom models share.

use crate::{Callback, CallbackRunner};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn poll<F: Future + Unpin>(future: &mut F, waker: &Waker) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(waker))
}

/// Runs callbacks inline, so that a callback invoked under the mutex would deadlock.
pub(crate) struct Inline;

impl CallbackRunner for Inline {
    fn run(&self, callback: Callback) {
        callback.run();
    }
}

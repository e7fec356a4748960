//! Helpers that the unit tests and the loom models share.

use crate::{Callback, CallbackRunner};
use redlock_core::{Client, Config, Instant, OperationId};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn poll<F: Future + Unpin>(future: &mut F, waker: &Waker) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(waker))
}

/// Returns an earlier and a later operation.
pub(crate) fn operations() -> [OperationId; 2] {
    let config = Config::builder().node("a").build().unwrap();
    let mut client = Client::new(config, 0, Instant::ZERO);
    [(); 2].map(|()| client.connect(ms(1_000), Instant::ZERO))
}

/// Runs callbacks inline, so that a callback invoked under the mutex would deadlock.
pub(crate) struct Inline;

impl CallbackRunner for Inline {
    fn run(&self, callback: Callback) {
        callback.run();
    }
}

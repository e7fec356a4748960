//! Work deferred until the hub's mutex is released, so that user code never runs under it.

use crate::observe::{Record, Reporter};
use crate::system::environment::CallbackRunner;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::panic::AssertUnwindSafe;
use core::task::Waker;
use std::panic::catch_unwind;

/// A user callback together with its arguments.
pub struct Callback(Box<dyn FnOnce() + Send>);

impl Callback {
    pub(crate) fn new(call: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(call))
    }

    /// Runs the callback. A panic reaches the panic hook but does not propagate.
    pub fn run(self) {
        contain(self.0);
    }
}

/// Runs user code and catches any panic, which could otherwise stop the driver.
pub(crate) fn contain(foreign: impl FnOnce()) {
    // The closure borrows none of this crate's state, so unwinding cannot corrupt it.
    let _reported = catch_unwind(AssertUnwindSafe(foreign));
}

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Callback")
    }
}

/// Work collected under the mutex, to run after it is released.
#[derive(Default)]
pub(crate) struct After {
    wakers: Vec<Waker>,
    callbacks: Vec<Callback>,
    /// Wakers to drop without waking.
    unwanted: Vec<Waker>,
    /// Log and metric updates. Subscribers and recorders are user code too.
    records: Vec<Record>,
}

impl After {
    pub(crate) fn wake(&mut self, waker: Option<Waker>) {
        self.wakers.extend(waker);
    }

    pub(crate) fn call(&mut self, callback: Callback) {
        self.callbacks.push(callback);
    }

    #[cfg(any(feature = "metrics", feature = "tracing"))]
    pub(crate) fn record(&mut self, record: Record) {
        self.records.push(record);
    }

    /// Starts the callback thread at registration, so that the driver need not start it when a lock is lost.
    pub(crate) fn expect_call(&mut self) {
        self.call(Callback::new(|| ()));
    }

    /// Drops an unneeded callback on the callback thread, because its destructors may block or call the
    /// client.
    pub(crate) fn retire(&mut self, callback: impl Send + 'static) {
        self.call(Callback::new(move || drop(callback)));
    }

    pub(crate) fn discard(&mut self, waker: Waker) {
        self.unwanted.push(waker);
    }

    /// Most calls leave nothing to do.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.wakers.is_empty()
            && self.callbacks.is_empty()
            && self.records.is_empty()
            && self.unwanted.is_empty()
    }

    pub(crate) fn run(self, runner: &dyn CallbackRunner, reporter: &Reporter) {
        for waker in self.wakers {
            contain(|| waker.wake());
        }
        for callback in self.callbacks {
            runner.run(callback);
        }
        for record in self.records {
            reporter.report(record);
        }
        for waker in self.unwanted {
            contain(|| drop(waker));
        }
    }
}

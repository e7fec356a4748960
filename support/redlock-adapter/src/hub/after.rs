//! Work deferred until the hub's mutex is released, so that user code never runs under it.

use super::linger::Linger;
use crate::observe::{Record, Reporter};
use crate::system::callback::{Callback, contain};
use crate::system::environment::CallbackRunner;
use std::task::Waker;

/// Work collected under the mutex, to run after it is released.
#[derive(Default)]
pub(crate) struct After {
    wakers: Vec<Waker>,
    callbacks: Vec<Callback>,
    /// Wakers to drop without waking.
    unwanted: Vec<Waker>,
    /// Log and metric updates. Subscribers and recorders are user code too.
    pub(crate) records: Vec<Record>,
    /// What the thread waits for once the other work is done.
    pub(super) linger: Option<Linger>,
}

impl After {
    pub(crate) fn wake(&mut self, waker: Option<Waker>) {
        self.wakers.extend(waker);
    }

    pub(crate) fn call(&mut self, callback: Callback) {
        self.callbacks.push(callback);
    }

    /// Starts the callback thread at registration, so that the driver need not start it when a lock
    /// is lost.
    pub(crate) fn start_callback_thread(&mut self) {
        self.call(Callback::new(|| ()));
    }

    /// Drops an unneeded callback on the callback thread, because its destructors may block or call
    /// the client.
    pub(crate) fn discard_callback(&mut self, callback: impl Send + 'static) {
        self.call(Callback::new(move || drop(callback)));
    }

    /// Drops an unneeded waker outside the mutex, because its destructor may call the client.
    pub(crate) fn discard_waker(&mut self, waker: Waker) {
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

    /// Does the collected work. The hub's mutex must not be held.
    pub(crate) fn run(self, runner: &dyn CallbackRunner, reporter: &Reporter) {
        // This often runs on the driver, which a panicking waker must not stop.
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

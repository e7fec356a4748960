//! What is done once the mutex is free again: nothing of a user's runs while it is held.

use super::environment::CallbackRunner;
use super::observe::{News, Teller};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::panic::AssertUnwindSafe;
use core::task::Waker;
use std::panic::catch_unwind;

/// A callback of a user, with what it is to be told.
pub struct Callback(Box<dyn FnOnce() + Send>);

impl Callback {
    pub(super) fn new(call: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(call))
    }

    /// Runs it. A panic in it is reported as any panic is, and ends here.
    pub fn run(self) {
        contain(self.0);
    }
}

/// Runs what is a user's. A panic in it is reported as any panic is, and ends here: a driver may be running it.
pub(super) fn contain(foreign: impl FnOnce()) {
    // What it is unwound out of is its own; nothing of this crate is borrowed by it.
    let _reported = catch_unwind(AssertUnwindSafe(foreign));
}

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Callback")
    }
}

/// Collected under the mutex, done after it.
#[derive(Default)]
pub(super) struct After {
    wakers: Vec<Waker>,
    callbacks: Vec<Callback>,
    /// Of who does not wait any more.
    unwanted: Vec<Waker>,
    /// For operators: what they have their records written with is a user's code, too.
    news: Vec<News>,
}

impl After {
    pub(super) fn wake(&mut self, waker: Option<Waker>) {
        self.wakers.extend(waker);
    }

    pub(super) fn call(&mut self, callback: Callback) {
        self.callbacks.push(callback);
    }

    #[cfg(any(feature = "metrics", feature = "tracing"))]
    pub(super) fn tell(&mut self, news: News) {
        self.news.push(news);
    }

    /// A callback may follow: the thread for it is started by whoever registers it, not by a driver that has a loss to tell.
    pub(super) fn expect_call(&mut self) {
        self.call(Callback::new(|| ()));
    }

    /// A callback that will not be called (again). What it has captured is dropped where callbacks run: that may block, and
    /// call into the client, as they may.
    pub(super) fn retire(&mut self, callback: impl Send + 'static) {
        self.call(Callback::new(move || drop(callback)));
    }

    pub(super) fn discard(&mut self, waker: Waker) {
        self.unwanted.push(waker);
    }

    pub(super) fn run(self, runner: &dyn CallbackRunner, teller: &Teller) {
        for waker in self.wakers {
            contain(|| waker.wake());
        }
        for callback in self.callbacks {
            runner.run(callback);
        }
        for news in self.news {
            teller.tell(news);
        }
        for waker in self.unwanted {
            contain(|| drop(waker));
        }
    }
}

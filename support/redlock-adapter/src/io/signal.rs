//! Wake-up signals and the alarm time of the driver.

use crate::system::sync::{Arc, AtomicBool, AtomicU64, Mutex, Ordering, lock};
use redlock_core::Instant;
use std::task::{Wake, Waker};

/// The driver's waker and next wake-up time. The time is written under the hub's mutex.
#[derive(Debug, Default)]
pub(crate) struct Wakeup {
    alarm: AtomicU64,
    driver: Mutex<Option<Waker>>,
}

impl Wakeup {
    /// Registers the driver's waker.
    pub(crate) fn listen(&self, waker: &Waker) {
        let mut driver = lock(&self.driver);
        if driver.as_ref().is_none_or(|known| !known.will_wake(waker)) {
            let old = driver.replace(waker.clone());
            // Unlock first, because dropping a waker runs the executor's code.
            drop(driver);
            drop(old);
        }
    }

    /// Returns the driver's waker, if registered.
    pub(crate) fn driver(&self) -> Option<Waker> {
        lock(&self.driver).clone()
    }

    pub(crate) fn alarm(&self) -> Instant {
        Instant::from_nanos(self.alarm.load(Ordering::Acquire))
    }

    pub(crate) fn set_alarm(&self, at: Instant) {
        self.alarm.store(at.as_nanos(), Ordering::Release);
    }
}

/// A waker that records its use, so that the driver polls only signalled connections.
#[derive(Debug)]
pub(crate) struct Signal {
    wakeup: Arc<Wakeup>,
    is_set: AtomicBool,
}

impl Signal {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> Self {
        Self {
            wakeup,
            is_set: AtomicBool::new(false),
        }
    }

    /// Sets the flag without waking the driver.
    pub(crate) fn set(&self) {
        self.is_set.store(true, Ordering::Release);
    }

    /// Returns and clears the flag.
    pub(crate) fn take(&self) -> bool {
        self.is_set.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.set();
        if let Some(driver) = self.wakeup.driver() {
            driver.wake();
        }
    }
}

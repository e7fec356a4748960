//! Wake-up signals and the alarm time of the driver.

use crate::Process;
use crate::system::sync::{Arc, AtomicBool, AtomicU64, Mutex, Ordering, lock};
use redlock_core::Instant;
use std::task::{Wake, Waker};

/// The driver's waker and next wake-up time. The time is written under the hub's mutex.
pub(crate) struct Wakeup {
    alarm: AtomicU64,
    driver: Mutex<Option<Waker>>,
    process: Box<dyn Process>,
}

impl Wakeup {
    pub(crate) fn new(process: Box<dyn Process>) -> Self {
        Self {
            alarm: AtomicU64::default(),
            driver: Mutex::default(),
            process,
        }
    }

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
        // A forked child's runtime wakes its sockets when it shuts down. The driver's waker is
        // behind mutexes that may be locked by a thread that the child lacks.
        if self.wakeup.process.is_forked() {
            return;
        }

        self.set();
        if let Some(driver) = self.wakeup.driver() {
            driver.wake();
        }
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use super::*;

    struct Child;

    impl Process for Child {
        fn is_forked(&self) -> bool {
            true
        }
    }

    #[test]
    fn a_forked_child_wakes_nothing() {
        let wakeup = Arc::new(Wakeup::new(Box::new(Child)));
        let signal = Arc::new(Signal::new(wakeup));

        signal.wake_by_ref();
        assert!(!signal.take());
    }
}

//! Wakes a thread that may be waiting for sockets, with a system call only if it is.

use crate::system::sync::{Arc, AtomicUsize, Mutex, Ordering, lock, thread};
use std::fmt;
use std::task::{Wake, Waker};

const RUNNING: usize = 0;
const POLLING: usize = 1;
const NOTIFIED: usize = 2;

/// Whether a thread is running, polling sockets or notified.
#[derive(Default)]
pub(super) struct WakeState(AtomicUsize);

impl WakeState {
    /// Sets the notification, and returns whether a poll must be interrupted.
    fn notify(&self) -> bool {
        self.0.swap(NOTIFIED, Ordering::AcqRel) == POLLING
    }

    /// Returns and clears the notification.
    pub(super) fn take(&self) -> bool {
        self.0.swap(RUNNING, Ordering::AcqRel) == NOTIFIED
    }

    /// Returns `false` if the thread is already notified, and must therefore not block.
    pub(super) fn start_polling(&self) -> bool {
        self.0
            .compare_exchange(RUNNING, POLLING, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// Marks the thread as running, but keeps a notification that arrived during the poll.
    pub(super) fn stop_polling(&self) {
        let _was_notified =
            self.0
                .compare_exchange(POLLING, RUNNING, Ordering::AcqRel, Ordering::Acquire);
    }
}

/// Asks the current or next reader for a turn.
pub(super) struct Doorbell {
    pub(super) state: WakeState,
    pub(super) interrupt: Box<dyn Fn() + Send + Sync>,
}

impl Wake for Doorbell {
    fn wake(self: Arc<Self>) {
        let is_polling = self.state.notify();
        if is_polling {
            (self.interrupt)();
        }
    }
}

/// Wakes one caller, whether it is parked or is the reader.
pub struct Parker {
    thread: thread::Thread,
    pub(super) state: WakeState,
    /// Set while the caller is the reader.
    pub(super) doorbell: Mutex<Option<Waker>>,
}

impl Parker {
    /// Creates a parker for the current thread.
    #[must_use]
    pub fn current() -> Arc<Self> {
        Arc::new(Self {
            thread: thread::current(),
            state: WakeState::default(),
            doorbell: Mutex::new(None),
        })
    }

    /// Returns whether the thread was woken since the last call.
    pub fn was_woken(&self) -> bool {
        self.state.take()
    }
}

impl Wake for Parker {
    fn wake(self: Arc<Self>) {
        let is_polling = self.state.notify();
        if !is_polling {
            self.thread.unpark();
        } else if let Some(doorbell) = &*lock(&self.doorbell) {
            doorbell.wake_by_ref();
        }
    }
}

impl fmt::Debug for Parker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parker").finish_non_exhaustive()
    }
}

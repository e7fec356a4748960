//! Blocks a thread on a future.

use crate::driver::{Reactor, Sockets};
use alloc::sync::Arc;
use alloc::task::Wake;
use core::pin::Pin;
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use redlock_adapter::Shared;
use redlock_core::Instant;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};

/// Maximum sleep between clock readings, because most timers stop during a suspend.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// Wakes one thread, whether it is parked or waits for sockets.
pub(crate) struct Unpark {
    thread: Thread,
    is_woken: AtomicBool,
    /// Whether the thread is polling sockets, in which case `reactor` must wake it.
    is_reading: AtomicBool,
    reactor: Mutex<Option<Arc<Reactor>>>,
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        if self.is_reading.load(Ordering::SeqCst) {
            if let Some(reactor) = &*self.reactor() {
                reactor.ring();
            }
        } else {
            self.thread.unpark();
        }
    }
}

impl Unpark {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            thread: thread::current(),
            is_woken: AtomicBool::new(false),
            is_reading: AtomicBool::new(false),
            reactor: Mutex::new(None),
        })
    }

    /// Returns the current thread's instance.
    fn current() -> Arc<Self> {
        thread_local! {
            /// Reused for all waits of a thread. A stale wake-up costs only one extra poll.
            static UNPARK: Arc<Unpark> = Unpark::new();
        }
        // Thread-locals may already be destroyed during thread exit.
        UNPARK.try_with(Arc::clone).unwrap_or_else(|_| Self::new())
    }

    fn reactor(&self) -> MutexGuard<'_, Option<Arc<Reactor>>> {
        self.reactor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns and clears the wake-up flag.
    fn was_woken(&self) -> bool {
        self.is_woken.swap(false, Ordering::SeqCst)
    }

    /// Marks this thread as polling sockets. Returns `false` if it was already woken and must not poll.
    pub(crate) fn start_reading(&self) -> bool {
        self.is_reading.store(true, Ordering::SeqCst);
        !self.is_woken.load(Ordering::SeqCst)
    }

    pub(crate) fn stop_reading(&self) {
        self.is_reading.store(false, Ordering::SeqCst);
    }
}

/// Sleeps until the future is ready.
pub(crate) fn wait<F: Future + Unpin>(future: F) -> F::Output {
    let (mut future, unpark) = (future, Unpark::current());
    let waker = Waker::from(Arc::clone(&unpark));
    loop {
        if let Poll::Ready(output) = poll(&mut future, &waker) {
            return output;
        }
        while !unpark.was_woken() {
            thread::park();
        }
    }
}

/// Blocks until the future is ready, or returns `None` at `until`. Polls once more at the deadline, because
/// the wake-up may be late.
pub(crate) fn wait_until<F: Future + Unpin>(
    future: F,
    until: Instant,
    now: impl Fn() -> Instant,
) -> Option<F::Output> {
    let (mut future, unpark) = (future, Unpark::current());
    let waker = Waker::from(Arc::clone(&unpark));
    let mut is_over = false;
    loop {
        if let Poll::Ready(output) = poll(&mut future, &waker) {
            return Some(output);
        }
        if is_over {
            return None;
        }
        while !unpark.was_woken() {
            let left = until.saturating_duration_since(now());
            is_over = left.is_zero();
            if is_over {
                break;
            }
            thread::park_timeout(left.min(LONGEST_SLEEP));
        }
    }
}

/// Blocks until an operation completes. Reads the sockets if no other thread does, which saves a thread
/// switch.
pub(crate) fn wait_for_answer<F: Future + Unpin>(shared: &Shared<Sockets>, future: F) -> F::Output {
    let (mut future, unpark) = (future, Unpark::current());
    let waker = Waker::from(Arc::clone(&unpark));
    if let Poll::Ready(output) = poll(&mut future, &waker) {
        return output;
    }
    let Some(reactor) = shared.with_driver(|sockets| sockets.reactor()) else { return wait(future) };
    let visit = reactor.visit();
    unpark.reactor().replace(Arc::clone(&reactor));
    let output = loop {
        while !unpark.was_woken() {
            if !visit.read(shared, &unpark) {
                thread::park();
            }
        }
        if let Poll::Ready(output) = poll(&mut future, &waker) {
            break output;
        }
    };
    drop(visit);
    // The thread-local must not keep the client's poller open.
    unpark.reactor().take();
    output
}

fn poll<F: Future + Unpin>(future: &mut F, waker: &Waker) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(waker))
}

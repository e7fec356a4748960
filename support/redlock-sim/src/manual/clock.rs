//! The manual clock's threads.

use super::executor::{Executor, Stopped};
use redlock_adapter::Clock as _;
use redlock_core::Instant;
use std::fmt;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::thread;
use std::time::Duration;

/// The clock of [`ManualNodes`](super::ManualNodes), which runs threads in a repeatable order.
/// Clones are the same clock.
///
/// The test's thread and the threads of [`spawn`](Self::spawn) run one at a time. A thread keeps
/// its turn until it calls [`sleep`](Self::sleep), [`join`](ManualThread::join) or a blocking
/// method of a client. The nodes' seed then picks one of the threads that can continue. Time moves
/// only when all of them wait.
///
/// A thread must not wait for another one in any other way, such as on a channel or a contended
/// mutex.
///
/// After the first `spawn`, a test that cannot finish panics with a list of what each thread waits
/// for. That happens at the [time limit](Self::set_time_limit), at the
/// [real time limit](Self::set_real_time_limit), or after 100,000 blocking calls at one instant.
#[derive(Clone)]
pub struct ManualClock(pub(super) Arc<Executor>);

impl ManualClock {
    /// Starts a thread that calls `work` with this clock. It first runs when the calling thread
    /// waits.
    ///
    /// If the thread is still waiting when the nodes are dropped, it unwinds.
    ///
    /// # Panics
    ///
    /// Panics if the system cannot create a thread.
    #[track_caller]
    #[expect(clippy::expect_used, reason = "a test fixture fails by panicking")]
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> ManualThread<T> {
        let number = self.0.add_thread(Location::caller());
        let outcome = Arc::new(Mutex::new(Outcome {
            result: None,
            joiner: None,
        }));

        let clock = self.clone();
        let shared = Arc::clone(&outcome);
        let run = move || {
            let result = catch_unwind(AssertUnwindSafe(|| {
                clock.0.start_thread(number);
                work(&clock)
            }));

            // Without a handle, this drops the result. Its destructor must run in this thread's
            // turn, and may panic.
            drop(catch_unwind(AssertUnwindSafe(move || {
                let mut outcome = lock(&shared);
                outcome.result = Some(result);
                if let Some(waker) = outcome.joiner.take() {
                    waker.wake();
                }
            })));

            clock.0.remove_thread(number);
        };

        let started = thread::Builder::new().spawn(run);
        if started.is_err() {
            // Otherwise the turn could pass to a thread that does not exist.
            self.0.remove_thread(number);
        }
        started.expect("cannot start a thread");

        ManualThread {
            executor: Arc::clone(&self.0),
            outcome,
        }
    }

    /// Blocks the calling thread for `duration` of simulated time.
    ///
    /// # Panics
    ///
    /// Panics if the test cannot finish.
    pub fn sleep(&self, duration: Duration) {
        let until = self.now().saturating_add(duration);
        self.0.block(until, "sleeps", &mut |_| false);
    }

    /// Returns the current time, which starts at zero.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.0.now()
    }

    /// Fails the test if it needs more than `limit` of simulated time from now on.
    ///
    /// The default is one hour from the first [`spawn`](Self::spawn). A test without threads has no
    /// default limit.
    pub fn set_time_limit(&self, limit: Duration) {
        self.0.set_time_limit(limit);
    }

    /// Fails the test if one thread keeps the others waiting for more than `limit` of real time.
    ///
    /// The default is 30 s. Use `Duration::MAX` in a debugger.
    pub fn set_real_time_limit(&self, limit: Duration) {
        self.0.set_real_time_limit(limit);
    }
}

/// A thread that [`ManualClock::spawn`] started. Dropping this detaches the thread.
pub struct ManualThread<T> {
    executor: Arc<Executor>,
    outcome: Arc<Mutex<Outcome<T>>>,
}

struct Outcome<T> {
    result: Option<thread::Result<T>>,
    joiner: Option<Waker>,
}

fn lock<T>(outcome: &Mutex<T>) -> MutexGuard<'_, T> {
    outcome.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> ManualThread<T> {
    /// Waits in simulated time for the thread to finish, and returns its result.
    ///
    /// # Panics
    ///
    /// Resumes the thread's panic. Also panics if the test cannot finish, or if the nodes were
    /// dropped before the thread finished.
    #[expect(clippy::panic, reason = "a test fixture fails by panicking")]
    pub fn join(self) -> T {
        if !self.executor.is_shut_down() {
            let mut has_finished = |waker: &Waker| {
                let mut outcome = lock(&self.outcome);
                outcome.joiner = Some(waker.clone());
                outcome.result.is_some()
            };
            self.executor
                .block(Instant::MAX, "waits in `join`", &mut has_finished);
        }

        let result = lock(&self.outcome).result.take();
        match result {
            Some(Ok(value)) => value,
            Some(Err(payload)) if !payload.is::<Stopped>() => resume_unwind(payload),
            Some(Err(_)) | None => {
                let failure = self.executor.failure();
                let fallback = "the nodes were dropped before the thread finished";
                panic!("{}", failure.as_deref().unwrap_or(fallback))
            }
        }
    }
}

impl fmt::Debug for ManualClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManualClock")
            .field("now", &self.now())
            .finish()
    }
}

impl<T> fmt::Debug for ManualThread<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManualThread").finish_non_exhaustive()
    }
}

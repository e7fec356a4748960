//! Runs the drivers of blocking clients in virtual time, on the threads that wait for them.

mod turns;

pub(super) use self::turns::Stopped;
use self::turns::Turns;
use redlock_adapter::blocking::{Scheduler, Wait};
use redlock_adapter::task::{BoxFuture, Connections, Drive, Pump};
use redlock_adapter::{Clock, Hub, Shared};
use redlock_core::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};
use std::time::Duration;

pub(super) struct Executor {
    this: Weak<Self>,
    state: Mutex<State>,
    /// Signals that a task was woken, a driver has run or the clock has moved.
    changed: Condvar,
    /// Wakes the threads that wait for their turn.
    turn_passed: Condvar,
    /// The thread whose blocking calls move the clock.
    owner: ThreadId,
}

struct State {
    now: Instant,
    timers: BTreeMap<Timer, Waker>,
    /// The drivers that no thread is running.
    drivers: BTreeMap<u64, Drive>,
    /// The drivers and callers that were woken.
    woken: BTreeSet<u64>,
    next_id: u64,
    /// Drivers run one at a time, so that their order is repeatable.
    is_driver_running: bool,
    is_shut_down: bool,
    turns: Turns,
}

/// Ordered by due time, and then by creation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    at: Instant,
    id: u64,
}

/// How a blocked thread lets time pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    MovesClock,
    WaitsForClock,
}

impl State {
    const fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn woken_driver(&self) -> Option<u64> {
        self.woken
            .iter()
            .copied()
            .find(|id| self.drivers.contains_key(id))
    }

    fn next_timer(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|(timer, _)| timer.at)
    }

    /// Returns whether there is a timer to fire, or a finite time to pass, until `until`.
    fn has_time_before(&self, until: Instant) -> bool {
        let has_timer = self.next_timer().is_some_and(|at| at <= until);
        has_timer || (self.now < until && until != Instant::MAX)
    }
}

/// Wakes one driver or caller.
struct Task {
    executor: Weak<Executor>,
    id: u64,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if let Some(executor) = self.executor.upgrade() {
            executor.state().woken.insert(self.id);
            executor.changed.notify_all();
        }
    }
}

impl Executor {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        let state = Mutex::new(State {
            now: Instant::ZERO,
            timers: BTreeMap::new(),
            drivers: BTreeMap::new(),
            woken: BTreeSet::new(),
            next_id: 0,
            is_driver_running: false,
            is_shut_down: false,
            turns: Turns::new(seed),
        });

        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            state,
            changed: Condvar::new(),
            turn_passed: Condvar::new(),
            owner: thread::current().id(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn waker(&self, id: u64) -> Waker {
        let executor = Weak::clone(&self.this);
        Arc::new(Task { executor, id }).into()
    }

    pub(super) fn sleep(self: &Arc<Self>, span: Duration) -> BoxFuture<()> {
        let executor = Arc::clone(self);
        let mut state = self.state();
        let timer = Timer {
            at: state.now.saturating_add(span),
            id: state.new_id(),
        };

        Box::pin(poll_fn(move |cx| {
            let mut state = executor.state();
            if state.now >= timer.at {
                return Poll::Ready(());
            }

            state.timers.insert(timer, cx.waker().clone());
            Poll::Pending
        }))
    }

    /// Moves the clock to `until`.
    pub(super) fn advance(&self, until: Instant) {
        let caller = self.state().turns.caller();
        match caller {
            Some(caller) => self.wait_in_turn(caller, until, "waits in `advance`", &mut |_| false),
            None => self.run_until(until, Role::MovesClock, &mut |_| false),
        }
    }

    /// Blocks until `is_ready` returns `true` or the clock reaches `until`. `what` describes the
    /// wait in a failure.
    pub(super) fn block(
        &self,
        until: Instant,
        what: &'static str,
        is_ready: &mut dyn FnMut(&Waker) -> bool,
    ) {
        let caller = self.state().turns.caller();
        if let Some(caller) = caller {
            self.wait_in_turn(caller, until, what, is_ready);
        } else if thread::current().id() == self.owner {
            self.run_until(until, Role::MovesClock, is_ready);
        } else {
            self.run_until(until, Role::WaitsForClock, is_ready);
        }
    }

    pub(super) fn is_shut_down(&self) -> bool {
        self.state().is_shut_down
    }

    /// Closes all clients and stops the spawned threads.
    pub(super) fn shut_down(&self) {
        let mut state = self.state();
        state.is_shut_down = true;
        let drivers = std::mem::take(&mut state.drivers);

        // A driver's destructor wakes callers, which would deadlock on the locked state.
        drop(state);
        drop(drivers);
        self.turn_passed.notify_all();
    }

    /// Runs drivers until `is_ready` returns `true` or the clock reaches `until`, for a thread that
    /// takes no turns.
    ///
    /// Woken drivers run before `is_ready` does, so that a caller sees everything that is due.
    fn run_until(&self, until: Instant, role: Role, is_ready: &mut dyn FnMut(&Waker) -> bool) {
        let moves_clock = role == Role::MovesClock;
        let mut state = self.state();
        let id = state.new_id();
        state.woken.insert(id);

        loop {
            // Other threads do not wait for a running driver, because it may be waiting for their
            // callback.
            if state.is_driver_running && moves_clock {
                state = self.wait(state);
            } else if !state.is_driver_running
                && let Some(driver) = state.woken_driver()
            {
                state = self.run_driver(state, driver);
            } else if state.woken.remove(&id) {
                drop(state);
                if is_ready(&self.waker(id)) {
                    return;
                }
                state = self.state();
            } else if moves_clock && state.has_time_before(until) {
                state = self.move_clock(state, until);
            } else if state.now >= until {
                return;
            } else {
                state = self.wait(state);
            }
        }
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        self.changed
            .wait(state)
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn run_driver<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        id: u64,
    ) -> MutexGuard<'a, State> {
        let Some(mut driver) = state.drivers.remove(&id) else {
            return state;
        };

        state.woken.remove(&id);
        state.is_driver_running = true;
        drop(state);

        let polled = Pin::new(&mut driver).poll(&mut Context::from_waker(&self.waker(id)));

        let mut state = self.state();
        if polled.is_pending() && !state.is_shut_down {
            state.drivers.insert(id, driver);
        } else {
            // Its destructor wakes callers, which would deadlock on the locked state.
            drop(state);
            drop(driver);
            state = self.state();
        }

        state.is_driver_running = false;
        self.changed.notify_all();
        state
    }

    /// Moves the clock to the next timer and fires it, or to `until` if that is earlier.
    fn move_clock<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        until: Instant,
    ) -> MutexGuard<'a, State> {
        let mut target = until;
        let mut waker = None;
        if let Some(timer) = state.timers.first_entry()
            && timer.key().at <= until
        {
            target = timer.key().at;
            waker = Some(timer.remove());
        }
        state.now = state.now.max(target);

        // Waking a task locks the state.
        drop(state);
        self.changed.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
        self.state()
    }
}

impl Clock for Executor {
    fn now(&self) -> Instant {
        self.state().now
    }
}

impl Scheduler for Executor {
    fn start(self: Arc<Self>, hub: &Hub<Connections>, pump: Pump) -> io::Result<()> {
        let timers = Arc::clone(&self);
        let driver = Drive::new(hub, pump, Arc::new(move |span| timers.sleep(span)));

        let mut state = self.state();
        if state.is_shut_down {
            return Err(io::Error::other("the simulated nodes were dropped"));
        }

        let id = state.new_id();
        state.drivers.insert(id, driver);
        state.woken.insert(id);
        Ok(())
    }

    fn block_on(
        &self,
        _: &Shared<Connections>,
        wait: Wait,
        is_ready: &mut dyn FnMut(&Waker) -> bool,
    ) {
        let until = match wait {
            Wait::Operation => Instant::MAX,
            Wait::Until(until) => until,
        };
        self.block(until, "waits in a call to a client", is_ready);
    }
}

//! Runs the test's thread and the threads that it spawns one at a time.
//!
//! One thread has the turn. When it waits, it runs the drivers and moves the clock until some
//! thread can continue, and then passes the turn to that thread.

use super::{Executor, State};
use crate::random::Random;
use redlock_core::Instant;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::panic::{Location, resume_unwind};
use std::sync::{Condvar, MutexGuard, PoisonError};
use std::task::Waker;
use std::thread::{self, ThreadId};
use std::time::Duration;

/// The number of the thread that created the nodes.
const TEST_THREAD: u64 = 0;
const DEFAULT_TIME_LIMIT: Duration = Duration::from_hours(1);
const DEFAULT_REAL_TIME_LIMIT: Duration = Duration::from_secs(30);
/// More calls than this at one instant are taken for a loop that never waits.
const MAX_CALLS_PER_INSTANT: u32 = 100_000;

type Locked<'a> = MutexGuard<'a, State>;

/// The payload that unwinds a spawned thread when the test is over.
pub(in crate::manual) struct Stopped;

pub(super) struct Turns {
    random: Random,
    threads: BTreeMap<u64, Thread>,
    current: u64,
    /// Whether the current thread was given the turn to check its own wait.
    is_chosen: bool,
    /// Counts scheduling steps, so that waiting threads can tell whether the current one is stuck.
    steps: u64,
    /// The time of the latest blocking call.
    last_call_at: Instant,
    /// The number of blocking calls at that time.
    calls: u32,
    /// The time that the clock must not pass. Threads take turns only once it is set.
    time_limit: Option<Instant>,
    real_time_limit: Duration,
    failure: Option<String>,
}

struct Thread {
    /// `None` until a spawned thread has started.
    id: Option<ThreadId>,
    spawned_at: Option<&'static Location<'static>>,
    wait: Option<Waiting>,
}

#[derive(Clone, Copy)]
struct Waiting {
    waker: u64,
    until: Instant,
    has_timed_out: bool,
    what: &'static str,
}

impl Turns {
    pub(super) fn new(seed: u64) -> Self {
        let test_thread = Thread {
            id: Some(thread::current().id()),
            spawned_at: None,
            wait: None,
        };
        Self {
            // The clients' tokens use the stream of `seed` itself.
            random: Random::new(!seed),
            threads: [(TEST_THREAD, test_thread)].into(),
            current: TEST_THREAD,
            is_chosen: false,
            steps: 0,
            last_call_at: Instant::ZERO,
            calls: 0,
            time_limit: None,
            real_time_limit: DEFAULT_REAL_TIME_LIMIT,
            failure: None,
        }
    }

    /// Returns the number of the calling thread, if it takes turns.
    pub(super) fn caller(&self) -> Option<u64> {
        // Threads take turns only once there is a time limit.
        self.time_limit?;

        let id = Some(thread::current().id());
        self.threads
            .iter()
            .find(|(_, thread)| thread.id == id)
            .map(|(number, _)| *number)
    }

    fn set_wait(&mut self, number: u64, wait: Option<Waiting>) {
        if let Some(thread) = self.threads.get_mut(&number) {
            thread.wait = wait;
        }
    }

    /// Counts a blocking call, and returns the number of calls at this instant.
    fn count_call(&mut self, now: Instant) -> u32 {
        if self.last_call_at != now {
            self.last_call_at = now;
            self.calls = 0;
        }

        self.calls = self.calls.saturating_add(1);
        self.calls
    }

    fn waits(&self) -> impl Iterator<Item = (u64, Waiting)> {
        self.threads
            .iter()
            .filter_map(|(number, thread)| Some((*number, thread.wait?)))
    }

    fn describe(&self) -> String {
        self.threads.values().map(Thread::describe).collect()
    }
}

impl Thread {
    /// Returns the thread's line in a failure message.
    fn describe(&self) -> String {
        let activity = self.wait.map_or("has the turn", |wait| wait.what);
        match self.spawned_at {
            Some(at) => format!("\n  the thread spawned at {at} {activity}"),
            None => format!("\n  the test's thread {activity}"),
        }
    }
}

impl State {
    fn begin_wait(&mut self, number: u64, until: Instant, what: &'static str) {
        // The wait starts as woken, so that its condition is checked and registers the waker.
        let waker = self.new_id();
        self.woken.insert(waker);

        let wait = Waiting {
            waker,
            until,
            has_timed_out: false,
            what,
        };
        self.turns.set_wait(number, Some(wait));
    }

    /// Returns when the first wait of a thread that still takes turns times out.
    fn first_timeout(&self) -> Instant {
        let waits = self
            .turns
            .waits()
            .filter(|(number, _)| !self.is_over_for(*number));
        let timeouts = waits.map(|(_, wait)| wait.until);
        timeouts.min().unwrap_or(Instant::MAX)
    }

    fn mark_timed_out_waits(&mut self) {
        for thread in self.turns.threads.values_mut() {
            if let Some(wait) = &mut thread.wait {
                wait.has_timed_out = wait.until <= self.now;
            }
        }
    }

    /// Picks one of the threads that may be able to continue.
    fn choose_thread(&mut self) -> Option<u64> {
        let is_ready = |(number, wait): &(u64, Waiting)| {
            !self.is_over_for(*number) && (wait.has_timed_out || self.woken.contains(&wait.waker))
        };
        let ready: Vec<_> = self.turns.waits().filter(is_ready).collect();
        if ready.is_empty() {
            return None;
        }

        let index = self.turns.random.index(ready.len());
        ready.get(index).map(|(number, _)| *number)
    }

    /// Returns whether the thread must stop taking turns. The test's thread can still use its
    /// closed clients.
    fn is_over_for(&self, number: u64) -> bool {
        self.turns.failure.is_some() || (self.is_shut_down && number != TEST_THREAD)
    }
}

impl Executor {
    pub(in crate::manual) fn set_time_limit(&self, limit: Duration) {
        let mut state = self.state();
        state.turns.time_limit = Some(state.now.saturating_add(limit));
    }

    pub(in crate::manual) fn set_real_time_limit(&self, limit: Duration) {
        self.state().turns.real_time_limit = limit;
        self.turn_passed.notify_all();
    }

    /// Adds a thread that is ready to start, and returns its number.
    pub(in crate::manual) fn add_thread(&self, spawned_at: &'static Location<'static>) -> u64 {
        let mut state = self.state();
        let number = state.new_id();
        let limit = state.now.saturating_add(DEFAULT_TIME_LIMIT);
        state.turns.time_limit.get_or_insert(limit);

        if !state.is_shut_down {
            let thread = Thread {
                id: None,
                spawned_at: Some(spawned_at),
                wait: None,
            };
            state.turns.threads.insert(number, thread);
            state.begin_wait(number, Instant::MAX, "has not started");
        }

        number
    }

    /// Blocks a new thread until its first turn.
    pub(in crate::manual) fn start_thread(&self, number: u64) {
        let mut state = self.state();
        if let Some(started) = state.turns.threads.get_mut(&number) {
            started.id = Some(thread::current().id());
        }

        self.take_turns(state, number, &mut |_| true);
    }

    /// Removes a thread. The test's thread, which is waiting, then looks for the next one.
    pub(in crate::manual) fn remove_thread(&self, number: u64) {
        let turns = &mut self.state().turns;
        turns.threads.remove(&number);

        if turns.current == number {
            turns.current = TEST_THREAD;
            turns.is_chosen = false;
            self.turn_passed.notify_all();
        }
    }

    /// Lets the other threads run until `is_ready` returns `true` or the clock reaches `until`.
    pub(super) fn wait_in_turn(
        &self,
        number: u64,
        until: Instant,
        what: &'static str,
        is_ready: &mut dyn FnMut(&Waker) -> bool,
    ) {
        let mut state = self.state();
        let now = state.now;
        let calls = state.turns.count_call(now);
        if calls > MAX_CALLS_PER_INSTANT {
            let cause = format!(
                "its threads made {MAX_CALLS_PER_INSTANT} blocking calls without letting time \
                 pass; add `ManualClock::sleep` to the loop"
            );
            state = self.fail(state, &cause);
        }

        state.begin_wait(number, until, what);
        self.take_turns(state, number, is_ready);
    }

    /// Returns when the wait of the thread `me` has ended. Unwinds if the test ends first.
    fn take_turns<'a>(
        &'a self,
        mut state: Locked<'a>,
        me: u64,
        is_ready: &mut dyn FnMut(&Waker) -> bool,
    ) {
        while !state.is_over_for(me) {
            if state.turns.current != me {
                let lacks_turn = |state: &State| state.turns.current != me;
                state = self.wait_while(state, &self.turn_passed, me, lacks_turn);
            } else if state.turns.is_chosen {
                state.turns.is_chosen = false;
                let Some((_, wait)) = state.turns.waits().find(|(number, _)| *number == me) else {
                    return;
                };

                // `is_ready` may read the clock or wake a task, and both lock the state.
                state.woken.remove(&wait.waker);
                drop(state);
                let is_done = is_ready(&self.waker(wait.waker)) || wait.has_timed_out;

                state = self.state();
                if is_done {
                    state.turns.set_wait(me, None);
                    return;
                }
            } else {
                state = self.step(state, me);
            }
        }

        let failure = state.turns.failure.clone();
        drop(state);
        if thread::panicking() {
            // A second panic would abort the process. The clients are closed, so a destructor's
            // call can finish.
            is_ready(Waker::noop());
            return;
        }

        match failure {
            #[expect(clippy::panic, reason = "a test fixture fails by panicking")]
            Some(failure) if me == TEST_THREAD => panic!("{failure}"),
            Some(_) | None => resume_unwind(Box::new(Stopped)),
        }
    }

    /// Runs a driver, passes the turn or moves the clock, in this order of preference.
    fn step<'a>(&'a self, mut state: Locked<'a>, me: u64) -> Locked<'a> {
        state.turns.steps += 1;

        if state.is_driver_running {
            return self.wait_while(state, &self.changed, me, |state| state.is_driver_running);
        }

        if let Some(driver) = state.woken_driver() {
            return self.run_driver(state, driver);
        }

        if let Some(next) = state.choose_thread() {
            state.turns.current = next;
            state.turns.is_chosen = true;
            if next != me {
                self.turn_passed.notify_all();
            }
            return state;
        }

        self.pass_time(state)
    }

    /// Moves the clock to the next timer or timeout. Fails the test if none is within the limit.
    fn pass_time<'a>(&'a self, mut state: Locked<'a>) -> Locked<'a> {
        let until = state.first_timeout();
        let next = state.next_timer().map_or(until, |at| until.min(at));
        if next == Instant::MAX {
            return self.fail(state, "all threads are waiting, and nothing can wake them");
        }
        if state.turns.time_limit.is_some_and(|limit| next > limit) {
            let cause = "the clock has reached its limit; if the test needs longer, call \
                         `ManualClock::set_time_limit`";
            return self.fail(state, cause);
        }

        if state.has_time_before(until) {
            return self.move_clock(state, until);
        }

        // Waits time out only after the timers of the same instant have fired, so that a thread
        // sees everything that is due.
        state.mark_timed_out_waits();
        state
    }

    /// Waits while `is_blocked`, for at most the real time limit. Fails the test if nothing has
    /// happened meanwhile.
    fn wait_while<'a>(
        &'a self,
        state: Locked<'a>,
        signal: &Condvar,
        me: u64,
        is_blocked: impl Fn(&State) -> bool,
    ) -> Locked<'a> {
        let steps = state.turns.steps;
        let limit = state.turns.real_time_limit;

        // A changed limit ends this wait, and the caller starts another with the new limit.
        let keeps_waiting = |state: &mut State| {
            is_blocked(state) && !state.is_over_for(me) && state.turns.real_time_limit == limit
        };
        let (state, result) = signal
            .wait_timeout_while(state, limit, keeps_waiting)
            .unwrap_or_else(PoisonError::into_inner);
        if !result.timed_out() || state.turns.steps != steps {
            return state;
        }

        let is_test_thread_stuck = state.turns.current == TEST_THREAD && me != TEST_THREAD;
        let cause = format!(
            "a thread has kept its turn for {limit:?} of real time; it must not wait for another \
             thread through a mutex, a channel or `std::thread`. If it is only slow, call \
             `ManualClock::set_real_time_limit`"
        );
        let state = self.fail(state, &cause);

        if is_test_thread_stuck && let Some(failure) = &state.turns.failure {
            // That thread may never report it, and the test harness shows captured output only at
            // the end.
            drop(writeln!(io::stderr(), "{failure}"));
        }
        state
    }

    /// Ends the test. Each thread unwinds from its current or next wait.
    fn fail<'a>(&'a self, mut state: Locked<'a>, cause: &str) -> Locked<'a> {
        let time = state.now.saturating_duration_since(Instant::ZERO);
        let threads = state.turns.describe();
        state.turns.failure.get_or_insert_with(|| {
            format!("the test cannot finish: {cause}\nafter {time:?} of simulated time:{threads}")
        });

        drop(state);
        self.shut_down();
        self.state()
    }

    /// Returns why the test cannot finish, if that is the case.
    pub(in crate::manual) fn failure(&self) -> Option<String> {
        self.state().turns.failure.clone()
    }
}

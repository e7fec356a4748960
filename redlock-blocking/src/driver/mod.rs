//! The event loop of the blocking client.
//!
//! One thread at a time, the *reader*, polls the sockets and runs the engine's timers. Normally this is the
//! client's background thread, the *keeper*.
//!
//! After an operation completes, the keeper pauses for 1 ms. A caller that starts an operation during that
//! time becomes the reader and saves a thread switch. Other callers sleep until the reader wakes them. A
//! caller that stops reading while others are waiting wakes the keeper.

pub(crate) mod resolve;
pub(crate) mod secure;
mod sockets;
mod stream;

use crate::wait::Unpark;
use alloc::sync::Arc;
use core::fmt;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use core::time::Duration;
use mio::{Events, Poll, Token, Waker};
use redlock_adapter::{Shared, Turn};
use redlock_core::{Config, Instant};
use std::io::{self, ErrorKind};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};
use std::thread::{self, Thread};

pub(crate) use resolve::LookUp;
pub(crate) use secure::Tls;
use sockets::Readiness;
pub(crate) use sockets::Sockets;

/// The waker's token. All other tokens are node indices.
const DOORBELL: Token = Token(usize::MAX);
/// Maximum readiness events per poll.
const EVENTS: usize = 256;
/// Size of the read buffer, normally enough for all outstanding replies.
const BUFFER: usize = 64 * 1024;
/// The keeper's pause. It is short enough not to delay renewals, and longer than the gap between back-to-back
/// operations.
const ASIDE: Duration = Duration::from_millis(1);

/// The poller, and the state that decides which thread uses it.
pub(crate) struct Reactor {
    reading: Mutex<Reading>,
    /// Interrupts the reader's poll.
    doorbell: Waker,
    /// The reader's wake-up time in nanoseconds, written under the hub's mutex.
    until: AtomicU64,
    /// Number of pending operations after the last turn.
    unanswered: AtomicUsize,
    /// Number of callers waiting now. `visits` is the running total.
    visitors: AtomicUsize,
    visits: AtomicUsize,
    keeper: OnceLock<Thread>,
    /// Asks the keeper to resume reading.
    is_called: AtomicBool,
}

impl fmt::Debug for Reactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reactor").finish_non_exhaustive()
    }
}

/// State used only by the reader.
struct Reading {
    poll: Poll,
    events: Events,
    buffer: Vec<u8>,
}

/// How a reader's turn ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ended {
    /// The client is still running.
    No,
    /// The client is closed.
    Closed,
    /// Polling failed, or this is a forked child.
    Broken,
}

/// Creates a reactor and its socket set.
pub(crate) fn new(config: &Config, tls: Option<Tls>, look_up: LookUp) -> io::Result<(Arc<Reactor>, Sockets)> {
    let poll = Poll::new()?;
    let registry = poll.registry().try_clone()?;
    let doorbell = Waker::new(&registry, DOORBELL)?;
    let reading = Reading { poll, events: Events::with_capacity(EVENTS), buffer: vec![0; BUFFER] };
    let reactor = Arc::new(Reactor {
        reading: Mutex::new(reading),
        doorbell,
        until: AtomicU64::new(0),
        unanswered: AtomicUsize::new(0),
        visitors: AtomicUsize::new(0),
        visits: AtomicUsize::new(0),
        keeper: OnceLock::new(),
        is_called: AtomicBool::new(false),
    });
    let sockets = Sockets::new(config, tls, look_up, registry, Arc::clone(&reactor));
    Ok((reactor, sockets))
}

/// # The keeper
impl Reactor {
    /// Starts the keeper.
    pub(crate) fn start(self: Arc<Self>, shared: Shared<Sockets>) -> io::Result<()> {
        thread::Builder::new().name("redlock".into()).spawn(move || {
            let _first = self.keeper.set(thread::current());
            let winding_down = WindDown(&shared);
            self.keep(&shared);
            drop(winding_down);
        })?;
        Ok(())
    }

    fn keep(&self, shared: &Shared<Sockets>) {
        let mut seen = self.visits.load(Ordering::SeqCst);
        loop {
            let mut reading = self.reading.lock().unwrap_or_else(PoisonError::into_inner);
            loop {
                if self.turn(&mut reading, shared, || {}) != Ended::No {
                    return;
                }
                if self.is_idle() && self.visits.load(Ordering::SeqCst) != seen {
                    break;
                }
            }
            drop(reading);
            // A caller that found `reading` locked is now asleep, so pause only if idle or another thread
            // reads.
            while self.is_idle() || self.try_reading().is_none() {
                let visits = self.visits.load(Ordering::SeqCst);
                if visits == seen || self.is_called.swap(false, Ordering::SeqCst) {
                    break;
                }
                seen = visits;
                thread::park_timeout(ASIDE);
            }
        }
    }

    /// Returns whether no operation is pending.
    fn is_idle(&self) -> bool {
        self.unanswered.load(Ordering::SeqCst) == 0
    }
}

/// # Waiting callers
impl Reactor {
    /// Interrupts the reader's poll.
    pub(crate) fn ring(&self) {
        // This fails only if the system is out of memory. The reader then wakes within a second anyway.
        let _woken = self.doorbell.wake();
    }

    fn try_reading(&self) -> Option<MutexGuard<'_, Reading>> {
        match self.reading.try_lock() {
            Ok(reading) => Some(reading),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Registers the current thread as a waiting caller.
    pub(crate) fn visit(&self) -> Visit<'_> {
        self.visitors.fetch_add(1, Ordering::SeqCst);
        self.visits.fetch_add(1, Ordering::SeqCst);
        Visit { reactor: self }
    }
}

/// The registration of a waiting caller.
pub(crate) struct Visit<'a> {
    reactor: &'a Reactor,
}

impl Visit<'_> {
    /// Runs one turn as the reader. Returns `false` if another thread is reading or polling failed.
    pub(crate) fn read(&self, shared: &Shared<Sockets>, unpark: &Unpark) -> bool {
        let Some(mut reading) = self.reactor.try_reading() else { return false };
        // Skip the poll if the result has already arrived.
        let ended = if unpark.start_reading() {
            self.reactor.turn(&mut reading, shared, || unpark.stop_reading())
        } else {
            Ended::No
        };
        unpark.stop_reading();
        ended != Ended::Broken
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        let reactor = self.reactor;
        let others = reactor.visitors.fetch_sub(1, Ordering::SeqCst) > 1;
        if others && reactor.try_reading().is_some() {
            reactor.is_called.store(true, Ordering::SeqCst);
            if let Some(keeper) = reactor.keeper.get() {
                keeper.unpark();
            }
        }
    }
}

/// # A reader's turn
impl Reactor {
    /// Polls once, calls `woken_up`, and then runs the engine.
    fn turn(&self, reading: &mut Reading, shared: &Shared<Sockets>, woken_up: impl FnOnce()) -> Ended {
        let until = Instant::from_nanos(self.until.load(Ordering::SeqCst));
        let span = (until != Instant::MAX).then(|| until.saturating_duration_since(shared.now()));
        let Reading { poll, events, buffer } = reading;
        let polled = poll.poll(events, span);
        woken_up();
        match polled {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ended::No,
            Err(_) => return Ended::Broken,
        }
        let is_closed = shared.turn(|turn| {
            take_turn(turn, events, buffer);
            turn.driver.is_closed()
        });
        match is_closed {
            Some(false) => Ended::No,
            Some(true) => Ended::Closed,
            None => Ended::Broken,
        }
    }
}

/// Fires due timers and passes I/O results to the engine.
fn take_turn(turn: &mut Turn<'_, Sockets>, events: &Events, buffer: &mut [u8]) {
    turn.driver.wake_up();
    // Fire timers first, so that a flood of input cannot delay them.
    turn.client.handle_timeout(turn.start);
    for event in events {
        if event.token() != DOORBELL {
            sockets::on_ready(turn, event.token().0, Readiness::of(event), buffer);
        }
    }
    sockets::on_wake(turn, buffer);
}

/// Closes the client if the keeper exits unexpectedly, so that no caller waits forever.
struct WindDown<'a>(&'a Shared<Sockets>);

impl Drop for WindDown<'_> {
    fn drop(&mut self) {
        while let Some(false) = self.0.turn(|turn| {
            turn.driver.wake_up();
            let now = turn.now();
            turn.client.close(now);
            turn.driver.is_closed()
        }) {
            thread::sleep(Duration::from_millis(10));
        }
    }
}

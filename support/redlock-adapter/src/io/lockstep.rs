//! Runs the callbacks of a simulated client before simulated time moves on.
//!
//! Callbacks keep their own thread, so that they can block. The driver waits for each one without
//! yielding to its runtime, which holds a paused clock and all other tasks. It keeps taking turns,
//! so a callback can call the client.

use super::signal::Wakeup;
use crate::{Callback, CallbackRunner, CallbackThread};
use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The real time between two turns while a callback runs.
const TURN_INTERVAL: Duration = Duration::from_millis(1);
/// A callback that outlasts this many turns is waiting for simulated time or for another task, and
/// is left running.
const MAX_TURNS: usize = 1_000;

/// The driver's side. After it is dropped, callbacks run as usual.
pub(crate) struct Lockstep {
    gate: Gate,
    /// Disconnects when the callback that was left running returns. Later callbacks are queued
    /// behind it.
    blocked: Option<Receiver<()>>,
}

/// The hub's side, which holds callbacks until the driver runs them.
#[derive(Clone)]
pub(crate) struct Gate(Arc<Inner>);

struct Inner {
    /// `None` once the driver's side is dropped.
    held: Mutex<Option<VecDeque<Callback>>>,
    thread: CallbackThread,
    wakeup: Arc<Wakeup>,
}

impl Lockstep {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> (Self, Gate) {
        let held = Mutex::new(Some(VecDeque::new()));
        let gate = Gate(Arc::new(Inner {
            held,
            thread: CallbackThread::default(),
            wakeup,
        }));

        let lockstep = Self {
            gate: gate.clone(),
            blocked: None,
        };
        (lockstep, gate)
    }

    /// Runs the held callbacks, and calls `turn` while one is running.
    pub(crate) fn run_callbacks(&mut self, mut turn: impl FnMut()) {
        while let Some(callback) = self.gate.pop() {
            let (running, returned) = mpsc::channel::<()>();
            self.gate.0.thread.run(Callback::new(move || {
                callback.run();
                drop(running);
            }));

            // A callback that is queued behind a blocked one cannot start, so do not wait for it.
            let is_blocked = match self.blocked.take() {
                Some(previous) => previous.try_recv() == Err(TryRecvError::Empty),
                None => false,
            };
            if is_blocked || !wait_for_callback(&returned, &mut turn) {
                self.blocked = Some(returned);
            }
        }
    }
}

/// Calls `turn` until `returned` disconnects. Returns `false` if [`MAX_TURNS`] were not enough.
fn wait_for_callback(returned: &Receiver<()>, mut turn: impl FnMut()) -> bool {
    for _ in 0..MAX_TURNS {
        if returned.recv_timeout(TURN_INTERVAL) != Err(RecvTimeoutError::Timeout) {
            return true;
        }
        turn();
    }
    false
}

impl Drop for Lockstep {
    fn drop(&mut self) {
        let held = self.gate.held().take();
        for callback in held.unwrap_or_default() {
            self.gate.0.thread.run(callback);
        }
    }
}

impl Gate {
    fn held(&self) -> MutexGuard<'_, Option<VecDeque<Callback>>> {
        self.0.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pop(&self) -> Option<Callback> {
        self.held().as_mut()?.pop_front()
    }
}

impl CallbackRunner for Gate {
    fn run(&self, callback: Callback) {
        let mut held = self.held();
        let Some(queue) = &mut *held else {
            drop(held);
            self.0.thread.run(callback);
            return;
        };
        queue.push_back(callback);
        drop(held);

        if let Some(waker) = self.0.wakeup.driver() {
            waker.wake();
        }
    }
}

//! Chooses the waiting caller that takes the driver's next turn.
//!
//! That only saves a thread switch. The driver's thread is woken too, and takes the turn if the
//! caller does not.

use super::after::After;
use crate::system::callback::contain;
use crate::system::sync::{Mutex, lock};
use redlock_core::OperationId;
use std::collections::BTreeMap;
use std::task::{Poll, Waker};

/// The callers that wait for a result, on a runtime where they take the driver's turns. Their mutex
/// may be locked while the hub's mutex is held, but not the other way round.
pub(crate) struct Callers {
    take_turn: Box<dyn Fn() + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: BTreeMap<OperationId, Waker>,
    is_turn_due: bool,
    /// The caller that was woken for a turn, or is taking it. A second one would find the driver
    /// busy.
    chosen: Option<OperationId>,
}

impl Callers {
    /// Creates the list. `take_turn` polls the driver.
    pub(crate) fn new(take_turn: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            take_turn: Box::new(take_turn),
            state: Mutex::default(),
        }
    }

    /// Asks a waiting caller to take a turn, or otherwise the next one that waits.
    pub(crate) fn request_turn(&self) {
        let mut state = lock(&self.state);
        state.is_turn_due = true;
        let chosen = state.choose();

        drop(state);
        wake(chosen);
    }

    /// Calls `poll_result`, after the driver's turn if this caller was chosen for it.
    pub(crate) fn poll<T>(
        &self,
        operation: OperationId,
        waker: &Waker,
        poll_result: impl FnOnce() -> Poll<T>,
    ) -> Poll<T> {
        let is_chosen = lock(&self.state).start_turn(operation);
        if is_chosen {
            (self.take_turn)();
        }
        let polled = poll_result();

        // Cloning, dropping and waking a waker run user code, so they happen outside the mutex.
        let waker = polled.is_pending().then(|| waker.clone());
        let mut state = lock(&self.state);
        let former_waker = state.leave(operation);
        state.waiting.extend(waker.map(|waker| (operation, waker)));

        // This can be the same caller. It then yields first, so that others can add to the batch.
        let chosen = state.choose();
        drop(state);

        drop(former_waker);
        wake(chosen);
        polled
    }

    /// Forgets a caller whose future was dropped, and passes its turn on.
    pub(crate) fn remove(&self, operation: OperationId, after: &mut After) {
        let mut state = lock(&self.state);
        if let Some(waker) = state.leave(operation) {
            after.discard_waker(waker);
        }
        after.wake(state.choose());
    }
}

/// This often runs in the runtime's reactor, which a panicking waker must not stop.
fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        contain(|| waker.wake());
    }
}

impl State {
    /// Gives a due turn to the latest caller, which is the least likely to have stalled.
    fn choose(&mut self) -> Option<Waker> {
        if !self.is_turn_due || self.chosen.is_some() {
            return None;
        }

        let (operation, waker) = self.waiting.pop_last()?;
        self.chosen = Some(operation);
        Some(waker)
    }

    /// Returns whether this caller was chosen. A request during its turn needs another one.
    fn start_turn(&mut self, operation: OperationId) -> bool {
        let is_chosen = self.chosen == Some(operation);
        if is_chosen {
            self.is_turn_due = false;
        }
        is_chosen
    }

    /// Removes a caller, and returns its waker.
    fn leave(&mut self, operation: OperationId) -> Option<Waker> {
        if self.chosen == Some(operation) {
            self.chosen = None;
        }
        self.waiting.remove(&operation)
    }
}

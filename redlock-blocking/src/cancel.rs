//! Cancels acquires from another thread.

use crate::acquiring::Operation;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Cancels acquires from any thread, for example on shutdown. Clones share the same state.
///
/// Pass it to [`Acquire::cancel_on`](crate::Acquire::cancel_on) or
/// [`Election::cancel_on`](crate::Election::cancel_on). One token can serve any number of acquires
/// and clients.
#[derive(Clone, Default)]
pub struct CancelToken(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_cancelled: bool,
    operations: Vec<Weak<Operation>>,
}

impl CancelToken {
    /// Creates a token that is not cancelled.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Cancels all pending and future acquires that use this token. Existing guards are not
    /// affected.
    ///
    /// This does not wait for the nodes. It locks a mutex, so call it from a thread and not from a
    /// raw signal handler.
    pub fn cancel(&self) {
        let cancelled = State {
            is_cancelled: true,
            operations: Vec::new(),
        };
        let previous = std::mem::replace(&mut *self.state(), cancelled);

        // Start with the newest, so that cancelling one waiter does not start the attempt of the
        // next.
        for operation in previous.operations.iter().rev().filter_map(Weak::upgrade) {
            operation.cancel();
        }
    }

    /// Returns whether [`cancel`](Self::cancel) was called.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.state().is_cancelled
    }

    /// Registers an operation, or cancels it if the token is already cancelled.
    pub(crate) fn register(&self, operation: &Arc<Operation>) {
        let mut state = self.state();
        if state.is_cancelled {
            drop(state);
            operation.cancel();
            return;
        }

        // Forget the acquires that have ended. Otherwise a long-lived token would grow forever.
        state
            .operations
            .retain(|operation| operation.strong_count() > 0);
        state.operations.push(Arc::downgrade(operation));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for CancelToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CancelToken")
            .field("is_cancelled", &self.is_cancelled())
            .finish()
    }
}

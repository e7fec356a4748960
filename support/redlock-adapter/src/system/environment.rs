//! Services that the sans-IO engine lacks: a clock, entropy, a callback runner and fork detection.

use super::callback::Callback;
use redlock_core::Instant;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// A monotonic clock.
///
/// It should include the time that the machine is suspended, because keys keep expiring on the
/// servers. Otherwise a lock that expired during a suspend is still considered held after the
/// resume.
pub trait Clock: Send + Sync {
    /// Returns the time since the clock's origin. The value must never decrease, even across
    /// threads.
    fn now(&self) -> Instant;
}

impl<C: Clock + ?Sized> Clock for Arc<C> {
    fn now(&self) -> Instant {
        (**self).now()
    }
}

impl<C: Clock + ?Sized> Clock for Box<C> {
    fn now(&self) -> Instant {
        (**self).now()
    }
}

/// A source of unique, unpredictable lock tokens.
pub trait Entropy: Send + Sync {
    /// Returns 16 random bytes.
    ///
    /// # Errors
    ///
    /// Returns a description of the failure. The acquire then fails without sending anything; there
    /// is no fallback source.
    fn draw(&self) -> Result<[u8; 16], String>;

    /// Returns the Unix time that follows the token in a lock's value. It is used only for display.
    fn unix_seconds(&self) -> u64 {
        super::unix_seconds()
    }
}

/// Detects whether the process has forked since the client was created.
pub trait Process: Send + Sync + RefUnwindSafe {
    /// Returns whether the caller runs in a forked child.
    ///
    /// This is called several times per operation and must be cheap. The client also compares the
    /// process ID before it writes a caller's commands.
    fn is_forked(&self) -> bool;
}

/// Runs user callbacks outside the client's mutex and driver, so that they may block or call the
/// client.
pub trait CallbackRunner: Send + Sync {
    /// Schedules `callback` after those already submitted. May be called on any thread and must not
    /// block.
    fn run(&self, callback: Callback);
}

/// The services that an adapter provides in addition to its [`Driver`](crate::Driver).
pub struct Environment {
    /// The clock for all deadlines and timeouts.
    pub clock: Box<dyn Clock>,
    /// The source of lock tokens.
    pub entropy: Box<dyn Entropy>,
    /// Runs user callbacks.
    pub callbacks: Box<dyn CallbackRunner>,
    /// Detects forks.
    pub process: Box<dyn Process>,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").finish_non_exhaustive()
    }
}

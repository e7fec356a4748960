//! The parts of the blocking adapter that `redlock-sim` needs or that loom checks.

mod handover;
mod park;
mod wake;

use crate::task::{Connections, Pump, Transport};
use crate::{BuildError, Hub, Shared};
use redlock_core::Instant;
use std::sync::Arc;
use std::task::Waker;

pub use handover::{Handover, Reader};
pub use park::{park_until, with_parker};
pub use wake::Parker;

/// Implemented by `redlock_blocking::Redlock`, so that `redlock-sim` can run it on a manual clock.
pub trait ManualClient: Sized {
    /// The client's builder.
    type Builder;

    /// Returns a builder whose client uses `transport` and `scheduler` instead of sockets and a
    /// thread.
    fn builder_on(
        urls: &[String],
        transport: Arc<dyn Transport>,
        scheduler: Arc<dyn Scheduler>,
    ) -> Self::Builder;

    /// Creates the client without waiting for its nodes.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid.
    fn build(builder: Self::Builder) -> Result<Self, BuildError>;
}

/// Runs the driver of a blocking client, and blocks its callers.
pub trait Scheduler: Send + Sync {
    /// Starts the driver.
    ///
    /// # Errors
    ///
    /// Fails if a system resource is unavailable.
    fn start(self: Arc<Self>, hub: &Hub<Connections>, pump: Pump) -> std::io::Result<()>;

    /// Blocks until `is_ready` returns `true`, or until the deadline of `wait`. `is_ready` keeps
    /// the waker.
    fn block_on(
        &self,
        shared: &Shared<Connections>,
        wait: Wait,
        is_ready: &mut dyn FnMut(&Waker) -> bool,
    );

    /// Returns whether dropping the last handle waits for the replies to the last releases, because
    /// the process may be about to exit.
    fn lingers(&self) -> bool {
        false
    }
}

/// What a caller waits for.
#[derive(Clone, Copy, Debug)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a scheduler must handle every variant"
)]
pub enum Wait {
    /// The result of an operation, without a deadline.
    Operation,
    /// Anything else, at most until this time.
    Until(Instant),
}

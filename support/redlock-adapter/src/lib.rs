//! Shared implementation of the redlock adapters. Applications should depend on `redlock-tokio`,
//! `redlock-async-std` or `redlock-blocking` instead.
//!
//! An adapter provides a [`Driver`] for non-blocking I/O and an [`Environment`]. It also runs a thread or
//! task that waits for sockets and timers and calls [`Shared::turn`]. This crate provides the rest:
//!
//! - [`Hub`]: the reference-counted client.
//! - [`Acquiring`], [`Extending`], [`Releasing`], [`Connecting`], [`Closing`] and [`Lost`]: futures that need
//!   no runtime. The blocking adapter polls them with a waker that unparks its thread.
//! - [`Handle`]: a held lock, wrapped by each adapter's guard.
//! - [`Ownership`]: the locks of one re-entrant owner.
//! - [`Election`] and [`Campaigning`]: leader election.
//! - [`Subscription`]: a bounded event buffer.
//! - [`dial`] and [`CallbackThread`]: hostname resolution and callback execution.
//! - [`task`]: the connections of every adapter, and the async client, generic over its runtime.
//!
//! # Locking
//!
//! One mutex protects the engine, the driver and the pending operations. It is held for one engine call and
//! the resulting socket writes, so a caller can send its own commands. User wakers and callbacks are run and
//! dropped only after the mutex is released.
//!
//! # Forks
//!
//! In a forked child, the mutex may be locked by a thread that no longer exists, and the sockets belong to
//! the parent. Every call therefore checks for a fork first. In a child the client reports itself closed,
//! holds no locks and performs no I/O, even on drop. Comparing process IDs is not enough, because a child in
//! a new PID namespace can have its parent's ID.
//!
//! A fork that bypasses `pthread_atfork` is found by the process ID. Reading it is a system call, so acquires and
//! releases in quick succession share one check on entry. Every call repeats the check before it writes.
#![forbid(unsafe_code)]

extern crate alloc;
// Lets code in `task` use the same crate path as the other adapters.
extern crate self as redlock_adapter;

mod after;
mod any;
#[doc(hidden)]
pub mod blocking;
mod blocking_client;
mod by_token;
mod callbacks;
#[doc(hidden)]
pub mod campaigns;
mod cell;
pub mod dial;
mod election;
mod entropy;
mod environment;
mod feed;
mod handle;
mod hub;
#[cfg(all(test, loom))]
mod loom_tests;
mod loss;
mod methods;
pub mod names;
#[doc(hidden)]
pub mod node_list;
#[doc = include_str!("../OBSERVABILITY.md")]
pub mod observability {}
mod observe;
mod origin;
mod outcome;
mod ownership;
mod pending;
pub mod sockets;
mod state;
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
mod static_resolver;
mod sync;
mod system;
pub mod task;
// Loom's primitives work only inside a model.
#[cfg(test)]
#[cfg(not(loom))]
mod tests;
mod unsent;

pub use after::Callback;
pub use any::AcquiringAny;
pub use blocking_client::BlockingClient;
pub use callbacks::CallbackThread;
pub use cell::Expiring;
#[doc(hidden)]
pub use cell::LockCell;
pub use election::{Campaigning, Election};
#[doc(hidden)]
pub use entropy::default_entropy;
pub use environment::{CallbackRunner, Clock, Entropy, Environment, Process};
pub use feed::{DEFAULT_FEED, Subscription};
pub use handle::{Handle, Lost};
pub use hub::{Driver, Hub, LONGEST_SLEEP, Shared, Turn, request};
pub use loss::{FallibleHold, LockLost};
pub use outcome::{
    BuildError, HoldError, LONGEST_HOLD, ReleaseError, Released, Vote, request_to_hold, settle,
};
pub use ownership::Ownership;
pub use pending::{Acquiring, Asking, Closing, Connecting, Extending, Releasing};
pub use system::{SystemClock, SystemEntropy, SystemProcess, name_of, own_name};
pub use unsent::Unsent;

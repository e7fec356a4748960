//! What all adapters share: operations as futures, the state of a guard, events for many.
//!
//! An adapter brings a [`Driver`] (connections, without blocking), an [`Environment`] (a clock, entropy, a place for
//! callbacks), and a thread or task that waits for sockets and timers and gives each its [turn](Shared::turn). It gets:
//!
//! - [`Hub`]: the client, as its users have it; clones count, the last one closes.
//! - [`Acquiring`], [`Extending`], [`Releasing`], [`Connecting`], [`Closing`], [`Lost`]: futures that know
//!   [`core::task::Waker`] and nothing else. A runtime awaits them; a thread polls them with a waker that unparks it.
//! - [`Handle`]: what a guard is made of. It answers from the local clock, without the engine.
//! - [`Election`]: a candidate, whose [`Campaigning`] ends with the handle of a term.
//! - [`Subscription`]: the events, bounded.
//! - [`dial`] and [`CallbackThread`]: from a name to a connection, and where callbacks run.
//! - [`task`]: all of an asynchronous adapter that is not its runtime.
//!
//! # The mutex
//!
//! Engine, driver and tables live under one mutex, held for the length of one call into the engine and what that wants
//! done; sockets are written to under it, so that whoever starts an operation can send its bytes himself. Nothing of a user
//! runs meanwhile: wakers are woken, callbacks handed over and both dropped after it is free.
//!
//! # Forks
//!
//! In a forked child the mutex may be held by a thread that does not exist there, and the sockets are the parent's. So every
//! call asks first whether this is one: there all is closed, nothing is held, and nothing is touched, by drops neither. The
//! process id alone does not tell: in a pid namespace of its own a child may have its parent's.
#![forbid(unsafe_code)]

extern crate alloc;
// Methods that adapters have by macro name these crates; one of the adapters is in here (`task`).
extern crate self as redlock_adapter;

mod after;
mod any;
mod callbacks;
#[doc(hidden)]
pub mod campaigns;
mod cell;
pub mod dial;
mod election;
mod environment;
mod feed;
mod handle;
mod hub;
#[cfg(all(test, loom))]
mod loom_tests;
mod methods;
pub mod names;
#[doc = include_str!("../OBSERVABILITY.md")]
pub mod observability {}
mod observe;
mod outcome;
mod pending;
pub mod sockets;
mod state;
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
mod static_resolver;
mod sync;
mod system;
pub mod task;
// Built from loom's primitives, nothing runs outside of a model.
#[cfg(test)]
#[cfg(not(loom))]
mod tests;
mod unsent;

pub use after::Callback;
pub use any::AcquiringAny;
pub use callbacks::CallbackThread;
pub use cell::Expiring;
#[doc(hidden)]
pub use cell::LockCell;
pub use election::{Campaigning, Election};
pub use environment::{CallbackRunner, Clock, Entropy, Environment, Process};
pub use feed::{DEFAULT_FEED, Subscription};
pub use handle::{Handle, Lost};
pub use hub::{Driver, Hub, LONGEST_SLEEP, Shared, Turn, request};
pub use outcome::{
    BuildError, HoldError, LONGEST_HOLD, ReleaseError, Released, Vote, request_to_hold, settle,
};
pub use pending::{Acquiring, Asking, Closing, Connecting, Extending, Releasing};
pub use system::{SystemClock, SystemEntropy, SystemProcess, name_of, own_name};
pub use unsent::Unsent;

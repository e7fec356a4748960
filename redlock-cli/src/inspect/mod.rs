//! Looking at nodes from outside: is this set of servers fit for locks, who holds a key on each, and a key removed by force.
//!
//! A [`Conversation`] with a node goes over a [`Wire`], which is a socket (`look/sockets.rs`) or a test's. What is asked in it is
//! an interview, a function: [`check`], [`read`], [`list`], [`change`], [`remove`]. Pure functions make something of what all
//! nodes have said: [`assess`] whether locks are safe there, with a [`Verdict`] in words for everything that was looked at;
//! [`Holding::of`] who holds a resource, [`in_order`] who waits for it, [`locks`] which locks there are, [`compare`] whether the
//! clients of two lists of nodes exclude each other.
//!
//! RESP is read by the engine's own wire layer, the login is the engine's own handshake, and what is tried are exactly the commands
//! that the engine sends.

mod away;
mod change;
mod check;
mod clock;
mod conversation;
mod facts;
mod fleet;
mod holding;
#[cfg(test)]
mod hostile_tests;
mod judge;
mod key;
mod like;
mod line;
mod listing;
mod nodes;
mod report;
mod rights;
mod sockets;
#[cfg(test)]
mod tests;
mod verdict;

use core::time::Duration;

pub(crate) use self::change::{Change, HandedOn, change};
pub(crate) use self::check::{check, look};
pub(crate) use self::conversation::{Answer, Conversation, End, Wire, converse};
pub(crate) use self::fleet::{Assessment, Expectations, assess};
pub(crate) use self::holding::Holding;
pub(crate) use self::key::{Found, HeldKey, KeyState, Remaining, read, remove};
pub(crate) use self::like::compare;
pub(crate) use self::line::{Waiter, in_order};
pub(crate) use self::listing::{Lock, list, locks};
pub(crate) use self::nodes::Nodes;
pub(crate) use self::report::NodeReport;
pub(crate) use self::verdict::{Severity, Topic, Verdict};

/// Within so long whoever holds a lock is connected again to a node that has restarted, and has set it there, from another continent, too.
pub(crate) const SETTLED: Duration = Duration::from_secs(5);

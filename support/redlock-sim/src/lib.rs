//! The test kit: simulated nodes, network and clocks, for tests of code that locks, and for our own.
//!
//! [`simulated`] is what most tests need: a client and its nodes, in one line. Below it are layers, each of use by itself:
//!
//! - [`Server`]: a node as a state machine, bytes in and bytes out, in the dialects of four servers, with faults.
//! - [`Network`]: carries bytes between clients of any kind and servers, in virtual time, with every fault of TCP.
//! - [`World`]: engines, servers and a network, stepped to the next thing that is due. Everything follows from one seed.
//! - [`TcpNode`]: a server behind a real socket, in real time.
//! - [`MemoryNodes`]: servers that an asynchronous adapter connects to without sockets, in whichever time it has.
#![forbid(unsafe_code)]
#![expect(clippy::exhaustive_enums, reason = "a harness has to deal with all that can happen in it")]

extern crate alloc;

mod line;
mod memory;
mod network;
mod random;
mod server;
mod tcp;
mod world;

pub use memory::{MemoryNodes, simulated};
pub use network::{Arrival, Connects, Delivery, Direction, Flow, Link, Network};
pub use server::{Condition, Dialect, LogEntry, Memory, Notifications, Server, SessionId};
pub use tcp::TcpNode;
pub use world::{Belief, World};

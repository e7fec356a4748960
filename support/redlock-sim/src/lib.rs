//! Simulated Redis and Valkey servers, networks and clocks for testing code that uses locks.
//!
//! Most tests need only [`simulated`] (async) or [`simulated_manual`] (blocking), which create a
//! client and its nodes in simulated time. [`Topology`] does the same for a Sentinel group or a
//! cluster, and [`ManualClock`] adds repeatable threads. [`simulated_blocking`] uses real time and
//! loopback ports. The parts are also available separately:
//!
//! - [`Server`]: a sans-IO server that imitates four server versions and supports fault injection.
//! - [`Network`]: carries bytes between clients and servers in virtual time, with delays and
//!   connection faults.
//! - [`World`]: a deterministic, seeded simulation of engines, servers and a network.
//! - [`TcpNode`]: a simulated server on a real TCP port, in real time.
//! - [`MemoryNodes`]: servers that an async adapter reaches without sockets, in real or paused
//!   time.
#![forbid(unsafe_code)]
#![expect(
    clippy::exhaustive_enums,
    reason = "a test harness must handle every variant"
)]

mod blocking;
mod commands;
mod linear_clock;
mod manual;
mod memory;
mod network;
mod random;
mod server;
mod tcp;
#[doc(hidden)]
pub mod topology;
mod world;

pub use blocking::{TcpNodes, simulated_blocking};
#[doc(hidden)]
pub use commands::decode_commands;
pub use manual::{ManualClock, ManualNodes, ManualThread, simulated_manual};
pub use memory::{MemoryNodes, Topology, simulated, simulated_with_seed};
#[doc(hidden)]
pub use network::ConnectionFault;
pub use network::{Arrival, Connects, Delivery, Direction, Flow, Link, Network};
#[doc(hidden)]
pub use random::Random;
pub use redlock_adapter::task::SimulatedClient;
#[doc(hidden)]
pub use server::Imitation;
pub use server::{Condition, Dialect, LogEntry, Memory, Notifications, Server, SessionId};
pub use tcp::TcpNode;
pub use world::{Belief, World};

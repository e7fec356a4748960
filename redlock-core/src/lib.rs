//! Redlock as a sans-IO state machine: a distributed lock over N independent Redis or Valkey nodes, for any runtime.
//!
//! Time and reply bytes go in, RESP commands and events come out. There are no sockets in here, no clock and no entropy:
//! whoever drives a [`Client`] brings them. `redlock-tokio`, `redlock-async-std` and `redlock-blocking` are such drivers; a
//! loop of your own is another, and a test under injected time a third.
//!
//! What the algorithm promises and what it does not, how to choose its numbers, and what else to use: the [`guide`]. The rules that it
//! keeps, each with its reason: the [`protocol`].
//!
//! # By hand
//!
//! From nothing to a granted lock over three nodes, played by literal bytes:
//!
//! ```
//! use redlock_core::{AcquireRequest, Client, Config, Event, Instant, Output};
//!
//! # fn main() -> Result<(), redlock_core::ConfigError> {
//! let config = Config::builder().nodes(["10.0.0.1", "10.0.0.2", "10.0.0.3"]).build()?;
//! let mut client = Client::new(config, 7, Instant::ZERO);
//! client.acquire(AcquireRequest::new("orders/42", *b"16 random bytes!"), Instant::ZERO);
//! let (mut ms, mut deadline) = (0, None);
//! while let (None, Some(output)) = (deadline, client.poll_output()) {
//!     ms += 1;
//!     match output {
//!         Output::Connect { connection, .. } => client.handle_connected(connection, Instant::from_millis(ms)),
//!         Output::Transmit { connection, payload } => {
//!             let asks = |command: &[u8]| payload.windows(command.len()).any(|part| part == command);
//!             let hello = if asks(b"HELLO") { "%0\r\n" } else { "" };
//!             let ready = if asks(b"INFO") { "$0\r\n\r\n+PONG\r\n" } else { "" };
//!             let granted = if asks(b"SET") { "+OK\r\n" } else { "" }; // SET orders/42 … NX PX 10000
//!             client.handle_input(connection, [hello, ready, granted].concat().as_bytes(), Instant::from_millis(ms));
//!         }
//!         Output::Event(Event::Acquired { deadline: at, .. }) => deadline = Some(at),
//!         Output::Event(_) | Output::Disconnect { .. } => {}
//!     }
//! }
//! assert!(deadline.is_some_and(|at| at < Instant::from_secs(10)));
//! # Ok(()) }
//! ```
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod address;
mod client;
mod config;
mod deprecated;
mod error;
mod event;
// Its examples are of an adapter, and tested by `redlock-sim`, which has one.
#[cfg_attr(not(doctest), doc = include_str!("../GUIDE.md"))]
pub mod guide {}
#[doc = include_str!("../PROTOCOL.md")]
pub mod protocol {}
/// Tracing and metrics are provided by the adapters and documented in `redlock_adapter::observability`.
#[deprecated(note = "see `redlock_adapter::observability`")]
pub mod observability {}
mod ids;
#[expect(
    missing_docs,
    clippy::exhaustive_enums,
    reason = "internal: whoever checks the machines has to see every variant"
)]
mod machine;
#[expect(missing_docs, clippy::exhaustive_enums, reason = "internal, where it is public")]
mod node;
mod request;
mod rng;
mod table;
mod text;
mod time;
mod token;
#[expect(
    missing_docs,
    unnameable_types,
    clippy::exhaustive_enums,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "internal, where it is public"
)]
mod wire;

pub use address::{
    Address, AddressError, AddressErrorKind, AddressPart, Endpoint, ListFormat, parse_list, parse_nodes_file,
};
pub use client::{Client, LockView, NodeState, NodeStatus};
pub use config::{Config, ConfigBuilder, ConfigError, Limits, Node};
#[expect(deprecated, reason = "exported for compatibility")]
pub use deprecated::{NameFault, NodeConfig};
pub use error::{
    AcquireError, AcquireErrorKind, ConnectError, ExtendError, ExtendErrorKind, ExtendRefused, Holder,
    LimitKind, NodeFault, NodeOutcome, NodeReport, TokenError, TokenErrorKind, UnknownLock,
};
pub use event::{DisconnectReason, Event, LostReason, NodeVote, Output, Owner, ReleaseOutcome};
pub use ids::{ConnectionId, Fence, LockId, NodeId, OperationId};
pub use machine::RoundLoss;
pub use node::VoteCounts;
pub use request::{AcquireRequest, InvalidArgument};
pub use time::{Deadline, Drift, Instant, TimeoutReason};
pub use wire::error::{ErrorCode, ServerError};

/// What the crates beside this one need of the engine's parts: no part of the API, and not covered by the version's promise.
#[doc(hidden)]
pub mod internals {
    pub use crate::address::{moved_to, redact_address};
    pub use crate::node::handshake::{Greeting, Handshake, Opening, Progress, Step};
    pub use crate::request::handed_on::{HandedOn, parse as parse_token, token as format_token, with_prefix};
    pub use crate::request::{check_ttl, resource_text};
    pub use crate::text::{Escaped, Span, needs_escape};
    pub use crate::token::TOKEN_DIGITS;
    pub mod machine {
        pub use crate::machine::*;
    }
    pub use crate::wire::{answer, command, decode, frame, handshake, push, reply, script};
}

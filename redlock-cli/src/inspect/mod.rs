//! Diagnostics that query each node directly, for `check`, `status`, `list` and `unlock`.
//!
//! [`Nodes`] runs a query on every node, each in its own [`Session`]. Sessions use the engine's
//! RESP decoder, handshake and commands, so they see the same replies as a lock client.
//!
//! - [`locks`] reads locks and their waiters.
//! - [`probe`] collects facts about a server.
//! - [`assess`] turns those facts into verdicts, without any I/O.

pub(crate) mod assess;
mod guard;
#[cfg(test)]
mod hostile_tests;
pub(crate) mod locks;
mod lookups;
mod nodes;
pub(crate) mod probe;
mod products;
mod race;
mod route;
mod seeds;
mod session;
mod sockets;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub(crate) use self::nodes::Nodes;
pub(crate) use self::session::{Abort, NodeResult, Session};

/// How long a holder, even a distant one, needs to reconnect to a restarted node and repair its
/// lock there.
pub(crate) const REPAIR_TIME: Duration = Duration::from_secs(5);

/// Returns the glob pattern for a literal prefix, as used by `SCAN` and ACLs.
fn prefix_pattern(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::new();
    for byte in prefix {
        if b"*?[]^\\".contains(byte) {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    pattern.push(b'*');
    pattern
}

//! What bounds a client's memory.

use super::ConfigError;
use crate::table::CAPACITY;
use alloc::format;

/// What bounds a client's memory. Reaching one is an error of the operation that reached it, or closes the connection
/// that did; nothing grows beyond.
///
/// ```
/// use redlock_core::Limits;
///
/// let mut limits = Limits::default();
/// limits.locks = 500;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Operations that are not answered yet: acquires (those that wait in a queue too), extends, releases, connects.
    /// 100 000 by default.
    pub operations: usize,
    /// Locks that are held or being taken, at once; 100 000 by default.
    pub locks: usize,
    /// Commands on one connection that are not answered yet; 65 536 by default. A node at its limit counts as one to which
    /// nothing was sent.
    pub in_flight_per_node: usize,
    /// Locks and attempts that have ended and whose release waits for a node that is away (R7). Each of them took its
    /// place when it started, so that clean-up itself is never refused. 200 000 by default. Beyond that the oldest that wait
    /// for a minority are given up: their keys end with their ttl there, and keep nobody from the lock. Where they wait for
    /// more a new lock is refused.
    pub cleanups: usize,
    /// Events that tell of nodes and of waits, and are not polled yet: more of them are dropped. Answers to operations and what becomes of
    /// locks are not counted. 65 536 by default.
    pub queued_events: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            operations: 100_000,
            locks: 100_000,
            in_flight_per_node: 65_536,
            cleanups: 200_000,
            queued_events: 65_536,
        }
    }
}

impl Limits {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        // Locks and clean-ups are in one table.
        for (name, limit, least, most) in [
            ("operations", self.operations, 1, CAPACITY),
            ("locks", self.locks, 1, CAPACITY / 2),
            ("in_flight_per_node", self.in_flight_per_node, 16, usize::MAX),
            ("cleanups", self.cleanups, 1, CAPACITY / 2),
            ("queued_events", self.queued_events, 16, usize::MAX),
        ] {
            if limit < least || limit > most {
                let bound = if limit < least { format!("least {least}") } else { format!("most {most}") };
                let text = format!("Limits::{name} is {limit}; it must be at {bound}");
                return Err(ConfigError::Setting(text));
            }
        }
        Ok(())
    }
}

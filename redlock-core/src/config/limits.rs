//! Limits on a client's memory use.

use super::ConfigError;
use crate::table::CAPACITY;
use alloc::format;
use core::ops::RangeInclusive;

/// Locks and cleanups share one table, so each gets half of its capacity.
const MAX_LOCKS: usize = CAPACITY / 2;
/// The lowest limit for a queue of commands or events.
const MIN_QUEUE: usize = 16;

/// Limits on a client's memory use. An operation that would exceed one fails, unless noted below.
///
/// ```
/// use redlock_core::config::Limits;
///
/// let mut limits = Limits::default();
/// limits.locks = 500;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum number of pending operations, including queued acquires. The default is 100,000.
    pub operations: usize,
    /// The maximum number of locks that are held or being acquired. The default is 100,000.
    pub locks: usize,
    /// The maximum number of unanswered commands per connection. A node at this limit is treated as
    /// unavailable for new commands. The default is 65,536.
    pub in_flight_per_node: usize,
    /// The maximum number of ended locks and attempts whose release waits for an unreachable node.
    /// The default is 200,000.
    ///
    /// Each lock reserves its slot when it starts, so cleanup is never refused. At the limit, the
    /// client drops the oldest cleanups that wait for only a minority of nodes. Those keys expire
    /// with their TTL and cannot block a quorum. If there are no such cleanups, new locks are
    /// refused.
    pub cleanups: usize,
    /// The maximum number of unpolled events about nodes and waiting. Further ones are dropped.
    /// Operation results and lock events are never dropped. The default is 65,536.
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
        let queue = || MIN_QUEUE..=usize::MAX;

        check_range("operations", self.operations, 1..=CAPACITY)?;
        check_range("locks", self.locks, 1..=MAX_LOCKS)?;
        check_range("in_flight_per_node", self.in_flight_per_node, queue())?;
        check_range("cleanups", self.cleanups, 1..=MAX_LOCKS)?;
        check_range("queued_events", self.queued_events, queue())
    }
}

fn check_range(name: &str, limit: usize, range: RangeInclusive<usize>) -> Result<(), ConfigError> {
    if range.contains(&limit) {
        return Ok(());
    }

    let (least, most) = range.into_inner();
    let bound = if limit < least {
        format!("least {least}")
    } else {
        format!("most {most}")
    };
    let text = format!("Limits::{name} is {limit}; it must be at {bound}");
    Err(ConfigError::Setting(text))
}

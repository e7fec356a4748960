//! The client's position in the server queues, carried from one attempt to the next.

use crate::machine::{OnFree, Rejoin};
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// How many split votes a waiter answers by rejoining at once. On a node without a usable queue, a
/// rejoin takes the key straight back. Waiters that disagree on which nodes those are would split
/// the vote until their waits end. Each split lasts twice as long as the one before, so further
/// ones would leave the lock idle for longer than a retry delay.
const MAX_SPLITS: u32 = 3;

/// Nodes issue tickets above this number. Lower ones are for waiters whose turn ended in a split
/// vote.
const FIRST_TICKET: u64 = 1_000_000_000;

/// The holder's expiry is reported again once it has moved by more than this.
const EXPIRY_TOLERANCE: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, Default)]
pub(in crate::client) struct Position {
    /// The ticket for the next join, or 0. Using it on all nodes makes them agree on the order.
    pub(in crate::client) ticket: u64,
    pub(in crate::client) splits: u32,
    pub(in crate::client) on_free: OnFree,
    /// The tickets that the nodes issued at the first join, in ascending order.
    issued: Vec<u64>,
    reported_expiry: Option<Instant>,
}

impl Position {
    /// Records a newly issued ticket. The median is behind earlier waiters, and ahead of later
    /// ones, on a majority of the nodes.
    pub(in crate::client) fn on_ticket(&mut self, ticket: u64) {
        self.issued.push(ticket);
        self.issued.sort_unstable();

        let median = self.issued.get(self.issued.len() / 2);
        self.ticket = median.copied().unwrap_or(ticket);
    }

    /// Returns whether so many split votes have preceded this one that a retry delay must come
    /// before the rejoin.
    pub(in crate::client) const fn is_stuck(&self, rejoin: Rejoin) -> bool {
        rejoin.splits > self.splits && self.splits >= MAX_SPLITS
    }

    /// Prepares the next join. Waiters that had their turn go first, the longest-waiting ahead of
    /// the others.
    pub(in crate::client) fn on_rejoin(&mut self, rejoin: Rejoin, waited: Duration) {
        self.splits = rejoin.splits;
        self.on_free = rejoin.on_free;

        if rejoin.had_turn {
            let waited = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX);
            // Ticket 0 would join at the end.
            self.ticket = FIRST_TICKET.saturating_sub(waited).max(1);
        }
    }

    /// Records when the holder's lock expires. Returns whether that is worth an event.
    pub(in crate::client) fn on_holder_expiry(&mut self, at: Instant) -> bool {
        let has_moved = |known: Instant| {
            known.max(at).saturating_duration_since(known.min(at)) > EXPIRY_TOLERANCE
        };

        let is_new = self.reported_expiry.is_none_or(has_moved);
        if is_new {
            self.reported_expiry = Some(at);
        }
        is_new
    }
}

//! The local queue of one resource. Only the waiter at the front contacts the nodes.
//!
//! ```text
//!            join              turn                     granted
//!   nobody ────────▶ waiting ────────▶ front (contends) ────────▶ holder
//!                       ▲                  │                        │
//!                       └──── step_back ───┘     released · lost · deadline: the next one's turn
//! ```
//!
//! Operation IDs increase, so they give the arrival order. Each step takes logarithmic time.

use crate::ids::{LockId, OperationId};
use crate::time::Instant;
use alloc::collections::BTreeSet;

/// One client's waiters for a resource, and its own lock on that resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Queue {
    /// The client's own lock, which blocks all waiters.
    holder: Option<LockId>,
    /// The waiter that makes attempts.
    front: Option<OperationId>,
    waiting: BTreeSet<OperationId>,
    /// The earliest time of the next attempt.
    not_before: Instant,
}

impl Queue {
    /// Adds a waiter.
    pub fn join(&mut self, waiter: OperationId) {
        self.waiting.insert(waiter);
    }

    /// Creates a queue whose only waiter is already at the front.
    #[must_use]
    pub fn alone(waiter: OperationId) -> Self {
        Self {
            front: Some(waiter),
            ..Self::default()
        }
    }

    /// Returns whether any waiter is behind the front.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns whether the client holds the lock, or has a waiter that arrived before `other`.
    #[must_use]
    pub fn is_ahead_of(&self, other: OperationId) -> bool {
        let is_earlier = |waiter: &OperationId| *waiter < other;
        self.holder.is_some()
            || self.front.as_ref().is_some_and(is_earlier)
            || self.waiting.first().is_some_and(is_earlier)
    }

    /// Removes a waiter. Returns whether it was at the front.
    pub fn leave(&mut self, waiter: OperationId) -> bool {
        if self.front == Some(waiter) {
            self.front = None;
            return true;
        }

        self.waiting.remove(&waiter);
        false
    }

    /// Returns the front waiter to the queue, because another acquire of this client got the lock.
    pub fn step_back(&mut self) {
        if let Some(front) = self.front.take() {
            self.waiting.insert(front);
        }
    }

    /// Delays the next attempt after a failure, unless the client's own lock caused it.
    pub const fn lost(&mut self, retry_at: Instant) {
        if self.holder.is_none() {
            self.not_before = retry_at;
        }
    }

    /// Records that the client holds the lock.
    pub const fn granted(&mut self, lock: LockId) {
        self.holder = Some(lock);
        self.not_before = Instant::ZERO;
    }

    /// Records the end of a lock. Returns whether it was blocking the queue.
    pub fn ended(&mut self, lock: LockId) -> bool {
        let was_holder = self.holder == Some(lock);
        if was_holder {
            self.holder = None;
        }
        was_holder
    }

    /// Delays the next attempt in favour of other clients.
    pub const fn pause(&mut self, until: Instant) {
        self.not_before = until;
    }

    /// Moves the next waiter to the front if possible. Returns it with the earliest time of its
    /// attempt.
    pub fn turn(&mut self) -> Option<(OperationId, Instant)> {
        if self.holder.is_some() || self.front.is_some() {
            return None;
        }

        self.front = self.waiting.pop_first();
        self.front.map(|front| (front, self.not_before))
    }

    /// Returns the waiter that makes attempts.
    #[must_use]
    pub const fn front(&self) -> Option<OperationId> {
        self.front
    }

    /// Returns the client's own lock.
    #[must_use]
    pub const fn holder(&self) -> Option<LockId> {
        self.holder
    }

    /// Returns whether there is no waiter and no holder.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.holder.is_none() && self.front.is_none() && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    #[test]
    fn waiters_keep_their_order_when_others_leave() {
        let mut queue = Queue::default();
        for waiter in 1..=5 {
            queue.join(OperationId(waiter));
        }

        assert_eq!(queue.turn(), Some((OperationId(1), Instant::ZERO)));
        assert_eq!(queue.turn(), None, "one at a time");

        assert!(!queue.leave(OperationId(2)));
        assert!(queue.leave(OperationId(1)));
        assert_eq!(queue.turn(), Some((OperationId(3), Instant::ZERO)));

        queue.step_back();
        queue.granted(LockId(77));
        assert_eq!(queue.turn(), None, "it is held");

        assert!(!queue.ended(LockId(76)), "another one");
        assert!(queue.ended(LockId(77)));
        assert_eq!(
            queue.turn(),
            Some((OperationId(3), Instant::ZERO)),
            "it kept its place"
        );

        queue.leave(OperationId(3));
        queue.leave(OperationId(4));
        queue.leave(OperationId(5));
        assert!(queue.is_idle());
    }

    #[test]
    fn the_retry_delay_applies_to_the_next_waiter() {
        let mut queue = Queue::default();
        queue.join(OperationId(1));
        queue.join(OperationId(2));
        assert_eq!(queue.turn(), Some((OperationId(1), Instant::ZERO)));

        queue.lost(at(90));
        queue.leave(OperationId(1));
        assert_eq!(queue.turn(), Some((OperationId(2), at(90))));
    }
}

//! Who waits for one resource inside a client, in which order: only the first contends on the wire.
//!
//! ```text
//!            join              turn                     granted
//!   nobody ────────▶ waiting ────────▶ front (contends) ────────▶ holder
//!                       ▲                  │                        │
//!                       └──── step_back ───┘     released · lost · deadline: the next one's turn
//! ```
//!
//! Waiters are known by numbers that grow in the order in which they came. No step costs more than the logarithm of how
//! many there are.

use crate::ids::{LockId, OperationId};
use crate::time::Instant;
use alloc::collections::BTreeSet;

/// The waiters for one resource in one client, the one of them that contends, and the lock that the client holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Queue {
    /// The lock that stands in the way of all of them: this client holds it.
    holder: Option<LockId>,
    /// Who contends.
    front: Option<OperationId>,
    waiting: BTreeSet<OperationId>,
    /// Before this nobody contends: a round was lost, or it is others' turn.
    not_before: Instant,
}

impl Queue {
    /// One more waits.
    pub fn join(&mut self, waiter: OperationId) {
        self.waiting.insert(waiter);
    }

    /// The first one comes where nobody waits and nothing is held: it contends at once.
    #[must_use]
    pub fn alone(waiter: OperationId) -> Self {
        Self { front: Some(waiter), ..Self::default() }
    }

    /// Whether somebody waits whose turn it may be next.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// A waiter leaves, whatever it was doing here. Answers whether it was the one that contended.
    pub fn leave(&mut self, waiter: OperationId) -> bool {
        if self.front == Some(waiter) {
            self.front = None;
            return true;
        }
        self.waiting.remove(&waiter);
        false
    }

    /// The one that contends goes back to its place: the client holds the lock, by another way than the queue.
    pub fn step_back(&mut self) {
        if let Some(front) = self.front.take() {
            self.waiting.insert(front);
        }
    }

    /// The one that contends has lost a round, and would make another one then, if it makes another one. To have lost to a
    /// lock of the client itself changes nothing.
    pub const fn lost(&mut self, retry_at: Option<Instant>) {
        if self.holder.is_none()
            && let Some(retry_at) = retry_at
        {
            self.not_before = retry_at;
        }
    }

    /// The client holds the lock now, however it came to it.
    pub const fn granted(&mut self, lock: LockId) {
        self.holder = Some(lock);
        self.not_before = Instant::ZERO;
    }

    /// A lock of the client has ended: released, lost, or past its deadline. Answers whether it was the one that stood in
    /// the way.
    pub fn ended(&mut self, lock: LockId) -> bool {
        let was_holder = self.holder == Some(lock);
        if was_holder {
            self.holder = None;
        }
        was_holder
    }

    /// Nobody here contends before then: it is others' turn.
    pub const fn pause(&mut self, until: Instant) {
        self.not_before = until;
    }

    /// Who has to contend from now on, if it is somebody's turn, and not before when.
    pub fn turn(&mut self) -> Option<(OperationId, Instant)> {
        if self.holder.is_some() || self.front.is_some() {
            return None;
        }
        self.front = self.waiting.pop_first();
        self.front.map(|front| (front, self.not_before))
    }

    /// The one that contends.
    #[must_use]
    pub const fn front(&self) -> Option<OperationId> {
        self.front
    }

    /// The client's own lock that stands in the way.
    #[must_use]
    pub const fn holder(&self) -> Option<LockId> {
        self.holder
    }

    /// Whether nobody waits, contends or holds.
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
    fn first_come_first_served_whoever_leaves() {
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
        assert_eq!(queue.turn(), Some((OperationId(3), Instant::ZERO)), "it kept its place");
        queue.leave(OperationId(3));
        queue.leave(OperationId(4));
        queue.leave(OperationId(5));
        assert!(queue.is_idle());
    }

    #[test]
    fn the_delay_of_a_lost_round_goes_over_to_the_next() {
        let mut queue = Queue::default();
        queue.join(OperationId(1));
        queue.join(OperationId(2));
        assert_eq!(queue.turn(), Some((OperationId(1), Instant::ZERO)));
        queue.lost(Some(at(90)));
        queue.leave(OperationId(1));
        assert_eq!(queue.turn(), Some((OperationId(2), at(90))));
    }
}

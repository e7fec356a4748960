//! A server that needs time for each command, and serves its sessions in turn.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Server, SessionId};
use redlock_core::Instant;

#[derive(Debug, Default)]
pub(super) struct Capacity {
    cost: Duration,
    /// When the first waiting session's command is done.
    due: Instant,
    /// The sessions that have further input.
    waiting: VecDeque<SessionId>,
    /// The session whose turn has come. It may run one command.
    served: Option<SessionId>,
}

impl Capacity {
    /// Returns whether the session may run a command now. Otherwise it waits for its turn.
    pub(super) fn admit(&mut self, session: SessionId, now: Instant) -> bool {
        let served = self.served.take();
        if served == Some(session) {
            return true;
        }

        // A queued session keeps its position, even if the cost has since been set to zero.
        if self.waiting.contains(&session) {
            return false;
        }
        if self.cost.is_zero() {
            return true;
        }

        if self.waiting.is_empty() {
            self.due = now.saturating_add(self.cost);
        }
        self.waiting.push_back(session);
        false
    }

    pub(super) fn next_turn(&self) -> Option<Instant> {
        (!self.waiting.is_empty()).then_some(self.due)
    }

    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }
}

impl Server {
    /// Makes each command occupy the server for `cost`. Its driver must call [`tick`](Self::tick)
    /// when it is due.
    #[doc(hidden)]
    pub const fn set_command_cost(&mut self, cost: Duration) {
        self.capacity.cost = cost;
    }

    pub(super) fn serve_waiting(&mut self, now: Instant) {
        while now >= self.capacity.due
            && let Some(session) = self.capacity.waiting.pop_front()
        {
            self.capacity.served = Some(session);
            self.capacity.due = now.saturating_add(self.capacity.cost);
            self.execute(session, &[], now);
            self.capacity.served = None;
        }
    }
}

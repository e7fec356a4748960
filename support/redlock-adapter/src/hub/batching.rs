//! Decides whether a caller writes its commands itself, or leaves them for a shared write.

/// If the pending operations need at most this many writes, one per node, callers write directly
/// instead of batching through the driver. A single caller always does.
#[cfg(not(loom))]
const MAX_DIRECT_WRITES: usize = 4;
/// Lets a small model reach the batching path.
#[cfg(loom)]
const MAX_DIRECT_WRITES: usize = 1;

/// The size limits for a part of a burst, in calls.
const MIN_PART: usize = 2;
const MAX_PART: usize = 64;

/// The calls whose commands are still in the engine.
pub(super) struct Batching {
    node_count: usize,
    /// Whether a burst is written in parts. The nodes then work on one part while the client
    /// prepares the next, instead of each waiting for the other.
    splits_bursts: bool,
    unwritten_calls: usize,
}

impl Batching {
    pub(super) const fn new(node_count: usize, splits_bursts: bool) -> Self {
        Self {
            node_count,
            splits_bursts,
            unwritten_calls: 0,
        }
    }

    pub(super) const fn on_call(&mut self) {
        self.unwritten_calls = self.unwritten_calls.saturating_add(1);
    }

    pub(super) const fn on_write(&mut self) {
        self.unwritten_calls = 0;
    }

    /// Returns whether the unwritten commands should wait for those of other callers, if this many
    /// operations are pending.
    pub(super) fn is_worth_waiting(&self, operations: usize) -> bool {
        let writes = operations.saturating_mul(self.node_count);
        if operations <= 1 || writes <= MAX_DIRECT_WRITES {
            return false;
        }

        // A single node gets half of the operations at a time. With several nodes, the writes of a
        // second part cost more than they save, so only a large burst is split.
        let part = writes.div_ceil(2).clamp(MIN_PART, MAX_PART);
        !self.splits_bursts || self.unwritten_calls < part
    }
}

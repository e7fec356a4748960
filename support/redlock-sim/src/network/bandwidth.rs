//! Limited bandwidth: a queue without loss or congestion control.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use super::Direction;
use redlock_core::{Instant, NodeId};

/// The most bytes that arrive together. A server answers the first commands of a large payload
/// while the rest is still on its way.
pub(super) const SEGMENT: usize = 2_920;

const NANOS_PER_BYTE_AT_ONE_MBIT: u64 = 8_000;

/// One direction of a link. All connections between its client and its node share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path {
    pub(super) client: usize,
    pub(super) node: NodeId,
    pub(super) direction: Direction,
}

#[derive(Debug)]
pub(super) struct Bandwidth {
    mbit_per_second: NonZeroU64,
    busy_until: BTreeMap<Path, Instant>,
}

impl Bandwidth {
    pub(super) const fn new(mbit_per_second: NonZeroU64) -> Self {
        Self {
            mbit_per_second,
            busy_until: BTreeMap::new(),
        }
    }

    /// Queues `bytes` behind the earlier ones, and returns when the last of them is sent.
    pub(super) fn enqueue(&mut self, path: Path, bytes: usize, now: Instant) -> Instant {
        let nanos = (bytes as u64).saturating_mul(NANOS_PER_BYTE_AT_ONE_MBIT);
        let duration = Duration::from_nanos(nanos / self.mbit_per_second);

        let busy_until = self.busy_until.entry(path).or_default();
        *busy_until = now.max(*busy_until).saturating_add(duration);
        *busy_until
    }
}

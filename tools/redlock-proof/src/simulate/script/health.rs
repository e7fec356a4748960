//! The faults that have happened so far. The rules take their preconditions from here.

use super::timing::FALLBACK;
use super::{Fault, Servers};
use redlock_core::Instant;
use std::time::Duration;

/// The time that clients get to reconnect, refresh their slot maps and repeat their cleanups.
const MIN_RECOVERY: Duration = Duration::from_millis(750);

/// The reconnect delay grows with the length of a fault, up to this (R11).
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// What a fault can take from a node. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Impact {
    /// A waiter may learn of its turn late.
    Delay,
    /// The queue may be unusable.
    Queue,
    /// The node may not vote.
    Votes,
}

impl Fault {
    /// Returns whether a queue script may fail while an ordinary attempt would not.
    pub(super) const fn breaks_queue(&self) -> bool {
        matches!(self, Self::FailingScripts { .. } | Self::Denied(_))
    }

    const fn impact(&self) -> Impact {
        match self {
            Self::Stopped(Servers::Spare)
            | Self::Hung(Servers::Spare)
            | Self::Notifications(_)
            | Self::Vanish { .. } => Impact::Delay,
            Self::FailingScripts { .. } => Impact::Queue,
            Self::Stopped(_)
            | Self::Hung(_)
            | Self::Erring(..)
            | Self::Denied(_)
            | Self::Flapping(_)
            | Self::Emptied
            | Self::StrayKey
            | Self::Slow(_)
            | Self::Partitioned(_)
            | Self::Refused(_)
            | Self::Broken(..)
            | Self::Change => Impact::Votes,
        }
    }
}

/// One fault of one node.
#[derive(Clone, Debug)]
pub(super) struct Period {
    /// The index of the fault in the script.
    pub(super) spec: usize,
    pub(super) fault: Fault,
    pub(super) node: usize,
    pub(super) servers: Vec<usize>,
    pub(super) has_sentinels: bool,
    pub(super) began: Instant,
    /// [`Instant::MAX`] during the fault.
    pub(super) ended: Instant,
    /// Whether a server restarts, or is replaced by a replica (R25).
    pub(super) is_takeover: bool,
    /// When the clients use the node normally again.
    pub(super) recovered: Instant,
}

impl Period {
    pub(super) fn is_active(&self) -> bool {
        self.ended == Instant::MAX
    }

    pub(super) fn takes(&self, impact: Impact) -> bool {
        self.fault.impact() >= impact
    }

    /// Returns whether a client loses the Sentinels as well as the primary. The backoff of its
    /// failed lookup then adds to that of the Sentinels (R23).
    pub(super) const fn fails_lookups(&self) -> bool {
        self.has_sentinels && matches!(self.fault, Fault::Partitioned(_) | Fault::Refused(_))
    }
}

#[derive(Debug)]
pub(super) struct Health {
    nodes: usize,
    /// For how long the restart guard ignores a server of each node. It is zero if the guard is off.
    guards: Vec<Duration>,
    /// In the order in which they began.
    pub(super) periods: Vec<Period>,
}

impl Health {
    pub(super) const fn new(guards: Vec<Duration>) -> Self {
        Self {
            nodes: guards.len(),
            guards,
            periods: Vec::new(),
        }
    }

    pub(super) const fn quorum(&self) -> usize {
        self.nodes / 2 + 1
    }

    /// Records the end of the period with this index. A new connection takes `connect`.
    pub(super) fn end(&mut self, index: usize, now: Instant, connect: Duration) {
        let period = &self.periods[index];
        let first = self.on(period.node).next().map_or(now, |it| it.began);
        let backoff = now.saturating_duration_since(first) * 2 + MIN_RECOVERY;
        let recovery = if period.fault.impact() == Impact::Queue {
            FALLBACK
        } else if period.fails_lookups() {
            backoff.min(MAX_BACKOFF * 2)
        } else {
            backoff.min(MAX_BACKOFF)
        };

        let guard = if period.is_takeover {
            self.guards[period.node]
        } else {
            Duration::ZERO
        };

        self.periods[index].ended = now;
        self.periods[index].recovered = now.saturating_add(recovery + connect + guard);
    }

    /// Returns whether the restart guard may have ignored a node at any time since `since`.
    pub(super) fn is_guarded(&self, node: usize, since: Instant) -> bool {
        !self.guards[node].is_zero()
            && self
                .since(since)
                .any(|it| it.node == node && it.is_takeover)
    }

    pub(super) fn on(&self, node: usize) -> impl Iterator<Item = &Period> {
        self.periods.iter().filter(move |it| it.node == node)
    }

    /// Returns the faults from which the clients had not recovered at `since`, and all later ones.
    pub(super) fn since(&self, since: Instant) -> impl Iterator<Item = &Period> {
        self.periods.iter().filter(move |it| it.recovered > since)
    }

    /// Returns from when a node has no fault with this impact. That can be in the future.
    pub(super) fn node_from(&self, node: usize, impact: Impact) -> Instant {
        latest_recovery(self.on(node).filter(|it| it.takes(impact)))
    }

    /// Returns whether any fault has had this impact. An idle client notices some faults only at its
    /// next command, however long ago they ended.
    pub(super) fn has_had(&self, impact: Impact) -> bool {
        self.periods.iter().any(|it| it.takes(impact))
    }

    /// Returns from when no node has a fault with this impact.
    pub(super) fn all_from(&self, impact: Impact) -> Instant {
        latest_recovery(self.periods.iter().filter(|it| it.takes(impact)))
    }

    /// Returns from when a quorum of the nodes has no fault with this impact.
    pub(super) fn quorum_from(&self, impact: Impact) -> Instant {
        let times = || (0..self.nodes).map(|node| self.node_from(node, impact));
        let has_quorum = |at: &Instant| times().filter(|it| it <= at).count() >= self.quorum();
        times().filter(has_quorum).min().unwrap_or(Instant::MAX)
    }

    /// Returns whether a node has kept its data, and has missed at most one renewal at a time.
    pub(super) fn is_steady(&self, node: usize, since: Instant, ttl: Duration) -> bool {
        let is_short = |period: &Period| {
            period.ended.saturating_duration_since(period.began) <= ttl / 6
                && period.fault != Fault::Emptied
        };
        self.since(since)
            .filter(|it| it.node == node && it.takes(Impact::Votes))
            .all(is_short)
    }

    /// Returns whether a key has been evicted, so that two jobs may hold the lock.
    pub(super) fn has_lost_key(&self) -> bool {
        let mut periods = self.periods.iter();
        periods.any(|it| matches!(it.fault, Fault::Vanish { .. }))
    }
}

fn latest_recovery<'a>(periods: impl Iterator<Item = &'a Period>) -> Instant {
    periods.map(|it| it.recovered).max().unwrap_or_default()
}

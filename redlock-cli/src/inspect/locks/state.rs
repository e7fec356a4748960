//! Combines the state of a key on every node into the state of the lock.

use std::time::Duration;

use super::GrantId;
use super::key::{KeyReport, KeyState, Remaining, StoredValue};
use crate::inspect::NodeResult;
use crate::quorum::majority;

/// The state of a lock across all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LockState {
    /// A quorum of nodes stores the same value.
    Held {
        /// The holder's value.
        by: StoredValue,
        /// The number of nodes that store it.
        on: usize,
        /// The time until fewer than a quorum store it, unless it is extended.
        remaining: Remaining,
    },
    /// The key is absent from a quorum of nodes.
    Free {
        /// The number of nodes that have a key nevertheless.
        leftovers: usize,
    },
    /// No value has a quorum, and too few nodes are free to form one.
    Split {
        /// The longest TTL among the keys.
        free_in: Remaining,
    },
    /// Too few nodes replied.
    Unknown,
}

impl LockState {
    /// Takes one state per configured node, with `None` for a node that could not be read.
    pub(crate) fn of<'k>(states: impl IntoIterator<Item = Option<&'k KeyState>>) -> Self {
        let states: Vec<Option<&KeyState>> = states.into_iter().collect();
        let quorum = majority(states.len());

        let held: Vec<&StoredValue> = states.iter().filter_map(|state| (*state)?.held()).collect();
        let count = |key: &StoredValue| {
            held.iter()
                .filter(|other| other.has_same_value(key))
                .count()
        };
        let most_common = held.iter().copied().max_by_key(|key| count(key));
        let on = most_common.map_or(0, count);
        if let Some(by) = most_common
            && on >= quorum
        {
            let ttls = held
                .iter()
                .filter(|key| key.has_same_value(by))
                .map(|key| key.remaining())
                .collect();
            return Self::Held {
                by: by.clone(),
                on,
                remaining: nth_longest(ttls, quorum),
            };
        }

        let silent = states.iter().filter(|state| state.is_none()).count();
        let free = states
            .iter()
            .filter(|state| matches!(state, Some(KeyState::Free)))
            .count();
        if free >= quorum {
            return Self::Free {
                leftovers: states.len() - silent - free,
            };
        }

        // The nodes that did not reply could complete a quorum for either state.
        if silent > 0 && (on + silent >= quorum || free + silent >= quorum) {
            return Self::Unknown;
        }

        let ttls: Vec<Remaining> = states
            .iter()
            .filter_map(|state| (*state)?.remaining())
            .collect();
        Self::Split {
            free_in: nth_longest(ttls, 1),
        }
    }

    pub(crate) fn of_reports(reports: &[NodeResult<KeyReport>]) -> Self {
        Self::of(
            reports
                .iter()
                .map(|node| node.result.as_ref().ok().map(|report| &report.key)),
        )
    }

    /// Returns the name used in JSON output.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Held { .. } => "held",
            Self::Free { .. } => "free",
            Self::Split { .. } => "split",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the holder's value and the number of nodes that store it.
    pub(crate) const fn holder(&self) -> Option<(&StoredValue, usize)> {
        if let Self::Held { by, on, .. } = self {
            Some((by, *on))
        } else {
            None
        }
    }

    /// Returns the time until a held or split lock expires.
    pub(crate) const fn remaining(&self) -> Option<Remaining> {
        match self {
            Self::Held { remaining, .. } | Self::Split { free_in: remaining } => Some(*remaining),
            Self::Free { .. } | Self::Unknown => None,
        }
    }

    /// Returns whether readers hold the lock.
    pub(crate) fn is_shared(&self) -> bool {
        self.holder()
            .is_some_and(|(by, _)| by.is_marker() || by.is_reader())
    }

    pub(crate) fn is_held_by(&self, key: &StoredValue) -> bool {
        matches!(self, Self::Held { by, .. } if by.has_same_value(key))
    }
}

/// Returns whether a quorum of nodes proves that the grant no longer holds the lock. A node that
/// could not be read may still have it, so an outage is never taken for a change of holder.
pub(crate) fn has_ended(id: GrantId, reports: &[NodeResult<KeyReport>]) -> bool {
    let without_grant = reports
        .iter()
        .flat_map(|node| &node.result)
        .filter(|report| report.key.held().and_then(StoredValue::id) != Some(id))
        .count();
    without_grant >= majority(reports.len())
}

/// Returns each node's value that has an ID, unless that grant [has ended](has_ended).
pub(crate) fn possible_grants(reports: &[NodeResult<KeyReport>]) -> Vec<&StoredValue> {
    reports
        .iter()
        .filter_map(|node| node.result.as_ref().ok()?.key.held())
        .filter(|value| value.id().is_some_and(|id| !has_ended(id, reports)))
        .collect()
}

/// Returns the `nth` longest known TTL, counting from 1.
pub(super) fn nth_longest(mut all: Vec<Remaining>, nth: usize) -> Remaining {
    let length = |remaining: &Remaining| match remaining {
        Remaining::Forever => Some(Duration::MAX),
        Remaining::For(left) => Some(*left),
        Remaining::Unknown => None,
    };
    all.retain(|remaining| length(remaining).is_some());
    all.sort_by_key(|remaining| std::cmp::Reverse(length(remaining)));

    nth.checked_sub(1)
        .and_then(|index| all.get(index))
        .copied()
        .unwrap_or(Remaining::Unknown)
}

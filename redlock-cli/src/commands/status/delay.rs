//! Says when a free lock cannot be acquired, because a server may have lost locks.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Node;
use crate::guard::{RunningGuard, time_until_quorum};
use crate::inspect::NodeResult;
use crate::inspect::locks::{KeyReport, LockState};
use crate::layout::Layout;
use crate::options::ACQUIRE_TTL;
use crate::text::{duration, escape, span};

/// Returns for how long guards keep `redlock acquire` from a quorum, if they do.
pub(super) fn of_acquire(found: &[NodeResult<KeyReport>]) -> Option<Duration> {
    time_until_grant(found).filter(|time| !time.is_zero())
}

/// Returns `None` if too few nodes could be read, or clients refuse too many.
fn time_until_grant(found: &[NodeResult<KeyReport>]) -> Option<Duration> {
    let time_until_vote = |node: &NodeResult<KeyReport>| {
        let report = node.result.as_ref().ok().filter(|it| !it.lacks_info)?;
        Some(report.acquire_guard.map_or(Duration::ZERO, |it| it.left))
    };
    time_until_quorum(found.iter().map(time_until_vote))
}

/// Continues the headline of a lock that is free, but that `redlock acquire` would not get now.
pub(super) fn caveat(state: &LockState, found: &[NodeResult<KeyReport>]) -> String {
    if !matches!(state, LockState::Free { .. }) {
        return String::new();
    }

    match time_until_grant(found) {
        Some(Duration::ZERO) => String::new(),
        Some(delay) => {
            let mut reports = found.iter().flat_map(|node| &node.result);
            let is_pending = reports.any(|it| it.acquire_guard.is_some_and(|it| !it.has_started));
            let effect = if is_pending {
                "must first wait for the guard".to_owned()
            } else {
                format!("cannot get it for at least {}", span(delay))
            };
            format!(
                "; `redlock acquire` (TTL {}) {effect}, because a server may have lost locks",
                duration(ACQUIRE_TTL)
            )
        }
        // A quorum of nodes was read, or the lock would not be free.
        None => "; lock clients refuse a server that denies INFO, so grant +info".into(),
    }
}

/// Describes each guarded server, followed by an empty line.
pub(super) fn guards<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    let layout = Layout::of_stdout();

    let mut text = String::new();
    let mut described = BTreeSet::new();
    for node in nodes {
        let Some(acquire_guard) = node.acquire_guard else {
            continue;
        };

        // With `--slots`, a node is listed for every slot.
        let is_new = described.insert(&node.address);
        if is_new {
            let line = format!("{} {}", node.address, describe(node.guard, acquire_guard));
            text += &layout.paragraph("", &escape(line));
        }
    }

    if !text.is_empty() {
        text.push('\n');
    }
    text
}

/// Completes a sentence about a server, given its guards for the default TTLs of `redlock run` and
/// `redlock acquire`.
fn describe(run: Option<RunningGuard>, acquire: RunningGuard) -> String {
    if let Some(pending) = acquire.describe_if_pending() {
        return pending;
    }

    let ttl = duration(ACQUIRE_TTL);
    let long = span(acquire.left);
    let effect = match run.map(|guard| span(guard.left)) {
        Some(short) if short == long => format!("no new lock for {short}"),
        Some(short) => format!("no new lock for {short}, and none with a TTL of {ttl} for {long}"),
        None => format!("no lock with a TTL of {ttl} for {long}"),
    };
    format!("{}, and grants {effect}", acquire.reason.cause())
}

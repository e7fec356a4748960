//! Says when a free lock cannot be acquired, because a server may have lost locks.

use std::time::Duration;

use crate::guard::{RunningGuard, time_until_quorum};
use crate::inspect::NodeResult;
use crate::inspect::locks::{KeyReport, LockState};
use crate::options::ACQUIRE_TTL;
use crate::text::{duration, span};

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
        Some(delay) => format!(
            "; `redlock acquire` (TTL {}) cannot get it for at least {}, because a server may \
             have lost locks",
            duration(ACQUIRE_TTL),
            span(delay)
        ),
        // A quorum of nodes was read, or the lock would not be free.
        None => {
            "; lock clients refuse a server that denies INFO, unless its URL has guard=off".into()
        }
    }
}

/// Completes a sentence about a server, given its guards for the default TTLs of `redlock run` and
/// `redlock acquire`.
pub(super) fn describe(run: Option<RunningGuard>, acquire: RunningGuard) -> String {
    let ttl = duration(ACQUIRE_TTL);
    let long = span(acquire.left);
    let effect = match run.map(|guard| span(guard.left)) {
        Some(short) if short == long => format!("no new lock for {short}"),
        Some(short) => format!("no new lock for {short}, and none with a TTL of {ttl} for {long}"),
        None => format!("no lock with a TTL of {ttl} for {long}"),
    };

    let reason = acquire.reason;
    format!(
        "{}, and grants {effect}{}",
        reason.cause(),
        reason.condition()
    )
}

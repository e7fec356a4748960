//! How much longer than one node timeout an acquire's last attempt may take (R10).

use super::Known;
use super::stored::{Mark, Token};
use crate::simulate::sent::{Verb, classify, sets_expiry};
use redlock_core::internals::script;
use redlock_core::{AcquireRequest, Config, Instant};
use std::time::Duration;

/// The time limit of an acquire, which only its late commands can raise.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeLimit {
    /// The limit if no attempt or confirmation starts late.
    ordinary: Instant,
    /// The longest time from the start of either to the result.
    attempt_time: Duration,
    latest_token: Option<Token>,
    has_queued: bool,
    has_read_late: bool,
}

impl TimeLimit {
    pub(super) const fn new(ordinary: Instant, attempt_time: Duration) -> Self {
        Self {
            ordinary,
            attempt_time,
            latest_token: None,
            has_queued: false,
            has_read_late: false,
        }
    }
}

/// Raises the time limit of an acquire if `command` starts an attempt or a confirmation late.
pub(super) fn allow_late_command(known: &mut Known, command: &[&[u8]], now: Instant) {
    let script = command.get(1).and_then(|text| script::name_of(text));
    let is_confirmation = sets_expiry(command);

    for (operation, acquiring) in &mut known.acquiring {
        let is_own = |word: &&&[u8]| Mark::of(word) == Some(acquiring.mark);
        let Some(value) = command.iter().find(is_own) else {
            continue;
        };
        let limit = &mut acquiring.time_limit;
        limit.has_queued |= matches!(script, Some("queue_join" | "shared_join"));

        let late_attempt = acquiring.node_timeout / 2;
        let is_set = matches!(classify(command), Some((Verb::Set, _)));
        let allowed = if is_set && Token::of(value) > limit.latest_token {
            limit.latest_token = Token::of(value);
            late_attempt
        } else if is_confirmation && limit.has_queued {
            late_attempt + acquiring.node_timeout
        } else {
            continue;
        };

        let needed = now.saturating_add(limit.attempt_time);
        let latest = limit.ordinary.saturating_add(allowed);
        if let Some((_, until)) = known.pending.get_mut(operation) {
            *until = needed.min(latest).max(*until);
        }
    }
}

/// Raises the time limit of a contended acquire, once, if `command` reads the value of its key (R35).
pub(super) fn allow_value_read(known: &mut Known, command: &[&[u8]], now: Instant) {
    let [b"GETRANGE", key, ..] = command else {
        return;
    };

    for (operation, acquiring) in &mut known.acquiring {
        let Some((_, until)) = known.pending.get_mut(operation) else {
            continue;
        };
        // Only a conflict on the servers raises the limit that far.
        let is_contended = *until >= acquiring.split_until;
        let is_wanted = acquiring
            .wanted
            .iter()
            .any(|it| key.ends_with(&it.resource));
        let needed = now.saturating_add(acquiring.node_timeout);

        if is_contended && is_wanted && needed > *until && !acquiring.time_limit.has_read_late {
            acquiring.time_limit.has_read_late = true;
            *until = needed;
        }
    }
}

/// Returns the time for the round trips that the request's options add.
pub(super) fn further_time(
    request: &AcquireRequest,
    config: &Config,
    node_timeout: Duration,
) -> Duration {
    let mut time = Duration::ZERO;

    // Counters can differ only between nodes or between names.
    let has_several_counters = config.nodes().len() > 1 || request.resources().len() > 1;
    if request.is_fenced() && has_several_counters {
        time += node_timeout;
    }

    // A slow grant is extended before it is reported (R6).
    if !request.named_min_validity().is_zero() {
        time += node_timeout;
    }
    time
}

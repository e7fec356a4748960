//! Records engine events through the `metrics` crate.
//!
//! Resource names are never labels, because their cardinality is unbounded. A test compares the
//! metric names with `OBSERVABILITY.md`.

use crate::observe::enabled::Record;
use crate::observe::tracker::Context;
use crate::system::callback::contain;
use metrics::{
    Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use redlock_core::error::{AcquireErrorKind, NodeFault, RoundLoss};
use redlock_core::{Event, LostReason, ReleaseOutcome};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

const ACQUIRE: &str = "redlock_acquire_seconds";
const HOLD: &str = "redlock_hold_seconds";
const WAITERS: &str = "redlock_waiters";
const BACKLOG: &str = "redlock_backlog";
const HELD: &str = "redlock_held";
const ATTEMPTS_LOST: &str = "redlock_attempts_lost_total";
const EXTENSIONS: &str = "redlock_extensions_total";
const RENEWALS: &str = "redlock_renewals_total";
const EXPIRING: &str = "redlock_expiring_total";
const LOST: &str = "redlock_lost_total";
const REPAIRS: &str = "redlock_repairs_total";
const ALIASES: &str = "redlock_aliases_total";
const NODE_UP: &str = "redlock_node_up";
const NODE_QUARANTINED: &str = "redlock_node_quarantined";
const NODE_FAILURES: &str = "redlock_node_failures_total";
const NODE_RESTARTS: &str = "redlock_node_restarts_total";
const NODE_CLOCK_STEPS: &str = "redlock_node_clock_steps_total";
const NODE_VOTES: &str = "redlock_node_votes_total";

/// One client of this process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientId(u64);

impl Default for ClientId {
    fn default() -> Self {
        static CLIENTS: AtomicU64 = AtomicU64::new(0);
        Self(CLIENTS.fetch_add(1, Ordering::Relaxed))
    }
}

fn describe() {
    describe_histogram!(
        ACQUIRE,
        Unit::Seconds,
        "Acquire duration including the wait, by outcome"
    );
    describe_histogram!(
        HOLD,
        Unit::Seconds,
        "Time a lock was held, by how the hold ended"
    );

    describe_gauge!(WAITERS, "Acquires in progress");
    describe_gauge!(
        BACKLOG,
        "Renewals, acquire attempts and queue commands that wait for saturated connections"
    );
    describe_gauge!(HELD, "Locks currently held");

    describe_counter!(
        ATTEMPTS_LOST,
        "Acquire attempts that failed and were retried, by reason"
    );
    describe_counter!(EXTENSIONS, "Explicit extensions, by outcome");
    describe_counter!(RENEWALS, "Automatic renewals, by outcome");
    describe_counter!(
        EXPIRING,
        "Locks that approached their deadline without being renewed"
    );
    describe_counter!(LOST, "Locks lost before release, by reason");
    describe_counter!(REPAIRS, "Lock keys restored on a node that lacked them");
    describe_counter!(
        ALIASES,
        "Times the node appeared to be the same server as another node"
    );

    describe_gauge!(NODE_UP, "1 if the node is connected, otherwise 0");
    describe_gauge!(
        NODE_QUARANTINED,
        "1 while the restart guard ignores the node, otherwise 0"
    );
    describe_counter!(
        NODE_FAILURES,
        "Times the node went down or its failure reason changed"
    );
    describe_counter!(NODE_RESTARTS, "Detected restarts and failovers of the node");
    describe_counter!(
        NODE_CLOCK_STEPS,
        "Detected jumps of the node's wall clock, by direction"
    );
    describe_counter!(
        NODE_VOTES,
        "Replies of the node to acquires, extensions and repairs"
    );
}

/// Registers the series at zero. Otherwise `rate` would miss the first increment and alerts would
/// not fire.
fn start_at_zero(nodes: &[Arc<str>]) {
    gauge!(WAITERS).increment(0.0);
    gauge!(BACKLOG).increment(0.0);
    gauge!(HELD).increment(0.0);

    for reason in ["contended", "no_quorum", "too_slow"] {
        counter!(ATTEMPTS_LOST, "reason" => reason).increment(0);
    }
    for (counter, outcome) in [
        (EXTENSIONS, "extended"),
        (EXTENSIONS, "failed"),
        (RENEWALS, "renewed"),
        (RENEWALS, "failed"),
    ] {
        counter!(counter, "outcome" => outcome).increment(0);
    }
    counter!(EXPIRING).increment(0);
    for reason in ["expired", "token_gone", "duplicate_node", "closed"] {
        counter!(LOST, "reason" => reason).increment(0);
    }

    for node in nodes {
        for counter in [REPAIRS, ALIASES, NODE_FAILURES, NODE_RESTARTS] {
            counter!(counter, "node" => node.to_string()).increment(0);
        }
        for vote in ["granted", "refused", "failed", "unanswered"] {
            counter!(NODE_VOTES, "node" => node.to_string(), "vote" => vote).increment(0);
        }
        for direction in ["forward", "back"] {
            counter!(NODE_CLOCK_STEPS, "node" => node.to_string(), "direction" => direction)
                .increment(0);
        }
    }
}

/// The nodes that each client considers down. All clients in the process share one series per node.
static DOWN: Mutex<BTreeSet<(String, ClientId)>> = Mutex::new(BTreeSet::new());

#[derive(Clone, Copy)]
enum Health {
    Up,
    Down,
}

/// Records one client's view of a node and updates the gauge.
fn set_health(node: &str, health: Health, client: ClientId) {
    let mut down = DOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let entry = (node.to_string(), client);
    match health {
        Health::Down => down.insert(entry),
        Health::Up => down.remove(&entry),
    };

    // The mutex is still held, so that an older value cannot overwrite a newer one.
    let is_up = !down.iter().any(|(other, _)| other == node);
    gauge!(NODE_UP, "node" => node.to_string()).set(if is_up { 1.0 } else { 0.0 });
}

/// Records an update. A recorder that panics does not affect the client.
pub(super) fn report(record: &Record, client: ClientId) {
    contain(|| on_record(record, client));
}

fn on_record(record: &Record, client: ClientId) {
    match record {
        Record::Opened { nodes } => {
            describe();
            start_at_zero(nodes);
        }
        #[cfg(feature = "tracing")]
        Record::Line(_) => {}
        Record::AcquireStarted => gauge!(WAITERS).increment(1.0),
        Record::Backlog { change } => gauge!(BACKLOG).increment(*change),
        Record::Event(event, context) => on_event(event, context, client),
        Record::Votes { node, more } => {
            count_votes(node, "granted", more.granted);
            count_votes(node, "refused", more.refused);
            count_votes(node, "failed", more.failed);
            count_votes(node, "unanswered", more.unanswered);
        }
        Record::Closed {
            waiting,
            held,
            nodes,
        } => {
            // Other clients share these gauges, so remove only this client's part.
            for _ in 0..*waiting {
                gauge!(WAITERS).decrement(1.0);
            }
            for _ in 0..*held {
                gauge!(HELD).decrement(1.0);
            }
            for node in nodes {
                set_health(node, Health::Up, client);
            }
        }
    }
}

fn count_votes(node: &str, vote: &'static str, count: u64) {
    if count > 0 {
        counter!(NODE_VOTES, "node" => node.to_string(), "vote" => vote).increment(count);
    }
}

fn on_event(event: &Event, context: &Context, client: ClientId) {
    let node = || -> String { context.node.as_deref().unwrap_or_default().to_string() };
    match event {
        Event::Acquired { .. } => {
            record_acquire(context, "acquired");
            gauge!(HELD).increment(1.0);
        }
        Event::AcquireFailed { error, .. } => record_acquire(context, acquire_outcome(&error.kind)),
        Event::AttemptLost { loss, .. } => {
            counter!(ATTEMPTS_LOST, "reason" => loss_reason(*loss)).increment(1);
        }

        Event::Extended { .. } => counter!(EXTENSIONS, "outcome" => "extended").increment(1),
        Event::ExtendFailed { .. } => counter!(EXTENSIONS, "outcome" => "failed").increment(1),
        Event::Renewed { .. } => counter!(RENEWALS, "outcome" => "renewed").increment(1),
        Event::RenewalFailed { .. } => counter!(RENEWALS, "outcome" => "failed").increment(1),
        Event::Released { outcome, .. } => record_hold(context, release_outcome(*outcome)),
        Event::Lost { reason, .. } => {
            let reason = lost_reason(*reason);
            counter!(LOST, "reason" => reason).increment(1);
            record_hold(context, reason);
        }
        Event::Expiring { .. } => counter!(EXPIRING).increment(1),
        Event::Repaired { .. } => counter!(REPAIRS, "node" => node()).increment(1),
        Event::AliasSuspected { .. } => counter!(ALIASES, "node" => node()).increment(1),

        Event::NodeUp { .. } => {
            set_health(&node(), Health::Up, client);
            // A client that closed during a quarantine did not report its end.
            gauge!(NODE_QUARANTINED, "node" => node()).set(0.0);
        }
        Event::NodeQuarantined { .. } => gauge!(NODE_QUARANTINED, "node" => node()).set(1.0),
        Event::QuarantineOver { .. } => gauge!(NODE_QUARANTINED, "node" => node()).set(0.0),
        // Servers close idle connections. The client reconnects at once, and a failure produces
        // another event.
        Event::NodeDown {
            fault: NodeFault::Closed,
            ..
        } => {}
        Event::NodeDown { .. } => {
            set_health(&node(), Health::Down, client);
            counter!(NODE_FAILURES, "node" => node()).increment(1);
        }
        Event::NodeRestarted { .. } => counter!(NODE_RESTARTS, "node" => node()).increment(1),
        Event::ClockStepped { is_forward, .. } => {
            let direction = if *is_forward { "forward" } else { "back" };
            counter!(NODE_CLOCK_STEPS, "node" => node(), "direction" => direction).increment(1);
        }

        Event::HolderSeen { .. }
        | Event::WaitCauseChanged { .. }
        | Event::HeldHere { .. }
        | Event::HolderTold { .. }
        | Event::ExtendedByToken { .. }
        | Event::ReleasedByToken { .. }
        | Event::DeadlineMoved { .. }
        | Event::IdentityUnknown { .. }
        | Event::GrantsDelayed { .. }
        | Event::QueueUnavailable { .. }
        | Event::NodeExcluded { .. }
        | Event::DefaultTtlTooShort { .. }
        | Event::SentinelSubscribeFailed { .. }
        | Event::CredentialsRejected { .. }
        | Event::Connected { .. }
        | Event::ConnectFailed { .. }
        | Event::Closed => {}
        _ => {}
    }
}

/// Records a finished acquire, unless it never started.
fn record_acquire(context: &Context, outcome: &'static str) {
    if let Some(took) = context.duration {
        gauge!(WAITERS).decrement(1.0);
        histogram!(ACQUIRE, "outcome" => outcome).record(took);
    }
}

/// Records the end of a hold. The release that follows a loss is not counted again.
fn record_hold(context: &Context, end: &'static str) {
    if let Some(held) = context.duration {
        gauge!(HELD).decrement(1.0);
        histogram!(HOLD, "end" => end).record(held);
    }
}

/// Label for variants added by a newer engine. Clippy reports known variants that fall through to
/// it.
const OTHER: &str = "other";

const fn acquire_outcome(kind: &AcquireErrorKind) -> &'static str {
    match kind {
        AcquireErrorKind::Contended => "contended",
        AcquireErrorKind::NoQuorum => "no_quorum",
        AcquireErrorKind::TooSlow => "too_slow",
        AcquireErrorKind::WaitOver { last } => loss_reason(*last),
        AcquireErrorKind::Overloaded => "overloaded",
        AcquireErrorKind::KeyWithoutTtl => "key_without_ttl",
        AcquireErrorKind::SplitVote => "split_vote",
        AcquireErrorKind::Gone => "gone",
        AcquireErrorKind::Cancelled => "cancelled",
        AcquireErrorKind::LimitReached(_) => "limit_reached",
        AcquireErrorKind::Invalid(_) => "invalid",
        AcquireErrorKind::Closed => "closed",
        AcquireErrorKind::NoEntropy(_) => "no_entropy",
        // Only elections produce this error, after the engine has reported a grant.
        AcquireErrorKind::StaleEpoch { .. } => "stale_epoch",
        // A refused re-entry never reaches the engine, so it is not counted.
        AcquireErrorKind::Lost(_) => OTHER,
        _ => OTHER,
    }
}

const fn loss_reason(loss: RoundLoss) -> &'static str {
    match loss {
        RoundLoss::Contended => "contended",
        RoundLoss::NoQuorum => "no_quorum",
        RoundLoss::TooSlow => "too_slow",
        _ => OTHER,
    }
}

const fn release_outcome(outcome: ReleaseOutcome) -> &'static str {
    match outcome {
        ReleaseOutcome::Released => "released",
        ReleaseOutcome::Expired => "expired",
        ReleaseOutcome::NotMine => "token_gone",
        ReleaseOutcome::Unknown { .. } => "unknown",
        ReleaseOutcome::StillShared => "still_shared",
        ReleaseOutcome::Kept { .. } => "kept",
        _ => OTHER,
    }
}

const fn lost_reason(reason: LostReason) -> &'static str {
    match reason {
        LostReason::Expired => "expired",
        LostReason::TokenGone => "token_gone",
        LostReason::DuplicateNode => "duplicate_node",
        LostReason::Closed => "closed",
        LostReason::Detached | LostReason::NotTransferable => "detached",
        _ => OTHER,
    }
}

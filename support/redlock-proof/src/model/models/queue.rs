//! Models of attempts that wait in the server queues.

use super::locks::ATTEMPT;
use crate::model::configs::{ALL, FIRST, Model, Plan};
use crate::model::properties::Met;
use redlock_core::internals::machine::{Answer, OnFree};

const WAITER: Plan = Plan { abandons: true, releases: true, ..ATTEMPT };

/// Two waiters whose reservations outlast the TTL, so that the confirmation shortens the key's expiry.
pub(super) fn handover() -> Model {
    Model {
        name: "queue",
        clients: [WAITER; 2],
        ttl: 2,
        horizon: 2,
        entry_lifetime: 9,
        sometimes: &[
            Met::Granted,
            Met::AttemptLost,
            Met::HandedOver,
            Met::Released,
            Met::Notified,
            Met::ConfirmRefused,
        ],
        ..Model::NOTHING
    }
}

/// Entries that are refreshed at every tick, and reservations that expire before the TTL would.
pub(super) fn refresh() -> Model {
    Model {
        name: "queue-refresh",
        ttl: 3,
        entry_lifetime: 2,
        sometimes: &[Met::Granted, Met::HandedOver, Met::Released, Met::Notified, Met::Refreshed],
        ..handover()
    }
}

/// Enough false notifications to suggest a quorum of reservations.
pub(super) fn stale_hints() -> Model {
    Model {
        name: "queue-stale",
        horizon: 0,
        stale_hints: 2,
        sometimes: &[Met::Granted, Met::HandedOver, Met::StaleHint, Met::ConfirmRefused],
        ..handover()
    }
}

/// A connection breaks, so that joins and confirmations run late and reservations are orphaned.
pub(super) fn late() -> Model {
    Model {
        name: "queue-late",
        horizon: 1,
        breaks: [1, 0],
        sometimes: &[Met::Granted, Met::HandedOver, Met::Notified, Met::LateRan, Met::Orphan, Met::OwedSent],
        ..handover()
    }
}

/// A node loses its key and its queue.
pub(super) fn forget() -> Model {
    Model {
        name: "queue-forget",
        horizon: 1,
        forgets: 1,
        forget_at: ALL,
        sometimes: &[Met::Granted, Met::HandedOver, Met::Notified, Met::AssumptionBroken],
        ..handover()
    }
}

/// Two nodes are one server, and an entry may expire between their joins (R14a).
pub(super) fn alias() -> Model {
    Model {
        name: "queue-alias",
        horizon: 1,
        node_timeout: 2,
        entry_lifetime: 1,
        alias: Some((1, 2)),
        sometimes: &[Met::Granted, Met::HandedOver, Met::Notified],
        ..handover()
    }
}

/// The confirmation round issues the fencing token.
pub(super) fn fenced() -> Model {
    Model {
        name: "queue-fence",
        horizon: 0,
        fenced: true,
        starts: &[0, 1],
        sometimes: &[Met::HandedOver, Met::Notified, Met::Agreed, Met::Raised],
        ..handover()
    }
}

/// One node with several faults at once: a failing script, a broken connection and a false notification.
pub(super) fn one_node() -> Model {
    Model {
        name: "queue-one-node",
        clients: [Plan { attempts: 2, start_until: 1, extends: &[3], extends_at_most: 1, ..WAITER }, WAITER],
        nodes: 1,
        entry_lifetime: 2,
        on_free: OnFree::Keep,
        stale_hints: 1,
        breaks: [1, 0],
        break_at: FIRST,
        errors: &[Answer::NotApplied, Answer::Ambiguous, Answer::FormRefused],
        errors_at_most: 1,
        sometimes: &[
            Met::GrantedAgain,
            Met::HandedOver,
            Met::Refreshed,
            Met::ConfirmRefused,
            Met::Extended,
            Met::Orphan,
        ],
        ..handover()
    }
}

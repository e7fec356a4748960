//! A holder puts its key back on a server that has restarted without it (R25).

use super::locks::{ATTEMPT, RIVAL};
use crate::model::configs::{ALL, FIRST, Model, Plan, UNLIMITED};
use crate::model::properties::Met;

const HOLDER: Plan = Plan {
    releases: true,
    ..ATTEMPT
};

/// The restart of one server loses a lock that only two of three nodes have granted.
pub(super) fn majority() -> Model {
    Model {
        name: "restore",
        clients: [HOLDER, RIVAL],
        ttl: 2,
        horizon: 1,
        restarts: 1,
        restart_at: ALL,
        guards_restarts: true,
        prunes_lost_keys: false,
        sometimes: &[
            Met::TokenGone,
            Met::RepairRefused,
            Met::GuardRejected,
            Met::KeyRestored,
            Met::ReleasedAfterRestart,
            Met::HandedOver,
            Met::CleanedUp,
        ],
        ..Model::NOTHING
    }
}

/// The only server of a renewed lock restarts twice, and a connection breaks.
pub(in crate::model) fn one_node() -> Model {
    Model {
        name: "restore-one-node",
        clients: [
            Plan {
                max_hold: Some(UNLIMITED),
                ..HOLDER
            },
            Plan::NOTHING,
        ],
        nodes: 1,
        ttl: 3,
        horizon: 4,
        breaks: [1, 0],
        break_at: FIRST,
        restarts: 2,
        restart_at: FIRST,
        settles_ended: false,
        sometimes: &[
            Met::Renewed,
            Met::KeyRestored,
            Met::RestartedWhileRestoring,
            Met::ReleasedAfterRestart,
            Met::LateCommandRan,
            Met::CleanedUp,
        ],
        ..majority()
    }
}

//! Locks whose `at_least` exceeds their TTL (R25, R33).

use super::locks::{ATTEMPT, RIVAL};
use crate::model::configs::{ALL, FIRST, Model, Plan, UNLIMITED};
use crate::model::properties::Met;

const HOLDER: Plan = Plan {
    abandons: true,
    releases: true,
    max_hold: Some(UNLIMITED),
    ..ATTEMPT
};

/// A renewed lock on one node, whose connection breaks. Its key outlasts its deadline.
pub(in crate::model) fn renewed() -> Model {
    Model {
        name: "at-least",
        clients: [
            Plan {
                extends: &[1],
                extends_at_most: 1,
                ..HOLDER
            },
            Plan::NOTHING,
        ],
        nodes: 1,
        ttl: 2,
        at_least: 4,
        horizon: 4,
        breaks: [1, 0],
        break_at: FIRST,
        sometimes: &[
            Met::Renewed,
            Met::Extended,
            Met::Kept,
            Met::KeyOutlastedLease,
            Met::LostUndelivered,
            Met::LostWithinAtLeast,
            Met::LateCommandRan,
            Met::CleanedUp,
        ],
        ..Model::NOTHING
    }
}

/// Without renewal, the lock lasts for `at_least`, even if its caller extends it to less.
pub(in crate::model) fn unrenewed() -> Model {
    let mut model = Model {
        name: "at-least-unrenewed",
        sometimes: &[
            Met::Extended,
            Met::Expired,
            Met::Kept,
            Met::LateCommandRan,
            Met::CleanedUp,
        ],
        ..renewed()
    };
    model.clients[0].max_hold = None;
    model
}

/// The only server loses a renewed lock, and delays its restart by the TTL instead of `at_least`.
pub(in crate::model) fn restart() -> Model {
    let rival = Plan {
        max_hold: Some(UNLIMITED),
        ..RIVAL
    };
    Model {
        name: "at-least-restart",
        clients: [HOLDER, rival],
        horizon: 3,
        breaks: [0, 0],
        restarts: 1,
        delays_restart: true,
        prunes_lost_keys: false,
        sometimes: &[Met::Renewed, Met::LostWithinAtLeast, Met::HandedOver],
        ..renewed()
    }
}

/// One of three nodes may lose the key of a renewed lock, which its holder repairs.
pub(super) fn repair() -> Model {
    Model {
        name: "at-least-repair",
        clients: [HOLDER, Plan::NOTHING],
        nodes: 3,
        horizon: 2,
        breaks: [0, 0],
        data_losses: 1,
        data_loss_at: ALL,
        sometimes: &[
            Met::Renewed,
            Met::Repaired,
            Met::KeyOutlastedLease,
            Met::LostUndelivered,
            Met::LostWithinAtLeast,
        ],
        ..renewed()
    }
}

//! Servers that restart with their data at another node's address (R24).

use super::locks::{ATTEMPT, RIVAL};
use crate::model::configs::{Model, Plan};
use crate::model::properties::Met;

/// Server 0 takes the address of server 1, and its own address then leads nowhere.
const MOVED: Model = Model {
    ttl: 2,
    horizon: 0,
    moves: [Some(1), None, None],
    ..Model::NOTHING
};

/// One extension beyond the first TTL.
const LENGTHENS: Plan = Plan {
    extends: &[3],
    extends_at_most: 1,
    ..ATTEMPT
};

/// An attempt after the first tick.
const LATE_RIVAL: Plan = Plan {
    start_from: 1,
    ..RIVAL
};

/// Longer and shorter extensions before, during and after the move.
pub(super) fn extend() -> Model {
    Model {
        name: "moved",
        clients: [
            Plan {
                extends: &[1, 3],
                extends_at_most: 2,
                ..ATTEMPT
            },
            Plan::NOTHING,
        ],
        horizon: 1,
        sometimes: &[
            Met::Extended,
            Met::DeadlineShortened,
            Met::LateCommandRan,
            Met::LengthenedAfterMove,
        ],
        ..MOVED
    }
}

/// Node 2 is disconnected too, so a shorter extension can reach only the moved server. It shortens
/// the key on which the validity of node 0 rests.
pub(super) fn shorter() -> Model {
    Model {
        name: "moved-shorter",
        clients: [
            Plan {
                extends: &[3, 1],
                extends_at_most: 2,
                extends_in_order: true,
                ..ATTEMPT
            },
            Plan::NOTHING,
        ],
        breaks: [1, 0],
        break_at: [false, false, true],
        idle_breaks: true,
        sometimes: &[Met::DeadlineShortened, Met::LengthenedAfterMove],
        ..MOVED
    }
}

/// The server moves between renewals or during one.
pub(super) fn renewal() -> Model {
    Model {
        name: "moved-renewal",
        clients: [
            Plan {
                max_hold: Some(4),
                ..ATTEMPT
            },
            Plan::NOTHING,
        ],
        horizon: 3,
        sometimes: &[Met::Renewed, Met::Repaired, Met::LengthenedAfterMove],
        ..MOVED
    }
}

/// A rival takes the keys that the holder's extension has missed.
pub(in crate::model) fn rival() -> Model {
    Model {
        name: "moved-rival",
        clients: [
            Plan {
                extend_until: 0,
                ..LENGTHENS
            },
            Plan {
                start_after_extend: true,
                ..LATE_RIVAL
            },
        ],
        ttl: 1,
        horizon: 1,
        checks_support: false,
        sometimes: &[Met::HandedOver, Met::LengthenedAfterMove],
        ..MOVED
    }
}

/// Two servers exchange their addresses.
pub(super) fn swap() -> Model {
    Model {
        name: "moved-swap",
        clients: [LENGTHENS, Plan::NOTHING],
        moves: [Some(1), Some(0), None],
        sometimes: &[Met::Extended, Met::Repaired, Met::LengthenedAfterMove],
        ..MOVED
    }
}

/// The server moves while an attempt raises the counters to its fencing token.
pub(super) fn fence() -> Model {
    Model {
        name: "moved-fence",
        clients: [ATTEMPT, LATE_RIVAL],
        ttl: 1,
        horizon: 1,
        fenced: true,
        starts: &[0, 1],
        sometimes: &[
            Met::FencedAfterRaise,
            Met::GrantedAfterMove,
            Met::HandedOver,
        ],
        ..MOVED
    }
}

/// The server moves with a fenced waiter's queue entry or reservation.
pub(super) fn queue() -> Model {
    Model {
        name: "moved-queue",
        clients: [LENGTHENS, Plan::NOTHING],
        entry_lifetime: 9,
        fenced: true,
        starts: &[0, 1],
        sometimes: &[Met::GrantedAfterMove, Met::LengthenedAfterMove],
        ..MOVED
    }
}

//! The list of models.

pub(super) mod at_least;
mod fences;
mod locks;
pub(super) mod moved;
mod queue;
pub(super) mod restore;

use super::configs::{Model, Plan};
use super::properties::Met;
pub(super) use fences::{FENCED, GRANT, GRANTS, HOLDER};
use fences::{
    fence, fence_clocks, fence_forget, fence_late, fence_repair, fence_snapshot, fence_units,
};
pub(super) use locks::RIVAL;
use locks::{
    adopt, adopt_late, alias, attempts, conclude, connect, extend, extend_rival, one_node, renewal,
    repair, restart, restart_at_once, rivals, unlimited_renewal, watch, watch_repair,
};

/// Returns the models that CI checks.
#[must_use]
pub fn models() -> Vec<Model> {
    let exclusive = [
        fence_snapshot(),
        fence_units(),
        fence_repair(),
        restart(),
        extend(),
        renewal(),
        unlimited_renewal(),
        one_node(),
        fence(),
        fence_late(),
        fence_forget(),
        rivals(),
        repair(),
        extend_rival(),
        alias(),
        restart_at_once(),
        attempts(),
        adopt(),
        adopt_late(),
        fence_clocks(),
        connect(),
        conclude(),
        watch(),
        watch_repair(),
        moved::extend(),
        moved::shorter(),
        moved::renewal(),
        moved::rival(),
        moved::swap(),
        moved::fence(),
        moved::queue(),
        restore::majority(),
        restore::one_node(),
        at_least::renewed(),
        at_least::unrenewed(),
        at_least::restart(),
        at_least::repair(),
        queue::handover(),
        queue::expiry(),
        queue::refresh(),
        queue::late(),
        queue::stale_hints(),
        queue::forget(),
        queue::alias(),
        queue::fenced(),
        queue::one_node(),
    ];

    exclusive
        .into_iter()
        .chain(super::shared::models::MODELS)
        .collect()
}

/// Returns models with larger bounds, which need minutes and several gigabytes of memory.
#[must_use]
pub fn deep_models() -> Vec<Model> {
    let mut longer = renewal();
    longer.clients[0].max_hold = Some(5);
    longer.horizon = 5;

    let mut any_order = extend_rival();
    any_order.clients[0].extends_in_order = false;

    let mut more_extends = one_node();
    more_extends.clients[0].extends_at_most = 3;

    let mut released = extend();
    released.clients[0].releases = true;

    let mut two_extends = alias();
    two_extends.clients[0].extends = &[1, 3];
    two_extends.clients[0].extends_at_most = 2;

    let mut later_repair = Model {
        horizon: 2,
        ..repair()
    };
    later_repair.clients[0].extends_at_most = 1;

    let mut watch_rival = Model {
        breaks: [0, 0],
        ..watch()
    };
    watch_rival.clients[0] = Plan {
        extends: &[3],
        extends_at_most: 1,
        ..watch_rival.clients[0]
    };

    let mut moved_any_order = moved::shorter();
    moved_any_order.clients[0].extends_in_order = false;

    let swap_two_extends = Model {
        clients: moved::extend().clients,
        ..moved::swap()
    };

    let four = Model {
        clients: [GRANTS, GRANTS],
        starts: &[0, 1],
        ..fence()
    };

    let broken_repair = Model {
        clients: [HOLDER, GRANT],
        breaks: [1, 0],
        sometimes: &[
            Met::Repaired,
            Met::LateRepair,
            Met::LateCommandRan,
            Met::CounterRestarted,
        ],
        ..fence_repair()
    };

    vec![
        four,
        Model {
            horizon: 1,
            ..queue::handover()
        },
        Model {
            starts: &[0, 1],
            ..fence_late()
        },
        broken_repair,
        Model {
            settles_ended: false,
            ..connect()
        },
        Model {
            settles_ended: false,
            ..attempts()
        },
        Model {
            horizon: 3,
            ..rivals()
        },
        longer,
        released,
        more_extends,
        any_order,
        later_repair,
        two_extends,
        Model {
            horizon: 3,
            ..restart()
        },
        Model {
            horizon: 2,
            ..restart_at_once()
        },
        Model {
            horizon: 2,
            ..restore::majority()
        },
        watch_rival,
        moved_any_order,
        swap_two_extends,
    ]
}

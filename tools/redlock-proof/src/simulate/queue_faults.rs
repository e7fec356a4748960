//! Faults that affect only the queue. Each function returns the coverage branch of the fault that
//! it chose.

use super::{Dice, Lane, Timeline};
use redlock_sim::{Notifications, World};

/// Commands that the queue scripts need, and a plain lock does not. Transfers need `PTTL` too.
pub(super) const QUEUE_COMMANDS: [&str; 8] = [
    "publish",
    "pubsub",
    "pttl",
    "zadd",
    "zrem",
    "zscore",
    "zrangebyscore",
    "zrevrange",
];

pub(super) const SCRIPT_ERRORS: [&str; 3] = [
    "ERR injected",
    "CROSSSLOT injected",
    "ERR unknown command 'injected'",
];

/// Each mode with its coverage branch.
pub(super) const NOTIFICATION_FAULTS: [(Notifications, &str); 3] = [
    (Notifications::Lose, "notifications lost"),
    (Notifications::Duplicate, "notifications duplicated"),
    (Notifications::Delay, "notifications delayed"),
];

/// Changes how some nodes deliver notifications. This also delivers those that they have withheld.
pub(super) fn disturb_notifications(
    dice: &mut Dice<'_>,
    world: &mut World,
    timeline: &mut Timeline,
) -> &'static str {
    let (mode, branch) = dice.pick(&NOTIFICATION_FAULTS);

    for node in some_nodes(dice, world) {
        timeline.note(world.now(), Lane::Node(node), || branch.into());
        world.with_server(node, |server, _| server.set_notifications(mode));
    }
    branch
}

/// Makes the scripts on some servers fail at one of the `commands`, possibly after they have
/// written.
pub(super) fn break_scripts(
    commands: &[&str],
    dice: &mut Dice<'_>,
    world: &mut World,
    timeline: &mut Timeline,
) -> &'static str {
    let command = dice.pick(commands);
    let error = dice.pick(&SCRIPT_ERRORS);

    for node in some_nodes(dice, world) {
        timeline.note(world.now(), Lane::Node(node), || {
            format!("{command} fails in scripts: {error}")
        });
        world.with_server(node, |server, _| server.fail_in_scripts(command, error));
    }

    if command == "pexpireat" {
        "PEXPIREAT failing"
    } else {
        "queue scripts failing"
    }
}

fn some_nodes(dice: &mut Dice<'_>, world: &World) -> Vec<usize> {
    let nodes = world.servers().len();
    let first = dice.index(nodes);
    let count = 1 + dice.index(nodes);
    (first..first + count).map(|node| node % nodes).collect()
}

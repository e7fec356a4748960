//! Waiting in the server queue, and opting out of it.

use crate::support::{Fleet, outcome};

const QUEUE: &str = "job:redlock-waiting";

#[test]
fn no_wake_ups_polls_instead_of_joining_the_queue() {
    for (option, variable, is_queued) in
        [("", "", true), ("", "0", true), ("", "1", false), ("--no-wake-ups", "0", false)]
    {
        let fleet = Fleet::new();
        fleet.occupy("job");
        let mut command = fleet.run(&format!("{option} --wait 1s job -- true"));
        command.env("REDLOCK_NO_WAKE_UPS", variable);
        assert_eq!(outcome(command).code, Some(75));
        assert_eq!(fleet.asked_for(QUEUE) > 0, is_queued, "{option:?}, {variable:?}");
    }
}

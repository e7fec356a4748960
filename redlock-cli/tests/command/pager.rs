//! A command shares the terminal with its shell, and with a pager in its pipeline.

use crate::support::{Fleet, Running, scratch};

#[redlock_test::requires(terminal)]
#[test]
fn the_command_and_a_pager_take_turns_at_the_terminal() {
    // Reading and changing the terminal's settings suspend a background process with different
    // signals.
    for setup in [":", "stty -echo </dev/tty"] {
        let fleet = Fleet::new();
        let turn = scratch("turn");
        let job = r#"for round in 1 2; do
            read -r x </dev/tty; echo "job got $x"
            until [ -e "$TURN" ]; do sleep 0.02; done; rm "$TURN"
        done"#;
        let pager = format!(
            "while read -r line; do echo \"$line\"; {setup}; read -r x </dev/tty; \
             echo \"pager got $x\"; : >\"$TURN\"; done"
        );
        let script = "set -m -o pipefail; \"$REDLOCK\" run job -- sh -c \"$JOB\" | sh -c \"$READER\"; \
             echo ended $?";

        let mut command = fleet.bash_on_terminal(script);
        command
            .env("JOB", job)
            .env("READER", pager)
            .env("TURN", turn);
        let mut running = Running::start(command);

        for (reader, input) in [("job", "a"), ("pager", "b"), ("job", "c"), ("pager", "d")] {
            running.type_in(&format!("{input}\n"));
            running.read_to(&format!("{reader} got {input}"));
        }
        running.read_to("ended 0");
    }
}

#[redlock_test::requires(terminal)]
#[test]
fn only_a_killed_command_has_its_terminal_modes_restored() {
    for (ending, modes) in [("kill -KILL $$", "restored"), ("exit", "changed")] {
        let fleet = Fleet::new();
        let script = "before=$(stty -g); \"$REDLOCK\" run job -- sh -c \"$JOB\"; \
             [ \"$(stty -g)\" = \"$before\" ] && echo modes restored || echo modes changed";

        let mut command = fleet.bash_on_terminal(script);
        command.env("JOB", format!("stty -echo; {ending}"));

        Running::start(command).read_to(&format!("modes {modes}"));
    }
}

#[redlock_test::requires(terminal)]
#[test]
fn a_lost_lock_returns_the_terminal_from_a_job_of_the_command() {
    const SCRIPT: &str = r#"before=$(stty -g)
        "$REDLOCK" run job -- bash -c "$INNER_SHELL"; echo "ended $?"
        [ "$(stty -g)" = "$before" ] && echo modes restored
        read -r x; echo "script got $x""#;
    // Like an interactive shell, it ignores SIGTERM and gives each job its own process group.
    const INNER_SHELL: &str = r#"trap '' TERM; set -m
        sh -c 'stty -echo -icanon; echo ready; exec sleep 60'; exit"#;

    let fleet = Fleet::new();
    let mut command = fleet.bash_on_terminal(SCRIPT);
    command.env("INNER_SHELL", INNER_SHELL);
    let mut running = Running::start(command);
    running.read_to("ready");

    fleet.delete("job", fleet.nodes.len());

    running.read_to("ended 70");
    running.type_in("a\n");
    let outcome = running.finish();
    outcome.assert_stdout_contains("modes restored");
    outcome.assert_stdout_contains("script got a");
}

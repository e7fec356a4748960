//! After a timeout, each subcommand names the option that makes it work on a slow link.

use std::process::Stdio;
use std::time::Duration;

use redlock_sim::{Dialect, Server, TcpNode};
use redlock_test::assert_contains;

use crate::support::{Fleet, Running, in_parallel, outcome, short_ttl};

/// Longer than the default timeout of a handshake.
const ROUND_TRIP: Duration = Duration::from_millis(2_500);

/// Each subcommand, with its option.
const SUBCOMMANDS: [(&str, &str); 8] = [
    ("run -n --ttl 5m other -c true", "--node-timeout"),
    ("acquire -n other", "--node-timeout"),
    ("status job", "--timeout"),
    ("status --slots 2 job", "--timeout"),
    ("list", "--timeout"),
    ("extend --timeout 2s TOKEN", "--timeout"),
    ("release --timeout 2s TOKEN", "--timeout"),
    ("unlock --force --yes job", "--timeout"),
];

fn one_node() -> Fleet {
    let node = TcpNode::start(Server::new(Dialect::Valkey9, 1)).unwrap();
    Fleet { nodes: vec![node] }
}

/// Acquires the lock `job`, and returns `line` with its token.
fn with_token(fleet: &Fleet, line: &str) -> String {
    let token = outcome(fleet.redlock("acquire job")).stdout;
    line.replace("TOKEN", token.trim())
}

#[test]
fn the_option_that_a_handshake_timeout_names_cures_it() {
    in_parallel(SUBCOMMANDS, |(line, option)| {
        let fleet = one_node();
        let line = with_token(&fleet, line);
        fleet.nodes[0].set_delay(ROUND_TRIP);

        let failed = outcome(fleet.redlock(&line));
        failed.assert_code(69);
        let text = failed.stdout + &failed.stderr;
        assert_contains!(text, &format!("increase {option}"));

        let line = line.replace("--timeout 2s ", "");
        outcome(fleet.redlock(&format!("{line} {option} 20s"))).assert_code(0);
    });
}

#[test]
fn a_short_wait_does_not_limit_the_handshake() {
    let fleet = one_node();
    // Longer than the time for which `--wait 0` retries.
    fleet.nodes[0].set_delay(Duration::from_secs(6));

    outcome(fleet.redlock("acquire --wait 0 --node-timeout 1m job")).assert_code(0);
}

/// Another host may have run the job meanwhile, and its lock may have ended.
#[test]
fn a_long_node_timeout_does_not_let_a_scheduled_job_start_late() {
    let fleet = one_node();
    fleet.nodes[0].set_delay(Duration::from_secs(6));

    let line = "--wait 0 --at-least 5s --ttl 5m --node-timeout 1m job -- true";
    outcome(fleet.run(line)).assert_code(69);
}

#[test]
fn a_refused_connection_is_not_blamed_on_a_timeout() {
    in_parallel(SUBCOMMANDS, |(line, _)| {
        let fleet = one_node();
        let line = with_token(&fleet, line);
        fleet.nodes[0].kill();

        let failed = outcome(fleet.redlock(&line));

        failed.assert_code(69);
        assert!(!format!("{failed:?}").contains("increase"), "{failed:?}");
    });
}

#[test]
fn a_connection_that_goes_silent_names_the_option_that_helps() {
    let fleet = one_node();
    let mut holder = fleet.run(&format!("{} job -c", short_ttl()));
    holder.arg("echo up; cat").stdin(Stdio::piped());
    let holder = Running::start(holder);
    assert_eq!(holder.line(), "up");
    let waiter = Running::start(fleet.run("--verbose --no-wake-ups --wait 8s job -- true"));
    assert_contains!(waiter.stderr_line(), "waiting up to");

    fleet.nodes[0].freeze();

    for (running, code, option) in [
        (holder, 70, "increase --ttl"),
        (waiter, 69, "--node-timeout"),
    ] {
        let result = running.finish();
        result.assert_code(code);
        result.assert_stderr_contains(option);
    }
}

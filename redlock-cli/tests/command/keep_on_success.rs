//! `redlock run --keep-on-success`.

use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use redlock_sim::{Condition, Memory};
use redlock_test::assert_contains;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{
    Fleet, Outcome, Running, SHORT_TTL, in_parallel, outcome, short_max_hold, short_ttl, until,
};

const HOUR: Duration = Duration::from_hours(1);
const MAY_RUN_AGAIN: &str = "the command has succeeded, but may run again";

/// Starts a job that exits with the code that is typed in, and with 0 after a signal.
fn start_job(fleet: &Fleet, options: &str) -> Running {
    let mut command = fleet.run(&format!("--keep-on-success 1h {options} job -- sh -c"));
    command
        .arg("trap 'echo stopping; exit 0' TERM INT QUIT HUP; echo started; read -r code; exit $code")
        .stdin(Stdio::piped());

    let job = Running::start(command);
    job.read_to("started");
    until("all nodes to have the key", || fleet.is_on_all_nodes("job"));
    job
}

fn end_with(mut job: Running, code: i32) -> Outcome {
    job.type_in(&format!("{code}\n"));
    job.finish()
}

/// Runs a later attempt, which prints `ran` if it gets the lock.
fn attempt(fleet: &Fleet, options: &str) -> Outcome {
    outcome(fleet.run(&format!(
        "--quiet --wait 0 --keep-on-success 1h {options} job -- echo ran"
    )))
}

fn status(fleet: &Fleet) -> Value {
    serde_json::from_str(&outcome(fleet.redlock("status --json job")).stdout).unwrap()
}

#[track_caller]
fn assert_kept(fleet: &Fleet) {
    let status = status(fleet);
    assert_eq!(status["kept"], true, "{status}");

    let left = Duration::from_millis(status["remaining_ms"].as_u64().unwrap());
    assert!(left > HOUR / 2 && left <= HOUR, "{status}");
}

/// Counts the commands with which the first node was asked to keep the lock.
fn attempts_to_keep(fleet: &Fleet) -> usize {
    let is_kept_value = |arg: &[u8]| String::from_utf8_lossy(arg).contains(":succeeded:");
    fleet.nodes[0].with(|server, _| {
        let log = server.log().iter();
        log.filter(|entry| entry.args.iter().any(|arg| is_kept_value(arg)))
            .count()
    })
}

#[test]
fn a_success_keeps_the_lock_and_later_runs_are_skipped_silently() {
    let all_options = [
        "",
        "--max-hold 1m",
        "--at-least 1m",
        "--fenced",
        "--leave-running",
    ];
    in_parallel(all_options, |options| {
        let fleet = Fleet::new();
        let job = start_job(&fleet, &format!("--client-name web-1 {options}"));
        let running = status(&fleet);
        assert_eq!(running["state"], "held");
        assert_eq!(running["kept"], false);

        let ended = end_with(job, 0);

        ended.assert_code(0);
        ended.assert_stderr("");
        assert_kept(&fleet);
        assert_eq!(status(&fleet)["holder"], "succeeded:web-1");
        outcome(fleet.redlock("status job")).assert_stdout_contains("kept after a success");

        let skipped = attempt(&fleet, options);
        skipped.assert_code(75);
        skipped.assert_stderr("");
    });
}

#[test]
fn no_waiter_starts_between_the_success_and_the_kept_lock() {
    let fleet = Fleet::new();
    let job = start_job(&fleet, "");
    let mut waiter = Running::start(fleet.run("--wait forever job -- echo ran"));
    until("the waiter", || status(&fleet)["waiting"][0].is_object());

    end_with(job, 0).assert_code(0);

    assert_kept(&fleet);
    assert!(!waiter.has_ended());
    waiter.signal(Signal::TERM);
    waiter.finish().assert_stdout("");
}

#[test]
fn the_period_counts_from_the_grant() {
    let fleet = Fleet::new();

    outcome(fleet.run("--keep-on-success 1h job -- sleep 1")).assert_code(0);
    let left = status(&fleet)["remaining_ms"].as_u64().unwrap();
    assert!(Duration::from_millis(left + 900) < HOUR, "{left}");

    outcome(fleet.run("--keep-on-success 500ms longer -- sleep 1")).assert_code(0);
    until("the release", || fleet.is_free("longer"));
}

#[test]
fn a_failure_frees_the_lock_for_the_next_attempt() {
    let fleet = Fleet::new();

    end_with(start_job(&fleet, "--ttl 10m"), 3).assert_code(3);

    assert_eq!(status(&fleet)["kept"], false);
    attempt(&fleet, "").assert_stdout("ran\n");
}

#[test]
fn at_least_delays_the_attempt_after_a_failure() {
    let fleet = Fleet::new();

    end_with(start_job(&fleet, "--at-least 10m"), 3).assert_code(3);

    assert_eq!(status(&fleet)["kept"], false);
    assert!(fleet.ttls("job").iter().all(|ttl| *ttl <= HOUR / 6));
    attempt(&fleet, "--at-least 10m").assert_code(75);
}

#[test]
fn a_command_that_exits_with_0_when_it_is_terminated_has_not_succeeded() {
    let fleet = Fleet::new();

    let ended = start_job(&fleet, &short_max_hold()).finish();

    ended.assert_code(70);
    until("the release", || fleet.is_free("job"));
}

#[test]
fn a_command_that_exits_with_0_after_a_forwarded_request_to_stop_has_not_succeeded() {
    in_parallel([Signal::TERM, Signal::INT, Signal::QUIT], |signal| {
        let fleet = Fleet::new();
        let job = start_job(&fleet, "--quiet --ttl 10m");

        job.signal(signal);

        job.read_to("stopping");
        let ended = job.finish();
        ended.assert_code(0);
        ended.assert_stderr_contains("is not kept");
        attempt(&fleet, "").assert_stdout("ran\n");
    });
}

#[test]
fn a_command_can_still_succeed_after_a_forwarded_sighup() {
    let fleet = Fleet::new();
    let job = start_job(&fleet, "");

    job.signal(Signal::HUP);

    job.read_to("stopping");
    job.finish().assert_code(0);
    assert_kept(&fleet);
}

#[test]
fn the_lock_of_a_killed_run_expires_with_its_ttl() {
    let fleet = Fleet::new();
    let job = start_job(&fleet, &short_ttl());

    job.signal(Signal::KILL);

    assert!(fleet.ttls("job").iter().all(|ttl| *ttl <= SHORT_TTL));
    until("the expiry", || fleet.is_free("job"));
    attempt(&fleet, "").assert_stdout("ran\n");
}

#[test]
fn the_lock_is_kept_after_a_short_outage_at_the_success() {
    let fleet = Fleet::new();
    let mut job = start_job(&fleet, "--ttl 1m");
    fleet.set_condition(Some(&Condition::Noreplicas));

    job.type_in("0\n");
    until("several attempts", || attempts_to_keep(&fleet) > 10);
    fleet.set_condition(None);

    job.finish().assert_code(0);
    assert_kept(&fleet);
}

#[test]
fn the_period_does_not_lengthen_the_restart_guard() {
    let fleet = Fleet::new();
    let job = start_job(&fleet, "");
    for node in &fleet.nodes {
        node.kill();
        node.revive(Memory::Keep).unwrap();
    }

    end_with(job, 0).assert_code(0);

    assert_kept(&fleet);
}

/// The guard lasts for 11 s, which is more than two of these TTLs.
#[test]
fn the_attempts_to_keep_the_lock_outlast_a_restart_guard() {
    let fleet = Fleet::new();
    let job = start_job(&fleet, &short_ttl());
    for node in &fleet.nodes {
        node.kill();
        node.revive(Memory::Keep).unwrap();
    }

    end_with(job, 0).assert_code(0);

    assert_kept(&fleet);
}

#[test]
fn a_lock_that_cannot_be_kept_is_reported() {
    let fleet = Fleet::new();
    let job = start_job(&fleet, &format!("--quiet {}", short_ttl()));
    for node in &fleet.nodes[..3] {
        node.kill();
    }

    let ended = end_with(job, 0);

    ended.assert_code(70);
    ended.assert_stderr_contains(MAY_RUN_AGAIN);
    ended.assert_stderr_contains(&fleet.nodes[0].addr().to_string());
}

#[test]
fn a_signal_ends_the_attempts_to_keep_the_lock() {
    let fleet = Fleet::new();
    let mut job = start_job(&fleet, "--ttl 10m");
    fleet.set_condition(Some(&Condition::Noreplicas));
    job.type_in("0\n");
    until("an attempt", || attempts_to_keep(&fleet) > 0);

    job.signal(Signal::TERM);

    let ended = job.finish();
    ended.assert_code(70);
    ended.assert_stderr_contains(MAY_RUN_AGAIN);
}

#[test]
fn quiet_reports_an_earlier_job_that_still_runs_but_no_kept_lock() {
    for (name, age, options, is_reported) in [
        ("web-1", 0, "", false),
        ("web-1", 600, "", true),
        ("web-1", 600, "--max-hold 30m", false),
        ("web-1", 1_900, "--max-hold 30m", true),
        ("web-1", 600, "--at-least 30m", false),
        ("web-1", 1_900, "--at-least 30m", true),
        ("succeeded:web-1", 1_900, "", false),
        ("succeeded:web-1", 1_900, "--at-least 30m --ttl 10m", false),
    ] {
        let fleet = Fleet::new();
        let since = UNIX_EPOCH.elapsed().unwrap().as_secs() - age;
        let value = format!("{}:{name} {since}", "a".repeat(40));
        for node in &fleet.nodes {
            node.with(|server, now| server.put(b"job", value.as_bytes(), Some(HOUR / 60), now));
        }

        let skipped = attempt(&fleet, options);

        skipped.assert_code(75);
        if is_reported {
            assert_contains!(skipped.stderr, "is held by web-1");
        } else {
            assert_eq!(skipped.stderr, "", "{name} {age} {options}");
        }
    }
}

#[test]
fn senseless_combinations_are_refused_before_the_command_runs() {
    let fleet = Fleet::new();

    for (options, cause) in [
        ("0", "above 0"),
        ("1h --at-least 1h", "longer than --at-least"),
        ("1h --restart-guard 1m", "longer than --restart-guard"),
        ("500y", "at most"),
        ("1h --shared", "--shared"),
        ("1h --slots 2", "--slots"),
        ("1h --reentrant", "--reentrant"),
    ] {
        let refused = outcome(fleet.run(&format!("--keep-on-success {options} job -- echo ran")));

        refused.assert_code(64);
        refused.assert_stdout("");
        refused.assert_stderr_contains("--keep-on-success");
        refused.assert_stderr_contains(cause);
    }
}

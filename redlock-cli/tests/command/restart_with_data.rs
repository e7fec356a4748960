//! How the subcommands wait for and describe a server that has loaded keys at its start.

use std::time::Duration;

use redlock_sim::{Memory, TcpNode};
use redlock_test::assert_contains;
use serde_json::Value;

use crate::check::{assert_verdict_on, check};
use crate::guard::{assert_fits_80_columns, on, status};
use crate::support::{Fleet, Running, TIMEOUT, in_parallel, redlock};

/// Gives the node a key of another client, and then restarts it.
fn restart(node: &TcpNode, key: &str, ttl: Duration, memory: Memory) {
    let value = format!("{}:web-1", "a".repeat(40));
    node.with(|server, now| server.put(key.as_bytes(), value.as_bytes(), Some(ttl), now));
    node.kill();
    node.revive(memory).unwrap();
}

#[test]
fn a_long_lock_is_refused_with_the_remedies_and_a_default_one_is_postponed() {
    let fleet = Fleet::new();
    let url = fleet.url(0);
    restart(&fleet.nodes[0], "other", TIMEOUT, Memory::Keep);

    let free = status(&url, "job");
    assert_eq!(free["state"], "free");
    assert_eq!(free["nodes"][0]["guard"]["reason"], "started");
    assert_eq!(free["nodes"][0]["acquire_guard"]["reason"], "restarted");
    assert!(free["acquire_delay_ms"].as_u64() > Some(600_000), "{free}");
    for line in ["status job", "status --slots 2 job"] {
        let shown = on(&url, line);
        shown.assert_code(0);
        shown.assert_stdout_contains("is free; `redlock acquire` (TTL 10m) cannot get it");
        let first_line = shown.stdout.lines().next().unwrap();
        assert_contains!(first_line, "has restarted recently");
    }
    let (_, report) = check(std::slice::from_ref(&url), "--sampling 0 --ttl 10m");
    assert_verdict_on(&report, 0, "restart-guard", "note", "restarted recently");
    let checked = on(&url, "check --sampling 0 --ttl 10m").stdout;
    assert_contains!(checked.lines().next().unwrap(), "has restarted recently");
    assert!(!checked.contains("shorter"), "{checked}");

    in_parallel(
        ["acquire -n a", "acquire -qn b", "run -n c -- true"],
        |line| {
            let ended = on(&url, line);
            if line.starts_with("run") {
                return ended.assert_code(0);
            }

            ended.assert_code(69);
            ended.assert_stderr_contains("the restart guard has not ended");
            for remedy in ["?durable=true", "?guard=off", "--restart-guard 0"] {
                ended.assert_stderr_contains(remedy);
            }
            for harmful in ["shorter", "--at-least", "restart_guard"] {
                assert!(!ended.stderr.contains(harmful), "{ended:?}");
            }
            if let Some((announcement, _)) = ended.stderr.split_once("redlock: cannot") {
                assert_fits_80_columns(announcement);
            }
        },
    );
}

#[test]
fn the_announced_delay_ends_with_the_last_guard_that_a_quorum_needs() {
    let fleet = Fleet::new();
    let urls = [0, 1, 2].map(|node| fleet.url(node)).join(",");
    restart(&fleet.nodes[0], "other", TIMEOUT, Memory::Keep);
    restart(&fleet.nodes[1], "other", TIMEOUT, Memory::Lose);

    let delay = status(&urls, "job")["acquire_delay_ms"].as_u64().unwrap();
    assert!(delay <= 12_000, "{delay}");

    let job = Running::start(redlock(&format!("acquire --node {urls} job")));
    let announcement = job.stderr_line();
    let ended = job.finish();

    ended.assert_code(0);
    let (_, rest) = announcement.split_once("is delayed by ").unwrap();
    let (seconds, _) = rest.split_once("s:").unwrap();
    let announced: f64 = seconds.parse().unwrap();
    let excess = ended.took.as_secs_f64() - announced;
    assert!((-0.1..5.0).contains(&excess), "{announcement} {ended:?}");
    assert_eq!(status(&urls, "job")["acquire_delay_ms"], Value::Null);
}

/// The guard lasts for 18 s. By then, the key of the host that has run the job `done` is gone.
#[test]
fn a_host_waits_for_the_guard_unless_it_would_then_repeat_a_job() {
    let fleet = Fleet::new();
    let url = fleet.url(0);
    restart(
        &fleet.nodes[0],
        "done",
        Duration::from_secs(12),
        Memory::Keep,
    );

    in_parallel(
        [("done", 75, ""), ("due", 0, "ran\n")],
        |(job, code, output)| {
            let ended = on(
                &url,
                &format!("run -qn --ttl 16s --at-least 30s {job} -- echo ran"),
            );

            ended.assert_code(code);
            ended.assert_stdout(output);
            ended.assert_stderr("");
        },
    );
}

#[test]
fn a_refusal_names_a_wait_that_outlasts_the_guard_and_an_override_that_works() {
    let fleet = Fleet::new();
    let url = fleet.url(0);
    restart(&fleet.nodes[0], "other", TIMEOUT, Memory::Keep);

    // The guard lasts for 23 min 6 s.
    let refused = on(&url, "acquire -qn --ttl 21m job");

    refused.assert_code(69);
    let (_, advice) = refused.stderr.split_once("  to outlast").unwrap();
    assert_fits_80_columns(advice);
    assert_contains!(advice, "--wait 24m");
    assert_contains!(advice, "no earlier holder can still be working");
    assert_contains!(advice, "this one command with --restart-guard 0");
    on(&url, "acquire -qn --ttl 21m --restart-guard 0 job").assert_code(0);
}

/// The keys expire during the guard of 11 s, or 18 s with the longer TTL.
#[test]
fn a_try_is_busy_if_a_guarded_server_shows_a_holder() {
    let fleet = Fleet::new();
    let url = fleet.url(0);
    for key in ["held", "pool:0"] {
        restart(&fleet.nodes[0], key, Duration::from_secs(10), Memory::Keep);
    }

    let cases = [
        ("held", 75),
        ("--shared held", 75),
        ("--ttl 16s held", 75),
        ("--slots 1 pool", 75),
        ("--slots 2 pool", 0),
        ("free", 0),
    ];
    in_parallel(cases, |(options, code)| {
        let ended = on(&url, &format!("run -n {options} -- true"));

        ended.assert_code(code);
        assert_eq!(ended.stderr.contains("web-1"), code == 75, "{ended:?}");
    });
}

/// The client is connected before it knows that the guards rule out a quorum.
#[test]
fn a_try_is_busy_if_a_slow_node_shows_the_guard_and_the_holder() {
    let fleet = Fleet::new();
    let urls = [0, 1, 2].map(|node| fleet.url(node)).join(",");
    for node in &fleet.nodes[1..3] {
        restart(node, "held", Duration::from_secs(10), Memory::Keep);
    }
    fleet.nodes[2].set_delay(Duration::from_millis(100));

    on(&urls, "run -n held -- true").assert_code(75);
}

/// The guard lasts for 44 s, which is too long for a plain try.
#[test]
fn keep_on_success_waits_for_the_guard() {
    let fleet = Fleet::new();
    let url = fleet.url(0);
    restart(&fleet.nodes[0], "other", TIMEOUT, Memory::Keep);

    let line = format!("run -qn --node {url} --ttl 40s --keep-on-success 1h kept -- echo ran");
    let job = Running::start(redlock(&line));
    on(&url, "run -qn --ttl 40s plain -- true").assert_code(69);
    // This one ends with the guard of a shorter TTL, after 22 s.
    on(&url, "run -qn --ttl 20s short -- true").assert_code(0);

    let ended = job.finish();
    ended.assert_code(0);
    ended.assert_stdout("ran\n");
}

/// The node has been up for 12 s, so its guard ends within the period.
#[test]
fn keep_on_success_does_not_wait_for_an_explicit_guard() {
    let fleet = Fleet::new();

    let line = "run -qn --restart-guard 40s --keep-on-success 40s job -- true";
    on(&fleet.url(0), line).assert_code(69);
}

#[test]
fn extend_and_release_outlast_a_restart_unless_they_have_a_timeout() {
    const DOWNTIME: Duration = Duration::from_secs(12);

    let fleet = Fleet::new();
    let url = fleet.url(0);
    let [extended, released] = ["a", "b"].map(|name| on(&url, &format!("acquire {name}")).stdout);
    let start = |line: String| Running::start(redlock(&format!("{line} --node {url}")));

    fleet.nodes[0].kill();
    let patient = [format!("extend {extended}"), format!("release {released}")].map(start);
    let limited = start(format!("extend --timeout {DOWNTIME:?} {extended}")).finish();
    fleet.nodes[0].revive(Memory::Keep).unwrap();

    limited.assert_code(69);
    for command in patient {
        command.finish().assert_code(0);
    }
}

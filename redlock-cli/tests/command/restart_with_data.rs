//! How the subcommands wait for and describe a server that has loaded keys at its start.

use std::time::Duration;

use redlock_sim::{Memory, TcpNode};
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
        shown.assert_stdout_contains("has restarted recently");
    }
    let (_, report) = check(std::slice::from_ref(&url), "--sampling 0 --ttl 10m");
    assert_verdict_on(&report, 0, "restart-guard", "note", "restarted recently");

    in_parallel(
        ["acquire -n a", "acquire -qn b", "run -n c -- true"],
        |line| {
            let ended = on(&url, line);
            if line.starts_with("run") {
                return ended.assert_code(0);
            }

            ended.assert_code(69);
            ended.assert_stderr_contains("the restart guard has not ended");
            for remedy in ["shorter", "?durable=true", "?guard=off"] {
                ended.assert_stderr_contains(remedy);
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

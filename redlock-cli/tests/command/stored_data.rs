//! The data of every stored format opens. The keys and tokens are literals, and must never change.

use std::time::UNIX_EPOCH;

use redlock_test::{RealCluster, RealServer, programs, requires};

use crate::support::{Outcome, outcome, redlock};

const HOLDER: &str = "9f3c2a7be1d04c58a06e5b17c4d2f98300000001:holder";
/// Ahead of any real clock, so that only the counter can explain the next fencing token.
const COUNTER: &str = "5000000000000007";
const NEXT_FENCE: &str = "5000000000000008";

fn server() -> RealServer {
    RealServer::start(programs().last().unwrap(), &[])
}

#[track_caller]
fn expect(code: i32, url: &str, line: &str) -> Outcome {
    let mut command = redlock(line);
    command.env("REDLOCK_NODES", url);

    let result = outcome(command);
    result.assert_code(code);
    result
}

fn next_fence(url: &str) -> String {
    let variables = expect(0, url, "run -n --fenced job -- env").stdout;
    let mut lines = variables.lines();
    let fence = lines.find_map(|line| line.strip_prefix("REDLOCK_FENCE="));
    fence.unwrap().to_owned()
}

/// Returns the Unix time in ten minutes, in milliseconds.
fn later() -> String {
    (UNIX_EPOCH.elapsed().unwrap().as_millis() + 600_000).to_string()
}

#[requires(servers)]
#[test]
fn format_1_has_lock_keys_and_fence_counters() {
    let server = server();
    let url = server.url();
    server.ok(&["SET", "job", HOLDER, "PX", "600000"]);
    server.ok(&["SET", "job:fence", COUNTER]);

    expect(75, &url, "run -n job -- true").assert_stderr_contains("held by holder");

    assert_eq!(server.integer(&["DEL", "job"]), 1);
    assert_eq!(next_fence(&url), NEXT_FENCE);
}

#[requires(servers)]
#[test]
fn format_2_adds_queues_and_transfer_tokens() {
    const TOKEN: &str = "fenced,900000,9f3c2a7be1d04c58a06e5b17c4d2f98300000001:holder,a%2cb";
    const WAITER: &str = "00112233445566778899aabbccddeeff00000002:waiter";
    let server = server();
    let url = server.url();
    server.ok(&["SET", "a,b", HOLDER, "PX", "600000"]);
    let (score, expiry) = (format!("-{}", later()), format!("~{WAITER}"));
    let queue = "a,b:redlock-waiting";
    let entry = ["ZADD", queue, "1000000001", WAITER, &score, &expiry];
    assert_eq!(server.integer(&entry), 2);

    expect(0, &url, "status a,b").assert_stdout_contains("waiter");

    expect(0, &url, &format!("extend {TOKEN}"));
    assert!(server.integer(&["PTTL", "a,b"]) > 600_000);
    expect(0, &url, &format!("release {TOKEN}"));
    expect(70, &url, &format!("release {TOKEN}"));
}

#[requires(servers)]
#[test]
fn format_3_adds_reader_leases_and_repair_placeholders() {
    const READER: &str = "00112233445566778899aabbccddeeff00000003+shared:old-reader";
    let server = server();
    let url = server.url();
    server.ok(&["SET", "job", "redlock-readers", "PX", "600000"]);
    let lease = ["ZADD", "job:redlock-readers", &later(), READER];
    assert_eq!(server.integer(&lease), 1);

    expect(0, &url, "run -n --shared job -- true");
    expect(75, &url, "run -n job -- true").assert_stderr_contains("old-reader");

    let placeholder = format!("{HOLDER}:repair-0123456789abcdef");
    server.ok(&["SET", "other", &placeholder, "PX", "600000"]);
    expect(75, &url, "run -n other -- true");
}

#[requires(servers)]
#[test]
fn format_3_adds_the_helper_keys_of_a_cluster() {
    let cluster = RealCluster::start(programs().last().unwrap(), 1, 0);
    cluster.servers[0].ok(&["SET", "{job}::fence", COUNTER]);

    assert_eq!(next_fence(&cluster.url()), NEXT_FENCE);
}

//! How the subcommands wait for and describe a server that has evicted keys.

use std::time::Duration;

use redlock_test::{RealServer, durable, requires};
use serde_json::Value;

use crate::check::{assert_verdict_on, check};
use crate::guard::{
    assert_fits_80_columns, assert_shows_no_countdown, guard_in_status, on, start, status,
};
use crate::support::{in_parallel, until};

const EVICTION_KEY: &str = "redlock:evicted:redlock-promoted";

fn cache() -> RealServer {
    start(&["--maxmemory-policy", "volatile-lru", "--maxmemory", "1gb"])
}

/// Makes the server evict all its keys, and at least one.
fn evict(server: &RealServer) {
    server.ok(&["SET", "page", "cached", "EX", "600"]);
    server.ok(&["CONFIG", "SET", "maxmemory", "1"]);
    until("the eviction", || server.integer(&["DBSIZE"]) == 0);
    server.ok(&["CONFIG", "SET", "maxmemory", "1gb"]);
}

/// Changes the key in which a client has dated the eviction. Its TTL counts down from 3,650 days.
fn set_age_of_eviction(server: &RealServer, age: Duration) {
    let ttl = (3_650 * 86_400 - age.as_secs()).to_string();
    assert_eq!(server.integer(&["EXPIRE", EVICTION_KEY, &ttl]), 1);
}

#[requires(servers)]
#[test]
fn an_eviction_is_an_outage_unless_the_server_shows_a_holder() {
    let server = cache();
    let urls = [server.url()];
    let [url] = &urls;
    on(url, "acquire -n evicted").assert_code(0);
    let (_, report) = check(&urls, "--sampling 0");
    assert_verdict_on(&report, 0, "eviction", "note", "no new lock");

    evict(&server);
    server.ok(&["SET", "held", "rival", "EX", "600"]);

    in_parallel(["-n evicted", "-qn evicted"], |options| {
        let refused = on(url, &format!("acquire {options}"));
        refused.assert_code(69);
        for words in [
            "once no holder is working, move all clients at once to a separate server",
            "noeviction if the server is no cache",
            "keeps evicting",
            "this one command with --wait 1",
            "this one command with ?guard=off",
        ] {
            refused.assert_stderr_contains(words);
        }
        // The first has no effect on this guard, and `acquire` lacks the second.
        for flag in ["--restart-guard", "--at-least"] {
            assert!(!refused.stderr.contains(flag), "{refused:?}");
        }
    });
    on(url, "acquire -n held").assert_code(75);
    assert_eq!(guard_in_status(url, "evicted")["reason"], "evicted");
    let (_, report) = check(&urls, "--sampling 0 --ttl 10m");
    assert_verdict_on(&report, 0, "eviction", "warning", "while it keeps evicting");
    assert_verdict_on(
        &report,
        0,
        "restart-guard",
        "note",
        "no lock from it for 10m",
    );

    for (number, option) in ["eviction=allow", "guard=off"].into_iter().enumerate() {
        let allowing = format!("{url}&{option}");
        on(&allowing, &format!("acquire -n evicted{number}")).assert_code(0);
        let (_, report) = check(&[allowing], "--sampling 0");
        let finding = format!("{option}, a held lock can then be granted again");
        assert_verdict_on(&report, 0, "eviction", "warning", &finding);
        assert_eq!(report["nodes"][0]["guard"], Value::Null);
    }
}

#[requires(servers)]
#[test]
fn the_first_client_waits_out_an_eviction_and_dates_it_for_the_others() {
    let server = cache();
    let url = server.url();
    evict(&server);
    assert_shows_no_countdown(&url);

    let first = on(&url, "run -n job -- true");
    first.assert_code(0);
    first.assert_stderr_contains("a cache that keeps evicting grants no lock");
    assert_fits_80_columns(&first.stderr);
    assert!(first.took > Duration::from_secs(10), "{first:?}");

    let second = on(&url, "run -n job -- true");
    second.assert_code(0);
    second.assert_stderr("");

    // The guard has ended for the TTL of `run`, but not for that of `acquire`.
    let free = status(&url, "job");
    assert_eq!(free["state"], "free");
    assert_eq!(free["nodes"][0]["guard"], Value::Null);
    assert_eq!(free["nodes"][0]["acquire_guard"]["reason"], "evicted");
    on(&url, "status job").assert_stdout_contains("cannot get it for at least 10m");
    assert!(!on(&url, "list").stdout.contains(EVICTION_KEY));

    set_age_of_eviction(&server, Duration::from_hours(1));
    assert_eq!(status(&url, "job")["acquire_delay_ms"], Value::Null);
    on(&url, "run -n --at-least 10m nightly -- true").assert_code(0);
    on(&url, "acquire -n job").assert_code(0);
}

/// The guard outlasts `--at-least`, and so the key of the first host.
#[requires(servers)]
#[test]
fn a_host_does_not_wait_out_an_eviction_to_repeat_a_job() {
    let server = cache();
    let url = server.url();

    let [short, long] =
        ["8s short", "20s long"].map(|it| format!("run -qn --at-least {it} -- echo ran"));
    on(&url, &short).assert_stdout("ran\n");
    on(&url, &long).assert_stdout("ran\n");
    evict(&server);

    on(&url, &short).assert_code(69);

    // For a host that starts later, the rest of the guard is shorter than `--at-least`.
    set_age_of_eviction(&server, Duration::from_secs(8));
    on(&url, &long).assert_code(69);
}

#[requires(servers)]
#[test]
fn the_rules_that_date_an_eviction_are_named() {
    let server = cache();
    let rules = "ACL SETUSER app on >pw ~job* ~redlock-check* ~redlock:redlock-promoted &* +@all";
    server.ok(&Vec::from_iter(rules.split(' ')));
    let urls = [durable(&format!("redis://app:pw@{}", server.addr()))];
    let [url] = &urls;
    let (_, report) = check(&urls, "--sampling 0");
    assert_verdict_on(&report, 0, "rights", "note", "Grant ~redlock:*.");

    evict(&server);

    let refused = on(url, "acquire -n job");
    refused.assert_code(69);
    refused.assert_stderr_contains("has evicted keys at an unknown time");
    refused.assert_stderr_contains("~redlock:* (after any key prefix) to date evictions");
    assert_eq!(guard_in_status(url, "job")["reason"], "undated-eviction");
    on(url, "status job").assert_stdout_contains("its guard starts again for each new client");
    let (_, report) = check(&urls, "--sampling 0");
    assert_verdict_on(&report, 0, "rights", "warning", "Grant ~redlock:*.");

    server.ok(&["ACL", "SETUSER", "app", "~redlock:*"]);
    let (_, report) = check(&urls, "--sampling 0");
    assert_verdict_on(&report, 0, "rights", "ok", "");
}

//! `redlock check` on real Sentinels that cannot fail over, or whose failovers a client would
//! notice too late.

use std::time::{Duration, Instant};

use redlock_test::{RealServer, SentinelGroup, converge, on_each_product, programs, requires};

use crate::check::{assert_verdict_on, check, verdict_on};
use crate::support::in_parallel;

#[track_caller]
fn assert_routing(url: &str, severity: &str, words: &str) {
    let (outcome, json) = check(&[url.to_owned()], "--sampling 0");
    outcome.assert_usable();
    assert_verdict_on(&json, 0, "routing", severity, words);

    let (_, text) = verdict_on(&json, 0, "routing");
    assert_eq!(text.contains("two holders"), severity != "ok", "{text}");
}

#[requires(servers)]
#[test]
fn a_rule_that_one_sentinel_denies_is_named() {
    const USER: &str =
        "ACL SETUSER locks reset resetchannels on >pw +sentinel|get-master-addr-by-name";
    const RULES: [&str; 5] = [
        "+sentinel|master",
        "+subscribe",
        "&+switch-master",
        "&+promoted-slave",
        "&+try-failover",
    ];
    let grant_all_but = |sentinel: &RealServer, missing: &str| {
        let words = USER.split(' ').chain(RULES).filter(|it| *it != missing);
        sentinel.ok(&words.collect::<Vec<_>>());
    };

    on_each_product(|program| {
        let group = SentinelGroup::start(program);
        let url = group.plain_url() + "?sentinel_username=locks&sentinel_password=pw";
        for sentinel in &group.sentinels {
            grant_all_but(sentinel, "");
        }
        assert_routing(&url, "ok", "");

        let sentinel = &group.sentinels[1];
        for rule in RULES {
            grant_all_but(sentinel, rule);
            let finding = if rule == "+sentinel|master" {
                format!("{} cannot be used: NOPERM", sentinel.addr())
            } else {
                format!("{} denies {rule} to this user", sentinel.addr())
            };

            // Clients use the other two Sentinels.
            let (outcome, json) = check(std::slice::from_ref(&url), "--sampling 0");
            outcome.assert_usable();
            assert_verdict_on(&json, 0, "routing", "warning", &finding);
            assert_verdict_on(&json, 0, "routing", "warning", rule);
        }
    });
}

#[requires(servers)]
#[test]
fn every_running_sentinel_must_be_listed_and_accept_subscriptions() {
    let program = programs().last().unwrap();
    let group = SentinelGroup::start(program);
    let primary = &group.servers[0];
    let port = primary.addr().port().to_string();
    let url = group.plain_url();

    let others = ["HELLO", "SUBSCRIBE"].map(|command| {
        let args = ["--rename-command", command, "renamed", "--sentinel"];
        let sentinel = RealServer::start(program, &args);
        sentinel.ok(&["SENTINEL", "MONITOR", "locks", "127.0.0.1", &port, "2"]);
        sentinel
    });
    converge("the group knows the new Sentinels", || {
        let info = group.sentinels[0].text(&["INFO", "sentinel"]);
        info.contains("sentinels=5")
    });
    assert_routing(&url, "warning", "3 of 5 running Sentinels");

    // Of two warnings, the one on the last Sentinel in the URL is asserted.
    let [resp2, no_subscribe] = others.each_ref().map(RealServer::addr);
    let with = |first, last| url.replace("/locks", &format!(",{first},{last}/locks"));
    let finding = format!("{resp2} speaks only RESP2");
    assert_routing(&with(no_subscribe, resp2), "warning", &finding);
    let finding = format!("{no_subscribe} refuses a command");
    assert_routing(&with(resp2, no_subscribe), "warning", &finding);

    // The group remembers the stopped Sentinels.
    drop(others);
    assert_routing(&url, "ok", "");
    primary.ok(&["ACL", "SETUSER", "default", "-pubsub"]);
    assert_routing(&url, "note", "3 of 5 known Sentinels");
}

#[requires(servers)]
#[test]
fn a_group_that_cannot_fail_over_gets_a_warning() {
    const DISCOVERY_TIME: Duration = Duration::from_secs(5);

    let faults: [fn(&SentinelGroup); 3] = [
        // The Sentinels cannot find each other.
        |group| {
            for server in &group.servers {
                server.ok(&["ACL", "SETUSER", "default", "resetchannels"]);
            }
            for sentinel in &group.sentinels {
                sentinel.integer(&["SENTINEL", "RESET", "locks"]);
            }
        },
        // They cannot log in to the servers.
        |group| {
            for server in &group.servers {
                server.ok(&["ACL", "SETUSER", "default", "off"]);
                server.integer(&["CLIENT", "KILL", "USER", "default"]);
            }
        },
        // Too few of them run.
        |group| {
            group.sentinels[1].kill();
            group.sentinels[2].kill();
        },
    ];

    in_parallel(faults, |fault| {
        let group = SentinelGroup::start(programs().last().unwrap());
        let sentinel = group.sentinels[0].addr();
        let urls = [format!("redis+sentinel://operator:sesame@{sentinel}/locks")];
        let has_warning = || {
            let (_, json) = check(&urls, "--ttl 2m");
            let (severity, text) = verdict_on(&json, 0, "failover");
            severity == "warning" && text.contains("cannot replace the primary")
        };
        assert!(!has_warning());

        fault(&group);

        converge("the check warns", has_warning);

        // A Sentinel that was reset knows no others, like a healthy one that has just started.
        let reset = Instant::now();
        group.sentinels[0].integer(&["SENTINEL", "RESET", "locks"]);
        assert!(!has_warning() || reset.elapsed() >= DISCOVERY_TIME);
    });
}

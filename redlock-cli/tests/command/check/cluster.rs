//! `redlock check` on a real cluster of which clients can reach only a part.

use redlock_test::{RealCluster, converge, programs, requires};

use crate::check::{assert_verdict_on, check};

/// The key prefixes that put all locks on the first and on the second of two primaries.
const ON_FIRST: &str = "--key-prefix {b}";
const ON_SECOND: &str = "--key-prefix {a}";

#[requires(servers)]
#[test]
fn a_primary_that_clients_cannot_address_is_a_problem_if_it_can_own_locks() {
    let program = programs().last().unwrap();
    // The engine rejects a hostname that ends in a number. Unlike `?`, every version can announce it.
    let members = [&[][..], &["--cluster-announce-ip", "127.1"]];
    let members = members.map(|args| RealCluster::start_member(program, args));
    let cluster = RealCluster::join(program, members.into(), 2);
    let first = &cluster.servers[0];
    converge("the address is known", || {
        first.text(&["CLUSTER", "NODES"]).contains(" 127.1:")
    });

    let socket = format!("unix://{}", first.socket().display());
    for (url, prefix, words) in [
        (first.plain_url(), "", "no address that"),
        (first.plain_url(), ON_SECOND, "no address that"),
        (socket.clone(), "", "Unix socket"),
    ] {
        let (outcome, json) = check(&[url], &format!("--sampling 0 {prefix}"));
        outcome.assert_code(69);
        assert_verdict_on(&json, 0, "routing", "problem", words);
    }

    for url in [first.plain_url(), socket] {
        let (outcome, _) = check(&[url], &format!("--sampling 0 {ON_FIRST}"));
        outcome.assert_usable();
    }
}

#[requires(servers)]
#[test]
fn the_only_primary_needs_no_usable_address_if_the_url_leads_to_it() {
    let program = programs().last().unwrap();
    let members = [&["--cluster-announce-ip", "127.1"][..], &[]];
    let members = members.map(|args| RealCluster::start_member(program, args));
    let cluster = RealCluster::join(program, members.into(), 1);
    let primary = &cluster.servers[0];
    let replica = &cluster.servers[1];
    converge("the address is known", || {
        replica.text(&["CLUSTER", "NODES"]).contains(" 127.1:")
    });

    for (server, code, severity) in [(primary, 1, "warning"), (replica, 69, "problem")] {
        let (outcome, json) = check(&[server.plain_url()], "--sampling 0");
        outcome.assert_code(code);
        assert_verdict_on(&json, 0, "routing", severity, "no address that");
    }
}

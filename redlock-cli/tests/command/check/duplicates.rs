//! `redlock check` on several addresses of one server, pool or cluster that has no run ID.

use std::sync::Arc;

use redlock_test::{
    Proxy, RealCluster, RealServer, Twemproxy, on_each_product, permissions, programs, requires,
};

use crate::check::{assert_verdict_on, check};

fn without_info() -> RealServer {
    let server = RealServer::start(programs().last().unwrap(), &[]);
    server.ok(&["ACL", "SETUSER", "default", "-info"]);
    server
}

#[track_caller]
fn assert_no_keys(servers: &[RealServer]) {
    for server in servers {
        assert_eq!(server.integer(&["DBSIZE"]), 0);
    }
}

#[requires(servers)]
#[test]
fn a_second_address_is_a_problem_and_another_database_is_named_as_a_limit() {
    let servers = [without_info(), without_info()];
    let aliases = servers.each_ref().map(|server| Proxy::start(server.addr()));
    let other_database = format!("{}/1", aliases[0].url());

    let urls = [
        servers[0].plain_url(),
        servers[1].plain_url(),
        aliases[1].url(),
        other_database,
    ];
    let (_, json) = check(&urls, "--restart-guard 0");

    let finding = format!("the same server as {}", servers[1].plain_url());
    assert_verdict_on(&json, 2, "identity", "problem", &finding);
    for node in [0, 1, 3] {
        assert_verdict_on(&json, node, "identity", "note", "another database");
    }
    assert_eq!(json["usable"], 3);
    assert_no_keys(&servers);
}

#[requires(servers)]
#[test]
fn the_permissions_of_basic_locks_are_enough() {
    on_each_product(|program| {
        let server = RealServer::start(program, &[]);
        let alias = Proxy::start(server.addr());
        let rules = permissions::minimal(program).join(" ");
        let acl = format!("ACL SETUSER default resetkeys ~lock:* -@all {rules} -info");
        server.ok(&acl.split(' ').collect::<Vec<_>>());

        let (outcome, json) = check(&[server.plain_url(), alias.url()], "--key-prefix lock:");

        outcome.assert_code(69);
        assert_verdict_on(&json, 1, "identity", "problem", "the same server as");
        assert_no_keys(&[server]);
    });
}

#[requires(servers)]
#[test]
fn members_of_one_cluster_are_duplicates() {
    let cluster = RealCluster::start(programs().last().unwrap(), 3, 0);
    for server in &cluster.servers {
        server.ok(&["ACL", "SETUSER", "default", "-@dangerous"]);
    }
    let urls: Vec<String> = cluster.servers.iter().map(RealServer::plain_url).collect();

    let (outcome, json) = check(&urls, "");

    outcome.assert_code(69);
    for node in [1, 2] {
        assert_verdict_on(&json, node, "identity", "problem", "redis+cluster://");
    }
    assert_no_keys(&cluster.servers);
}

#[requires(twemproxy)]
#[test]
fn addresses_of_one_pool_are_duplicates() {
    let pool = Twemproxy::without_hash_tag();
    let alias = Proxy::start(pool.url().trim_start_matches("redis://").parse().unwrap());

    let (outcome, json) = check(&[pool.url(), alias.url()], "");

    outcome.assert_code(69);
    assert_verdict_on(&json, 1, "identity", "problem", &pool.url());
    assert_no_keys(&pool.backends);
}

#[requires(servers)]
#[test]
fn a_probe_key_that_is_lost_or_rejected_proves_nothing() {
    /// Only the probe key has this TTL.
    const PROBE: &str = "PX\r\n$5\r\n30000\r\n";

    let server = Arc::new(without_info());
    let operator = Arc::clone(&server);
    let alias = Proxy::with_filter(move || {
        let operator = Arc::clone(&operator);
        move |_, bytes: &[u8]| {
            if String::from_utf8_lossy(bytes).contains(PROBE) {
                operator.ok(&["FLUSHALL"]);
                operator.ok(&["ACL", "SETUSER", "default", "-set"]);
            }
            true
        }
    });
    alias.set_target(Some(server.addr()));

    let (_, json) = check(&[server.plain_url(), alias.url()], "");

    for node in [0, 1] {
        assert_verdict_on(&json, node, "identity", "note", "not checked");
    }
}

//! `redlock check` on the real servers that a failover could promote.

use std::path::Path;

use redlock_test::{
    RealCluster, RealServer, await_replication, converge, on_each_product, programs, requires,
};

use crate::check::{assert_verdict_on, check};
use crate::check_maintenance::severity_of;

const STALE: &str = "is not replicating";

#[track_caller]
fn run(server: &RealServer, line: &str) {
    server.ok(&line.split(' ').collect::<Vec<_>>());
}

#[track_caller]
fn await_info(server: &RealServer, words: &str) {
    converge(words, || server.text(&["INFO"]).contains(words));
}

fn follow(replica: &RealServer, primary: &RealServer) {
    run(
        replica,
        &format!("REPLICAOF 127.0.0.1 {}", primary.addr().port()),
    );
}

/// Starts a Sentinel for a primary and its replicas. It cannot reach its quorum for a failover.
fn monitor(program: &Path, servers: &[RealServer]) -> RealServer {
    let sentinel = RealServer::start(program, &["--sentinel"]);
    let port = servers[0].addr().port();
    run(
        &sentinel,
        &format!("SENTINEL MONITOR locks 127.0.0.1 {port} 2"),
    );
    await_info(&sentinel, &format!("slaves={}", servers.len() - 1));
    sentinel
}

fn url_of(sentinel: &RealServer) -> String {
    format!("redis+sentinel://{}/locks", sentinel.addr())
}

fn stale(server: &RealServer) -> String {
    format!("{} {STALE}", server.addr())
}

#[requires(servers)]
#[test]
fn an_unlisted_replica_hides_no_stale_one_and_is_asked_too() {
    let program = programs().last().unwrap();
    let servers = RealServer::start_replicated(program);
    let [primary, replica, backup] = &servers;
    run(backup, "CONFIG SET replica-announced no");
    let sentinel = monitor(program, &servers);
    let url = url_of(&sentinel);
    converge("the Sentinel omits the backup", || {
        severity_of("replica-announced", &url) == "note"
    });
    assert_eq!(severity_of(STALE, &url), "nothing");

    // Its link is up, but leads to another primary.
    let [other] = RealServer::start_replicated(program);
    follow(replica, &other);
    await_info(replica, "master_link_status:up");
    assert_eq!(severity_of(&stale(replica), &url), "warning");

    run(primary, "CONFIG SET repl-diskless-sync yes");
    run(primary, "CONFIG SET repl-diskless-sync-delay 600");
    run(backup, "REPLICAOF NO ONE");
    follow(backup, primary);
    await_info(primary, "state=wait_bgsave");
    assert_eq!(severity_of(&stale(backup), &url), "warning");

    run(backup, "CONFIG SET replica-priority 0");
    assert_eq!(severity_of(&stale(backup), &url), "nothing");
}

#[requires(servers)]
#[test]
fn a_replica_that_is_loading_its_snapshot_is_not_replicating() {
    const FILL: &str = "for key = 1, 3000 do redis.call('SET', key, ARGV[1]) end return 0";

    on_each_product(|program| {
        let servers = RealServer::start_replicated(program);
        let [primary, replica] = &servers;
        let sentinel = monitor(program, &servers);

        // Loading takes a minute, and the replica answers commands after each key.
        run(replica, "REPLICAOF NO ONE");
        run(replica, "CONFIG SET key-load-delay 20000");
        run(
            replica,
            "CONFIG SET loading-process-events-interval-bytes 1024",
        );
        run(primary, "CONFIG SET rdbcompression no");
        primary.integer(&["EVAL", FILL, "0", &"x".repeat(1024)]);
        follow(replica, primary);
        await_info(replica, "\nloading:1");
        await_info(primary, "state=online");

        assert_eq!(severity_of(&stale(replica), &url_of(&sentinel)), "warning");
    });
}

#[requires(servers)]
#[test]
fn a_double_entry_is_named_until_the_advice_is_followed() {
    let program = programs().last().unwrap();
    let servers = RealServer::start_replicated(program);
    let [primary, replica] = &servers;
    let sentinel = monitor(program, &servers);
    let url = url_of(&sentinel);
    run(&sentinel, "SENTINEL CONFIG SET resolve-hostnames yes");
    run(&sentinel, "SENTINEL CONFIG SET announce-hostnames yes");

    run(replica, "CONFIG SET replica-announce-ip localhost");
    replica.integer(&["CLIENT", "KILL", "TYPE", "master"]);
    await_info(primary, "ip=localhost");
    await_replication(primary, replica);
    await_info(&sentinel, "slaves=2");

    let port = replica.addr().port();
    let finding = format!("twice, as 127.0.0.1:{port} and as localhost:{port}");
    converge("the check warns", || {
        severity_of(&finding, &url) == "warning"
    });
    assert_eq!(severity_of(STALE, &url), "nothing");
    assert_eq!(severity_of("clocks of 2 servers", &url), "ok");

    sentinel.integer(&["SENTINEL", "RESET", "locks"]);
    assert_eq!(severity_of("one server twice", &url), "nothing");
}

#[requires(servers)]
#[test]
fn a_replica_gets_the_checks_of_a_primary() {
    let program = programs().last().unwrap();
    let servers = RealServer::start_replicated(program);
    let [primary, replica] = &servers;
    let sentinel = monitor(program, &servers);
    let url = url_of(&sentinel);

    // Neither server is durable, which needs only one warning.
    assert_eq!(severity_of(&replica.addr().to_string(), &url), "nothing");
    assert_eq!(severity_of("only on the primary", &url), "nothing");

    run(primary, "CONFIG SET appendonly yes");
    run(replica, "CONFIG SET maxmemory 1gb");
    run(replica, "CONFIG SET maxmemory-policy allkeys-lru");
    run(replica, "CONFIG SET replica-read-only no");
    for risk in [
        "A crash loses all locks",
        "The maxmemory-policy is allkeys-lru",
        "With `replica-read-only no`",
    ] {
        let finding = format!("Replica {}, once promoted: {risk}", replica.addr());
        assert_eq!(severity_of(&finding, &url), "warning", "{finding}");
    }

    run(replica, "ACL SETUSER default -config");
    let unread = format!("not checked on {}", replica.addr());
    assert_eq!(severity_of(&unread, &url), "note");
}

#[requires(servers)]
#[test]
fn a_cluster_replica_is_checked_if_its_shard_can_own_locks() {
    let cluster = RealCluster::start(programs().last().unwrap(), 2, 1);
    let replica = &cluster.servers[cluster.replica_of(cluster.owner("a"))];
    assert_ne!(cluster.owner("a"), cluster.owner("b"));
    run(replica, "CONFIG SET maxmemory-policy allkeys-lru");

    let named = format!("Replica {}", replica.addr());
    for (prefix, severity, words) in [
        ("lock:", "warning", named.as_str()),
        ("{a}:", "warning", named.as_str()),
        ("{b}:", "ok", ""),
    ] {
        let (_, json) = check(&[cluster.url()], &format!("--key-prefix {prefix}"));
        assert_verdict_on(&json, 0, "eviction", severity, words);
    }
}

//! Both versions share the keys that date a promotion and an eviction, and list no such key as a lock.

use crate::fixture::Version::{self, Current, Released};
use crate::fixture::{BOTH_ORDERS, expect_exit};
use redlock_test::{RealCluster, RealServer, Running, converge, eventually, programs};
use serde_json::Value;
use std::process::Command;

/// The TTL of such a key one day after its incident, in seconds.
const A_DAY_OLD: i64 = 3_649 * 86_400;

/// A server that has replaced its primary, or has evicted keys.
struct Target<'a> {
    server: &'a RealServer,
    url: String,
    /// The options and the name of a lock that the server owns.
    lock: &'a str,
}

impl Target<'_> {
    fn command(&self, version: Version, args: &str) -> Command {
        let mut command = version.command(args);
        command.env("REDLOCK_NODES", &self.url);
        command
    }

    /// Returns a job that is refused for an hour after the incident.
    fn job(&self, version: Version) -> Command {
        self.command(version, &format!("run -n --ttl 1h {} -- true", self.lock))
    }

    /// Lets a client date the incident, and then makes that date a day older. Returns its key.
    fn date(&self, version: Version) -> String {
        let _refused = Running::start(self.job(version));
        eventually("the key", || self.server.integer(&["DBSIZE"]) == 1);

        let key = self.server.text(&["RANDOMKEY"]);
        let ttl = A_DAY_OLD.to_string();
        assert_eq!(self.server.integer(&["EXPIRE", &key, &ttl]), 1);
        key
    }

    #[track_caller]
    fn assert_no_lock_is_listed(&self) {
        for version in [Released, Current] {
            let output = expect_exit(&mut self.command(version, "list --json"), 0);
            let json: Value = serde_json::from_str(&output).unwrap();
            assert_eq!(json["locks"], Value::Array(Vec::new()), "{version:?}");
        }
    }

    /// Asserts that each version accepts the date that the other has stored.
    fn assert_date_is_shared(&self) {
        for [writer, reader] in BOTH_ORDERS {
            let key = self.date(writer);

            expect_exit(&mut self.job(reader), 0);

            assert_eq!(self.server.integer(&["DBSIZE"]), 1, "{reader:?}");
            assert!(self.server.integer(&["TTL", &key]) <= A_DAY_OLD);
            self.assert_no_lock_is_listed();
            self.server.integer(&["DEL", &key]);
        }
    }
}

/// Promotes the replica of the shard that owns `{job}`, and returns it.
fn fail_over(cluster: &RealCluster) -> &RealServer {
    let owner = cluster.owner("{job}");
    let replica = &cluster.servers[cluster.replica_of(owner)];

    replica.ok(&["CLUSTER", "FAILOVER", "FORCE"]);
    converge("the old primary is a replica", || {
        let replication = cluster.servers[owner].text(&["INFO", "replication"]);
        replication.contains("role:slave")
    });
    replica
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn versions_accept_each_others_date_of_a_promotion() {
    let [_primary, replica] = RealServer::start_replicated(programs().last().unwrap());
    replica.ok(&["REPLICAOF", "NO", "ONE"]);

    let target = Target {
        server: &replica,
        url: replica.url(),
        lock: "job",
    };
    target.assert_date_is_shared();
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn versions_date_the_promotion_of_a_cluster_member() {
    let cluster = RealCluster::start(programs().last().unwrap(), 3, 1);
    let server = fail_over(&cluster);
    let target = |lock| Target {
        server,
        url: cluster.url(),
        lock,
    };

    target("--key-prefix {job}: a").assert_date_is_shared();
    target("{job}").assert_date_is_shared();
}

#[test]
#[ignore = "needs the released binaries; run `.ci/run compatibility`"]
fn versions_accept_each_others_date_of_an_eviction() {
    let options = ["--maxmemory-policy", "volatile-lru"];
    let server = RealServer::start(programs().last().unwrap(), &options);
    server.ok(&["SET", "page", "cached", "EX", "600"]);
    server.ok(&["CONFIG", "SET", "maxmemory", "1"]);
    eventually("the eviction", || server.integer(&["DBSIZE"]) == 0);
    server.ok(&["CONFIG", "SET", "maxmemory", "1gb"]);

    let target = Target {
        server: &server,
        url: server.url(),
        lock: "job",
    };
    target.assert_date_is_shared();
    assert_eq!(target.date(Current), "redlock:evicted:redlock-promoted");
}

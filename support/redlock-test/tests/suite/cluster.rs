//! Real servers in cluster mode, where keys can move between the servers behind one address.

use crate::adapter::{Adapter, Redlock};
use crate::helpers::now;
use crate::matrix::on_all_versions;
use core::time::Duration;
use redlock_blocking::{Event, ReleaseOutcome};
use redlock_test::{RealServer, Reply, eventually, ms, requires, within};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// The primaries of a cluster, each with an equal share of the slots.
struct Shards(Vec<RealServer>);

/// Retries a command until it succeeds, because cluster state takes time to propagate.
fn ok(server: &RealServer, command: &[&str]) {
    let mut reply = None;
    within(Duration::from_secs(10), || {
        reply = Some(server.ask(command));
        reply == Some(Reply::Line("+OK".into()))
    });
    assert_eq!(reply, Some(Reply::Line("+OK".into())), "{command:?}");
}

fn bulk_string(server: &RealServer, command: &[&str]) -> String {
    match server.ask(command) {
        Reply::Bulk(Some(bulk_string)) => String::from_utf8(bulk_string).unwrap(),
        other => panic!("{command:?}: {other:?}"),
    }
}

fn member(program: &Path) -> RealServer {
    RealServer::start(program, &["--cluster-enabled", "yes", "--cluster-node-timeout", "2000"])
}

/// Joins the servers into one cluster and waits until it is up.
fn introduce(members: &[RealServer]) {
    for other in &members[1..] {
        ok(&members[0], &["CLUSTER", "MEET", "127.0.0.1", &other.addr().port().to_string()]);
    }
    let known = format!("cluster_known_nodes:{}\r\n", members.len());
    eventually("the cluster is up", || {
        members.iter().all(|member| {
            let info = bulk_string(member, &["CLUSTER", "INFO"]);
            info.contains("cluster_state:ok") && info.contains(&known)
        })
    });
}

impl Shards {
    fn start(program: &Path, count: usize) -> Self {
        let members: Vec<RealServer> = (0..count).map(|_| member(program)).collect();
        for (index, member) in members.iter().enumerate() {
            let slots: Vec<String> = (0..16_384)
                .filter(|slot| slot * count / 16_384 == index)
                .map(|slot| slot.to_string())
                .collect();
            let command = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(String::as_str));
            ok(member, &command.collect::<Vec<_>>());
        }
        introduce(&members);
        Self(members)
    }

    fn slot(&self, key: &str) -> (usize, String) {
        let Reply::Line(slot) = self.0[0].ask(&["CLUSTER", "KEYSLOT", key]) else { panic!() };
        let slot: usize = slot[1..].parse().unwrap();
        (slot * self.0.len() / 16_384, slot.to_string())
    }

    /// Moves the slot of `keys` like `redis-cli --cluster reshard`. Calls `halfway` after the keys have moved
    /// but before the slot is reassigned.
    fn reshard(&self, keys: &[&str], from: usize, to: usize, halfway: impl FnOnce()) {
        let (_, slot) = self.slot(keys[0]);
        let id = |index: usize| bulk_string(&self.0[index], &["CLUSTER", "MYID"]);
        ok(&self.0[to], &["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id(from)]);
        ok(&self.0[from], &["CLUSTER", "SETSLOT", &slot, "MIGRATING", &id(to)]);
        let port = self.0[to].addr().port().to_string();
        let migrate = ["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
        ok(&self.0[from], &[&migrate[..], keys].concat());
        halfway();
        for index in [to, from, 3 - to - from] {
            ok(&self.0[index], &["CLUSTER", "SETSLOT", &slot, "NODE", &id(to)]);
        }
    }
}

#[requires(servers)]
#[test]
fn r23_single_shard_cluster_works_as_a_node() {
    on_all_versions(|program| {
        let shards = Shards::start(program, 1);
        let redlock = Adapter::Blocking.connect([shards.0[0].url()]).unwrap();
        let first = redlock.acquire("door").fenced().lock().unwrap();
        assert!(redlock.try_acquire("door").lock().is_err());
        first.extend(Duration::from_secs(20)).unwrap();
        let fence = first.fence();
        first.release().unwrap();
        assert!(redlock.acquire("door").fenced().lock().unwrap().fence() > fence);

        let error = redlock.acquire_all(["a", "b"]).lock().unwrap_err().to_string();
        assert!(error.contains("CROSSSLOT") && error.contains("{locks}:"), "{error}");
        drop(redlock.acquire_all(["{x}a", "{x}b"]).fenced().lock().unwrap());
        let error = redlock.acquire("a}b").fenced().lock().unwrap_err().to_string();
        assert!(error.contains("CROSSSLOT"), "{error}");
        drop(redlock.acquire("a}b").lock().unwrap());

        let error = Adapter::Blocking.connect([shards.0[0].url() + "/1"]).unwrap_err().to_string();
        assert!(error.contains("cannot select the database"), "{error}");
    });
}

/// The address of any primary leads to the same locks.
#[requires(servers)]
#[test]
fn r23_multi_shard_cluster_keeps_all_locks_on_one_shard() {
    on_all_versions(|program| {
        let shards = Shards::start(program, 3);
        let error = Adapter::Blocking.connect([shards.0[0].url()]).unwrap_err().to_string();
        assert!(error.contains("3 shards") && error.contains("{locks}:"), "{error}");

        let clients = [0, 1, 2].map(|member| client_with_hash_tag(&shards.0[member]));
        for redlock in &clients {
            let guard = redlock.try_acquire("door").lock().unwrap();
            assert!(clients.iter().all(|other| other.try_acquire("door").lock().is_err()));
            guard.release().unwrap();
        }

        // Three shards are not three independent nodes.
        let all = Adapter::Blocking
            .builder()
            .nodes(shards.0.iter().map(RealServer::url))
            .key_prefix("{locks}:")
            .connect();
        let error = all.unwrap_err().to_string();
        assert!(error.contains("is the same server as"), "{error}");
    });
}

fn client_with_hash_tag(member: &RealServer) -> Redlock {
    Adapter::Blocking.builder().node(member.url()).key_prefix("{locks}:").connect().unwrap()
}

/// The lock is renewed before and after each move.
#[requires(servers)]
#[test]
fn r23_a_lock_is_held_while_its_slot_moves() {
    on_all_versions(|program| {
        let shards = Shards::start(program, 3);
        let (first_client, second_client) =
            (client_with_hash_tag(&shards.0[0]), client_with_hash_tag(&shards.0[1]));
        let guard = first_client.acquire("door").ttl(ms(3_000)).auto_renew(Duration::from_secs(60)).fenced();
        let guard = guard.lock().unwrap();
        let locked_out = |span| {
            let end = now().saturating_add(span);
            while now() < end {
                assert!(
                    second_client.try_acquire("door").lock().is_err(),
                    "two holders: {}",
                    program.display()
                );
                thread::sleep(ms(10));
            }
            assert!(guard.is_held(), "{}", program.display());
        };
        let keys = ["{locks}:door", "{locks}:door:fence"];
        let (from, _) = shards.slot(keys[0]);
        for step in 0..2 {
            let (from, to) = ((from + step) % 3, (from + step + 1) % 3);
            shards.reshard(&keys, from, to, || locked_out(ms(300)));
            locked_out(ms(3_500));
        }
        let fence = guard.fence();
        guard.release().unwrap();
        assert!(second_client.acquire("door").fenced().lock().unwrap().fence() > fence);
    });
}

/// Starts a primary and its replica.
fn pair(program: &Path) -> Vec<RealServer> {
    let Shards(mut members) = Shards::start(program, 1);
    members.push(member(program));
    introduce(&members);
    ok(&members[1], &["CLUSTER", "REPLICATE", &bulk_string(&members[0], &["CLUSTER", "MYID"])]);
    members
}

/// Waiters stay subscribed to the old primary for some time, and it relays the new primary's messages.
#[requires(servers)]
#[test]
fn waiters_exclude_each_other_after_a_failover() {
    on_all_versions(|program| {
        let members = pair(program);
        let client = || Adapter::Blocking.connect([members[0].url()]).unwrap();
        let guard = client().acquire("door").lock().unwrap();
        let holders = AtomicUsize::new(0);
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let guard = client().acquire("door").wait(Duration::from_secs(60)).lock().unwrap();
                    assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0, "{}", program.display());
                    thread::sleep(ms(300));
                    holders.fetch_sub(1, Ordering::SeqCst);
                    assert_eq!(guard.release().unwrap().outcome, ReleaseOutcome::Released);
                });
            }
            eventually("all waiters are queued", || {
                members[0].ask(&["ZCARD", "{door}::redlock-waiting"]) == Reply::Line(":6".into())
            });
            let reports = |what: &str| bulk_string(&members[1], &["INFO", "replication"]).contains(what);
            eventually("the replica is in sync", || reports("master_link_status:up"));
            ok(&members[1], &["CLUSTER", "FAILOVER", "TAKEOVER"]);
            eventually("the replica is promoted", || reports("role:master"));
            // Until it is demoted, the old primary would accept the release and grant a lock that is then
            // lost.
            eventually("the old primary is a replica", || {
                bulk_string(&members[0], &["INFO", "replication"]).contains("role:slave")
            });
            guard.release().unwrap();
        });
    });
}

/// After a failover, the lock survives if it was replicated. Otherwise it is reported as lost.
#[requires(servers)]
#[test]
fn r23_failover_is_followed_and_reported() {
    on_all_versions(|program| {
        let members = pair(program);
        // Connect through the replica's address.
        let redlock = Adapter::Blocking.connect([members[1].url()]).unwrap();
        let mut events = redlock.events();
        let guard = redlock.acquire("door").auto_renew(Duration::from_secs(60)).ttl(ms(3_000));
        let guard = guard.lock().unwrap();
        eventually("the key is replicated", || members[1].ask(&["DBSIZE"]) == Reply::Line(":1".into()));
        ok(&members[1], &["CLUSTER", "FAILOVER", "TAKEOVER"]);
        let mut expect_event = |what: &str, predicate: &dyn Fn(&Event) -> bool| {
            eventually(what, || events.next_timeout(ms(100)).is_some_and(|event| predicate(&event)));
        };
        expect_event("another server answers", &|event| matches!(event, Event::NodeRestarted { .. }));
        thread::sleep(ms(3_500));
        assert!(guard.is_held(), "{}", program.display());
        // Simulate a key that was not replicated.
        assert_eq!(members[1].ask(&["DEL", "door"]), Reply::Line(":1".into()));
        expect_event("the loss is reported", &|event| matches!(event, Event::Lost { .. }));
        assert!(!guard.is_held());
    });
}

//! A real cluster whose slots can be migrated step by step.

use crate::{RealServer, Reply, within};
use std::assert_matches;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SLOTS: usize = 16_384;
const SINGLE_MOVES: usize = 10;

/// Waits for gossip, an election or a full synchronization, which take seconds even on an idle
/// machine.
#[track_caller]
pub fn converge(what: &str, condition: impl FnMut() -> bool) {
    assert!(
        within(Duration::from_secs(60), condition),
        "timed out waiting until {what}"
    );
}

/// Waits until `replica` has everything that `primary` has written so far.
pub fn await_replication(primary: &RealServer, replica: &RealServer) {
    let offset = |server: &RealServer| -> u64 {
        let info = server.text(&["INFO", "replication"]);
        info.lines()
            .find_map(|line| line.strip_prefix("master_repl_offset:"))
            .unwrap()
            .parse()
            .unwrap()
    };

    // A cluster neither lists nor promotes a replica whose offset is 0.
    let written = offset(primary).max(1);
    converge("the replica is in sync", || {
        replica
            .text(&["INFO", "replication"])
            .contains("master_link_status:up")
            && offset(replica) >= written
    });
}

/// Server options that make replication start without a delay.
pub const FAST_REPLICATION: [&str; 4] = [
    "--repl-diskless-sync-delay",
    "0",
    "--repl-ping-replica-period",
    "1",
];

/// A cluster on loopback ports, with a node timeout of 2 s.
pub struct RealCluster {
    /// The initial primaries, then their replicas, then any added primaries.
    pub servers: Vec<RealServer>,
    primaries: usize,
    program: PathBuf,
}

impl RealCluster {
    /// Starts a cluster whose primaries have equal shares of the slots, and waits until it is up.
    pub fn start(program: &Path, primaries: usize, replicas_each: usize) -> Self {
        let servers = (0..primaries * (1 + replicas_each))
            .map(|_| Self::start_member(program, &[]))
            .collect();
        Self::join(program, servers, primaries)
    }

    /// Starts a server in cluster mode, with additional arguments.
    pub fn start_member(program: &Path, args: &[&str]) -> RealServer {
        let options = ["--cluster-enabled", "yes", "--cluster-node-timeout", "2000"];
        let coverage = ["--cluster-require-full-coverage", "no"];
        let args = [&options[..], &coverage, &FAST_REPLICATION, args].concat();
        RealServer::start(program, &args)
    }

    /// Makes a cluster of new members. The servers after the first `primaries` become their
    /// replicas in turn.
    pub fn join(program: &Path, servers: Vec<RealServer>, primaries: usize) -> Self {
        for (index, server) in servers.iter().enumerate() {
            server.ok(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
        }

        for (index, server) in servers[..primaries].iter().enumerate() {
            let slots = (0..SLOTS).filter(|slot| slot * primaries / SLOTS == index);
            let slots: Vec<String> = slots.map(|slot| slot.to_string()).collect();
            let command = ["CLUSTER", "ADDSLOTS"]
                .into_iter()
                .chain(slots.iter().map(String::as_str));
            server.ok(&command.collect::<Vec<_>>());
        }

        let cluster = Self {
            servers,
            primaries,
            program: program.into(),
        };
        cluster.introduce(1);

        let replicas = || cluster.servers.iter().enumerate().skip(primaries);
        for (index, replica) in replicas() {
            replica.ok(&["CLUSTER", "REPLICATE", &cluster.id(index % primaries)]);
        }
        for (index, replica) in replicas() {
            await_replication(&cluster.servers[index % primaries], replica);
        }
        cluster.await_members(|nodes| nodes.matches("slave").count() == replicas().count());
        cluster
    }

    /// Returns the [`durable`](crate::durable) URL of the first server.
    pub fn url(&self) -> String {
        self.servers[0].url()
    }

    /// Returns that URL without parameters.
    pub fn plain_url(&self) -> String {
        self.servers[0].plain_url()
    }

    /// Returns the index of the primary that owns the slot of `key`. All servers must be running.
    pub fn owner(&self, key: &str) -> usize {
        let serves = |server: &RealServer| match server.ask(&["EXISTS", key]) {
            // The source of a migration still owns the slot, but redirects for a missing key.
            Reply::Line(line) => line.starts_with(':') || line.starts_with("-ASK"),
            Reply::Bulk(_) | Reply::Array(_) => false,
        };
        self.servers.iter().position(serves).unwrap()
    }

    /// Returns the index of the first replica of an initial primary.
    pub fn replica_of(&self, primary: usize) -> usize {
        self.primaries + primary
    }

    /// Waits until the first replica of an initial primary has all its writes.
    pub fn await_replication(&self, primary: usize) {
        await_replication(
            &self.servers[primary],
            &self.servers[self.replica_of(primary)],
        );
    }

    /// Adds a primary without slots and returns its index.
    pub fn add_primary(&mut self) -> usize {
        let index = self.servers.len();
        self.servers.push(Self::start_member(&self.program, &[]));
        self.introduce(index);
        index
    }

    /// Starts to migrate the slot of `key` to the server with index `to`.
    pub fn begin_migration(&self, key: &str, to: usize) {
        let slot = self.slot(key);
        let from = self.owner(key);
        self.servers[to].ok(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &self.id(from)]);
        self.servers[from].ok(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &self.id(to)]);
    }

    /// Moves all keys in the migrating slot of `key`.
    pub fn move_keys(&self, key: &str, to: usize) {
        let source = &self.servers[self.owner(key)];
        let port = self.servers[to].addr().port().to_string();

        let reply = source.ask(&["CLUSTER", "GETKEYSINSLOT", &self.slot(key), "100000"]);
        let Reply::Array(keys) = reply else {
            panic!("{reply:?}")
        };
        let name = |key| {
            let Reply::Bulk(Some(key)) = key else {
                panic!("{key:?}")
            };
            String::from_utf8(key).unwrap()
        };
        let keys: Vec<String> = keys.into_iter().map(name).collect();

        // The first keys move one by one, so that clients meet a partly moved slot.
        let (first, rest) = keys.split_at(keys.len().min(SINGLE_MOVES));
        for keys in first.chunks(1).chain(rest.chunks(100)) {
            let mut command = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
            command.extend(keys.iter().map(String::as_str));
            let reply = source.ask(&command);
            assert_matches!(&reply, Reply::Line(line) if line.starts_with('+'));
        }
    }

    /// Assigns the migrating slot of `key` to its target. The other members learn of it by gossip.
    pub fn finish_migration(&self, key: &str, to: usize) {
        for index in [to, self.owner(key)] {
            self.servers[index].ok(&["CLUSTER", "SETSLOT", &self.slot(key), "NODE", &self.id(to)]);
        }
    }

    fn slot(&self, key: &str) -> String {
        self.servers[0]
            .integer(&["CLUSTER", "KEYSLOT", key])
            .to_string()
    }

    fn id(&self, index: usize) -> String {
        self.servers[index].text(&["CLUSTER", "MYID"])
    }

    /// Introduces the servers from index `first` on to all earlier ones, which is faster than
    /// gossip.
    fn introduce(&self, first: usize) {
        for (index, server) in self.servers.iter().enumerate().skip(first) {
            for other in &self.servers[..index] {
                other.ok(&[
                    "CLUSTER",
                    "MEET",
                    "127.0.0.1",
                    &server.addr().port().to_string(),
                ]);
            }
        }

        self.await_members(|nodes| {
            nodes.lines().count() == self.servers.len() && !nodes.contains("handshake")
        });
    }

    fn await_members(&self, is_complete: impl Fn(&str) -> bool) {
        for server in &self.servers {
            converge("the cluster is up", || {
                server
                    .text(&["CLUSTER", "INFO"])
                    .contains("cluster_state:ok")
                    && is_complete(&server.text(&["CLUSTER", "NODES"]))
            });
        }
    }
}

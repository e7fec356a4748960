//! Sentinel groups and clusters of in-memory nodes, and their faults.

use super::nodes::Nodes;
use super::replicated::Replicated;
use super::{MemoryNodes, default_servers};
use crate::manual::ManualNodes;
use crate::server::Server;
use crate::topology::{Deployment, host};
use redlock_adapter::Clock;
use redlock_adapter::blocking::ManualClient;
use redlock_adapter::task::{Redlock, Runtime, Sleep};
use std::sync::Arc;
use std::time::Duration;

/// The servers of each shard: a primary and two replicas.
const SHARD_SIZE: usize = 3;

/// A Sentinel group or a cluster to simulate.
///
/// Its [`MemoryNodes`] can [fail over](MemoryNodes::fail_over),
/// [crash a primary](MemoryNodes::crash_primary), [delay replication](MemoryNodes::set_replica_lag)
/// and [migrate a slot](MemoryNodes::begin_migration). Methods that take a node index act on one
/// server, and never cause a failover.
#[derive(Clone, Copy, Debug)]
#[must_use = "call `simulated` or `simulated_manual` to create the nodes"]
pub struct Topology {
    shards: usize,
    sentinels: usize,
    replicas: usize,
    seed: u64,
}

impl Topology {
    /// Describes a Sentinel group. Server 0 starts as the primary, 1 and 2 as its replicas, and 3
    /// to 5 are Sentinels.
    pub const fn sentinel() -> Self {
        Self {
            shards: 1,
            sentinels: 3,
            replicas: 0,
            seed: 0,
        }
    }

    /// Describes a cluster of three shards. Server `i` of 0 to 2 starts as a primary, with the
    /// replicas `i + 3` and `i + 6`.
    pub const fn cluster() -> Self {
        Self {
            shards: 3,
            sentinels: 0,
            replicas: 0,
            seed: 0,
        }
    }

    /// Makes clients wait for `count` of a primary's two replicas, by adding `?replicas=count` to
    /// the URL. The default is 0.
    pub const fn replicas(self, count: usize) -> Self {
        Self {
            replicas: count,
            ..self
        }
    }

    /// Sets the seed that decides tokens, jitter and the order of threads. The default is 0.
    pub const fn seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    /// Creates the nodes and an async client, like [`simulated`](crate::simulated).
    ///
    /// # Panics
    ///
    /// Panics outside a runtime.
    #[must_use]
    pub fn simulated<R: Runtime>(self) -> (Redlock<R>, MemoryNodes) {
        let nodes = self.build(Arc::new(R::timers()), Arc::new(R::sleep));
        (nodes.client(), nodes)
    }

    /// Creates the nodes and a blocking client on a manual clock, like
    /// [`simulated_manual`](crate::simulated_manual).
    #[must_use]
    pub fn simulated_manual<C: ManualClient>(self) -> (C, ManualNodes) {
        let nodes = ManualNodes::build(self.seed, |clock, sleep| self.build(clock, sleep));
        (nodes.client(), nodes)
    }

    fn build(self, clock: Arc<dyn Clock>, sleep: Sleep) -> MemoryNodes {
        let data_servers = self.shards * SHARD_SIZE;
        let count = data_servers + self.sentinels;
        let mut servers: Vec<_> = default_servers(count).collect();
        let now = clock.now();

        let shards =
            (0..self.shards).map(|first| (first..data_servers).step_by(self.shards).collect());
        let deployment = Deployment::new(shards.collect(), data_servers..count, &mut servers, now);
        let url = self.url(&deployment);

        let nodes = Nodes::new(servers, Some(Replicated::new(deployment, now)));
        let nodes = MemoryNodes::from_parts(nodes, vec![url], clock, sleep);
        for server in 0..count {
            nodes.name(&host(server), &[server]);
        }
        nodes.with_seed(self.seed)
    }

    fn url(self, deployment: &Deployment) -> String {
        let url = if deployment.is_cluster() {
            let primaries: Vec<_> = (0..self.shards).map(host).collect();
            format!("redis+cluster://{}", primaries.join(","))
        } else {
            deployment.url()
        };

        match self.replicas {
            0 => url,
            replicas => format!("{url}?replicas={replicas}"),
        }
    }
}

/// # Sentinel groups and clusters
///
/// These methods need nodes that a [`Topology`] created, and return without waiting. The lock's
/// `name` selects the shard of a cluster. It may omit the key prefix, unless the clients have
/// several.
impl MemoryNodes {
    /// Returns the index of the primary that serves the lock `name`.
    ///
    /// # Panics
    ///
    /// Panics if the nodes are independent.
    #[must_use]
    #[track_caller]
    pub fn primary(&self, name: impl AsRef<[u8]>) -> usize {
        let key = self.key(name.as_ref());
        self.change(|replicated, _| replicated.primary(&key).ok_or("the shard has no servers"))
    }

    /// Sets how long writes take to reach every replica. The default is 200 µs, and `Duration::MAX`
    /// stops replication.
    ///
    /// A failover or a restart still gives a replica a full copy at once.
    ///
    /// # Panics
    ///
    /// Panics if the nodes are independent.
    #[track_caller]
    pub fn set_replica_lag(&self, lag: Duration) {
        self.change(|replicated, servers| {
            replicated.set_lag(lag, servers);
            Ok(())
        });
    }

    /// Starts a planned failover, like `CLUSTER FAILOVER` or `SENTINEL FAILOVER … COORDINATED`.
    ///
    /// After one second a replica catches up and swaps roles with the primary, so a running primary
    /// loses no write. Sentinel clients pause until then. If no replica is running, the primary
    /// keeps its role.
    ///
    /// # Panics
    ///
    /// Panics if the nodes are independent, or if the shard's previous failover has not ended.
    #[track_caller]
    pub fn fail_over(&self, name: impl AsRef<[u8]>) {
        let key = self.key(name.as_ref());
        self.change(|replicated, servers| replicated.begin_failover(&key, None, servers));
    }

    /// Kills the primary of the lock `name`. The writes of the last
    /// [replica lag](Self::set_replica_lag) are lost.
    ///
    /// After `downtime` a replica is promoted, and the old primary restarts as its replica. If no
    /// replica is running, the old primary restarts with its role and its data.
    ///
    /// # Panics
    ///
    /// Panics if the nodes are independent, or if the shard's previous failover has not ended.
    #[track_caller]
    pub fn crash_primary(&self, name: impl AsRef<[u8]>, downtime: Duration) {
        let key = self.key(name.as_ref());
        self.kill(self.primary(name));
        self.change(|replicated, servers| replicated.begin_failover(&key, Some(downtime), servers));
    }

    /// Starts to migrate the slot of the lock `name` to the next shard, and moves one of the slot's
    /// keys.
    ///
    /// The slot stays split until [`finish_migration`](Self::finish_migration).
    ///
    /// # Panics
    ///
    /// Panics if the nodes are not a cluster.
    #[track_caller]
    pub fn begin_migration(&self, name: impl AsRef<[u8]>) {
        let key = self.key(name.as_ref());
        self.change(|replicated, servers| replicated.begin_migration(&key, servers));
    }

    /// Moves the remaining keys in the slot of the lock `name`, and gives the slot to its new
    /// shard.
    ///
    /// # Panics
    ///
    /// Panics if the slot is not migrating.
    #[track_caller]
    pub fn finish_migration(&self, name: impl AsRef<[u8]>) {
        let key = self.key(name.as_ref());
        self.change(|replicated, servers| replicated.finish_migration(&key, servers));
    }

    /// Adds the clients' key prefix to `name`, unless it has one.
    fn key(&self, name: &[u8]) -> Vec<u8> {
        let prefixes = &self.clients().key_prefixes;
        let has_prefix = prefixes
            .iter()
            .any(|prefix| !prefix.is_empty() && name.starts_with(prefix));

        // The empty prefix is always present, and sorts first.
        match prefixes.last() {
            Some(prefix) if !has_prefix => [prefix, name].concat(),
            Some(_) | None => name.to_vec(),
        }
    }

    /// Runs `work` on the Sentinel group or cluster, and panics with its error.
    #[track_caller]
    #[expect(clippy::panic, reason = "a test fixture fails by panicking")]
    fn change<R>(
        &self,
        work: impl FnOnce(&mut Replicated, &mut [Server]) -> Result<R, &'static str>,
    ) -> R {
        let result = self.update(|nodes, _| match &mut nodes.replicated {
            Some(replicated) => work(replicated, &mut nodes.servers),
            None => {
                Err("independent nodes have no replicas or slots; create the nodes with `Topology`")
            }
        });

        match result {
            Ok(value) => value,
            Err(message) => panic!("{message}"),
        }
    }
}

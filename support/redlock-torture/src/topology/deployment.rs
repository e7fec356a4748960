//! Failovers and slot migrations that lose no acknowledged write, so any lost lock is the client's fault.
#![expect(clippy::indexing_slicing, reason = "the indices come from the fixtures, whose sizes are fixed")]

use crate::options::Topology;
use crate::worker::RESOURCES;
use core::time::Duration;
use redlock_proof::simulate::Dice;
use redlock_test::{RealCluster, RealServer, SentinelGroup, await_replication, converge};
use std::path::Path;
use std::thread;

const SHARDS: usize = 3;
/// The most contended lock. Events target its slot.
const HOT_KEY: &str = RESOURCES[0];

/// Changes the deployment, and returns once it is ready for the next event.
type Event<'d> = Box<dyn Fn(&mut Dice<'_>) + 'd>;

pub(super) enum Deployment {
    Sentinel(Box<SentinelGroup>),
    Cluster(RealCluster),
}

impl Deployment {
    pub(super) fn start(topology: Topology, program: &Path) -> Self {
        match topology {
            Topology::Sentinel => Self::Sentinel(Box::new(SentinelGroup::start(program))),
            Topology::Cluster => Self::Cluster(RealCluster::start(program, SHARDS, 1)),
        }
    }

    pub(super) fn url(&self) -> String {
        match self {
            Self::Sentinel(group) => group.url(),
            Self::Cluster(cluster) => cluster.url(),
        }
    }

    pub(super) fn events(&self) -> Vec<(&'static str, Event<'_>)> {
        match self {
            Self::Sentinel(group) => vec![
                ("sentinel paused", Box::new(|dice| pause_sentinel(group, dice))),
                ("primary crashed", Box::new(|_| crash_primary(group))),
            ],
            Self::Cluster(cluster) => vec![
                ("slot migrated", Box::new(|dice| migrate(cluster, dice))),
                ("planned failover", Box::new(|_| fail_over(cluster))),
                ("slot migrated", Box::new(|dice| migrate(cluster, dice))),
                ("primary crashed", Box::new(|_| crash_shard(cluster))),
            ],
        }
    }
}

/// Lets the workers run in an intermediate state.
fn linger(dice: &mut Dice<'_>) {
    thread::sleep(Duration::from_millis(dice.between(0, 1_000)));
}

fn is_primary(server: &RealServer) -> bool {
    server.text(&["INFO", "replication"]).contains("role:master")
}

/// Kills the primary once its replica has every write, and waits for the promotion.
fn crash(primary: &RealServer, replica: &RealServer) {
    await_replication(primary, replica);
    primary.ok(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    await_replication(primary, replica);
    primary.kill();
    converge("the replica is promoted", || is_primary(replica));
}

fn pause_sentinel(group: &SentinelGroup, dice: &mut Dice<'_>) {
    let sentinel = &group.sentinels[dice.index(group.sentinels.len())];
    sentinel.freeze();
    linger(dice);
    sentinel.thaw();
}

/// The old primary returns empty, and accepts writes until the Sentinels demote it.
fn crash_primary(group: &SentinelGroup) {
    let index = group.primary();
    let (old, new) = (&group.servers[index], &group.servers[1 - index]);
    crash(old, new);
    converge("the promotion is announced", || group.primary() != index);
    old.restart();
    await_replication(new, old);
}

/// Returns the primary and the replica of the hot key.
fn hot_shard(cluster: &RealCluster) -> (&RealServer, &RealServer) {
    let owner = cluster.owner(HOT_KEY);
    (&cluster.servers[owner], &cluster.servers[(owner + SHARDS) % (2 * SHARDS)])
}

fn migrate(cluster: &RealCluster, dice: &mut Dice<'_>) {
    let shard = (cluster.owner(HOT_KEY) + 1 + dice.index(SHARDS - 1)) % SHARDS;
    let target = if is_primary(&cluster.servers[shard]) { shard } else { shard + SHARDS };
    cluster.begin_migration(HOT_KEY, target);
    linger(dice);
    cluster.move_keys(HOT_KEY, target);
    linger(dice);
    cluster.finish_migration(HOT_KEY, target);
    await_agreement(cluster);
}

fn fail_over(cluster: &RealCluster) {
    let (old, new) = hot_shard(cluster);
    new.ok(&["CLUSTER", "FAILOVER"]);
    await_replication(new, old);
    await_agreement(cluster);
}

fn crash_shard(cluster: &RealCluster) {
    let (old, new) = hot_shard(cluster);
    crash(old, new);
    old.restart();
    await_replication(new, old);
    await_agreement(cluster);
}

/// Waits for gossip. A replica that is promoted with an outdated slot map would take a migrated slot back.
fn await_agreement(cluster: &RealCluster) {
    let map = |server: &RealServer| server.ask(&["CLUSTER", "SLOTS"]);
    converge("all members have the same slot map", || {
        cluster.servers.iter().all(|server| map(server) == map(&cluster.servers[0]))
    });
}

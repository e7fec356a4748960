//! A cluster of three shards, behind proxies.
#![expect(
    clippy::indexing_slicing,
    reason = "the indices come from the fixture, whose size is fixed"
)]

use super::deployment::{Deployment, converge};
use super::faults::linger;
use super::network::{Host, Network};
use super::probe::Probe;
use crate::dice::Dice;
use crate::worker::RESOURCES;
use redlock_test::{Proxy, RealCluster, RealServer, await_replication};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

/// A server belongs to the shard of its index modulo this number.
const SHARDS: usize = 3;
/// The most contended lock. Faults target its slot.
const HOT_KEY: &str = RESOURCES[0];
const BUS_OFFSET: u16 = 10_000;

pub(super) struct Cluster {
    network: Network,
    real: RealCluster,
    /// The proxies of each server's data port and bus port.
    proxies: Vec<(Proxy, Proxy)>,
}

impl Cluster {
    pub(super) fn start(program: &Path, replicas: usize) -> Self {
        let network = Network::default();
        let mut servers = Vec::new();
        let mut proxies = Vec::new();
        for host in (0..SHARDS * (1 + replicas)).map(Host::Server) {
            let data = network.proxy(host);
            let bus = network.proxy(host);
            // Without the barrier, a shard that has lost its replicas takes one from another shard
            // for good.
            let args = format!(
                "--replica-announce-port {0} --cluster-announce-port {0} \
                 --cluster-announce-bus-port {1} --cluster-migration-barrier {replicas}",
                data.addr(0).port(),
                bus.addr(0).port()
            );
            let server = RealCluster::start_member(program, &args.split(' ').collect::<Vec<_>>());
            let real = server.addr();
            servers.push(server);

            data.set_target(Some(real));
            bus.set_target(Some(SocketAddr::new(real.ip(), real.port() + BUS_OFFSET)));
            proxies.push((data, bus));
        }

        Self {
            network,
            real: RealCluster::join(program, servers, SHARDS),
            proxies,
        }
    }

    fn all(&self) -> std::ops::Range<usize> {
        0..self.proxies.len()
    }

    /// Returns a shard's primary and replicas.
    fn shard(&self, shard: usize) -> (usize, Vec<usize>) {
        let members = || {
            self.all()
                .filter(move |index| index % SHARDS == shard % SHARDS)
        };
        let primary = members()
            .find(|index| self.is_primary(*index))
            .unwrap_or(shard);
        (
            primary,
            members().filter(|index| *index != primary).collect(),
        )
    }

    /// Returns the address, flags, primary and slots of each member, as one server sees them.
    fn view(&self, index: usize) -> BTreeSet<String> {
        let nodes = self
            .server(index)
            .text(&["CLUSTER", "NODES"])
            .replace("myself,", "");
        let summary = |line: &str| {
            let fields: Vec<&str> = line.split(' ').collect();
            [&fields[1..4], &fields[8..]].concat().join(" ")
        };
        nodes.lines().map(summary).collect()
    }
}

impl Deployment for Cluster {
    fn network(&self) -> &Network {
        &self.network
    }

    fn server(&self, index: usize) -> &RealServer {
        &self.real.servers[index]
    }

    fn port(&self, index: usize) -> u16 {
        self.proxies[index].0.addr(0).port()
    }

    fn url(&self, password: &str) -> String {
        let seeds: Vec<String> = (0..SHARDS)
            .map(|index| format!("127.0.0.1:{}", self.port(index)))
            .collect();
        format!("redis+cluster://default:{password}@{}?", seeds.join(","))
    }

    fn probe(&self) -> Probe {
        Probe::ClusterMembers(self.all().map(|index| self.port(index)).collect())
    }

    fn hot_shard(&self) -> (usize, Vec<usize>) {
        self.shard(self.real.owner(HOT_KEY))
    }

    fn fail_over(&self, replica: usize) {
        self.server(replica).ok(&["CLUSTER", "FAILOVER"]);
    }

    /// A member that restarts asks the others before it accepts writes.
    fn await_announcement(&self, _: usize) {}

    /// Waits for gossip. A replica that is promoted with an outdated slot map would take a migrated
    /// slot back.
    fn settle(&self) {
        converge("all members agree on the cluster", || {
            let first = self.view(0);
            let is_up = |index| {
                self.server(index)
                    .text(&["CLUSTER", "INFO"])
                    .contains("cluster_state:ok")
            };
            let is_followed = |(primary, replicas): (usize, Vec<usize>)| {
                replicas
                    .into_iter()
                    .all(|replica| self.follows(replica, primary))
            };

            !first.iter().any(|member| member.contains("fail"))
                && self
                    .all()
                    .all(|index| is_up(index) && self.view(index) == first)
                && (0..SHARDS).map(|shard| self.shard(shard)).all(is_followed)
        });
    }

    fn disturb(&self, dice: &mut Dice) -> &'static str {
        let (target, replicas) = self.shard(self.real.owner(HOT_KEY) + 1 + dice.index(SHARDS - 1));
        self.real.begin_migration(HOT_KEY, target);
        linger(dice);
        self.real.move_keys(HOT_KEY, target);
        linger(dice);
        self.real.finish_migration(HOT_KEY, target);

        // No client waits for the target's replicas when a key migrates.
        for replica in replicas {
            await_replication(self.server(target), self.server(replica));
        }
        "slot migrated"
    }
}

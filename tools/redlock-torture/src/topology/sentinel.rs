//! A primary with replicas and three Sentinels, behind proxies.
#![expect(
    clippy::indexing_slicing,
    reason = "the indices come from the fixture, whose size is fixed"
)]

use super::deployment::{Deployment, converge};
use super::faults::linger;
use super::network::{Host, Network};
use super::probe::Probe;
use crate::dice::Dice;
use redlock_test::{FAST_REPLICATION, Proxy, RealServer, Reply};
use std::path::Path;

pub(super) const SERVICE: &str = "locks";

pub(super) struct Group {
    network: Network,
    /// Each server with its proxy.
    servers: Vec<(RealServer, Proxy)>,
    sentinels: Vec<(RealServer, Proxy)>,
}

impl Group {
    pub(super) fn start(program: &Path, replicas: usize) -> Self {
        let network = Network::default();
        let start = |host, args: &[&str]| {
            let proxy = network.proxy(host);
            let port = proxy.addr(0).port();
            let server = RealServer::start(
                program,
                &[&["--replica-announce-port", &port.to_string()], args].concat(),
            );
            proxy.set_target(Some(server.addr()));
            (server, proxy)
        };

        let servers = (0..=replicas)
            .map(|index| start(Host::Server(index), &FAST_REPLICATION))
            .collect();
        let sentinels = (0..3)
            .map(|_| start(Host::Other, &["--sentinel"]))
            .collect();
        let group = Self {
            network,
            servers,
            sentinels,
        };

        let primary = group.port(0).to_string();
        for index in 1..=replicas {
            group
                .server(index)
                .ok(&["REPLICAOF", "127.0.0.1", &primary]);
        }
        converge("the replicas are connected", || {
            (1..=replicas).all(|index| group.follows(index, 0))
        });

        for (sentinel, _) in &group.sentinels {
            sentinel.ok(&["SENTINEL", "MONITOR", SERVICE, "127.0.0.1", &primary, "2"]);
            sentinel.ok(&[
                "SENTINEL",
                "SET",
                SERVICE,
                "down-after-milliseconds",
                "2000",
                "failover-timeout",
                "3000",
            ]);
        }

        group
    }

    /// Returns whether all Sentinels name `primary`, and have finished its failover.
    fn is_announced(&self, primary: usize) -> bool {
        let expected = format!(
            "status=ok,address=127.0.0.1:{},slaves={},sentinels=3",
            self.port(primary),
            self.servers.len() - 1
        );
        self.sentinels
            .iter()
            .all(|(sentinel, _)| sentinel.text(&["INFO", "sentinel"]).contains(&expected))
    }

    fn find_settled_primary(&self) -> Option<usize> {
        let all = || 0..self.servers.len();
        let primary = all().find(|index| self.is_primary(*index))?;
        let is_followed = all().all(|index| index == primary || self.follows(index, primary));
        (is_followed && self.is_announced(primary)).then_some(primary)
    }
}

impl Deployment for Group {
    fn network(&self) -> &Network {
        &self.network
    }

    fn server(&self, index: usize) -> &RealServer {
        &self.servers[index].0
    }

    fn port(&self, index: usize) -> u16 {
        self.servers[index].1.addr(0).port()
    }

    fn url(&self, password: &str) -> String {
        let hosts: Vec<String> = self
            .sentinels
            .iter()
            .map(|(_, proxy)| proxy.addr(0).to_string())
            .collect();
        format!(
            "redis+sentinel://default:{password}@{}/{SERVICE}\
             ?sentinel_username=default&sentinel_password={password}&",
            hosts.join(",")
        )
    }

    fn probe(&self) -> Probe {
        Probe::Sentinels(
            self.sentinels
                .iter()
                .map(|(_, proxy)| proxy.addr(0).port())
                .collect(),
        )
    }

    fn hot_shard(&self) -> (usize, Vec<usize>) {
        let all = || 0..self.servers.len();
        let primary = all()
            .find(|index| self.is_primary(*index))
            .unwrap_or_default();
        (primary, all().filter(|index| *index != primary).collect())
    }

    fn fail_over(&self, replica: usize) {
        let (leader, _) = &self.sentinels[replica % self.sentinels.len()];
        converge("the failover starts", || {
            leader.ask(&["SENTINEL", "FAILOVER", SERVICE]) == Reply::Line("+OK".into())
        });
    }

    fn await_announcement(&self, primary: usize) {
        converge("the promotion is announced", || self.is_announced(primary));
    }

    fn settle(&self) {
        converge("the group has one primary", || {
            self.find_settled_primary().is_some()
        });
    }

    fn disturb(&self, dice: &mut Dice) -> &'static str {
        let (sentinel, _) = &self.sentinels[dice.index(self.sentinels.len())];
        sentinel.freeze();
        linger(dice);
        sentinel.thaw();
        "sentinel paused"
    }
}

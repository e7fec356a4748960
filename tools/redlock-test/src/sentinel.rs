//! A real primary and replica, monitored by three Sentinels.

use crate::cluster::{await_replication, converge};
use crate::{RealServer, Reply, durable};
use std::path::Path;

/// A Sentinel group on loopback ports. Its service name is `locks`, and it detects a failure after
/// 2 s.
pub struct SentinelGroup {
    /// The Sentinels.
    pub sentinels: [RealServer; 3],
    /// The initial primary and its replica.
    pub servers: [RealServer; 2],
}

impl SentinelGroup {
    /// Starts the group and waits until it can fail over.
    pub fn start(program: &Path) -> Self {
        let servers: [RealServer; 2] = RealServer::start_replicated(program);
        let port = servers[0].addr().port().to_string();

        let sentinels = [(); 3].map(|()| RealServer::start(program, &["--sentinel"]));
        for sentinel in &sentinels {
            sentinel.ok(&["SENTINEL", "MONITOR", "locks", "127.0.0.1", &port, "2"]);
            sentinel.ok(&[
                "SENTINEL",
                "SET",
                "locks",
                "down-after-milliseconds",
                "2000",
                "failover-timeout",
                "3000",
            ]);
        }

        for sentinel in &sentinels {
            converge("the Sentinels know the group", || {
                sentinel
                    .text(&["INFO", "sentinel"])
                    .contains("slaves=1,sentinels=3")
            });
        }
        Self { sentinels, servers }
    }

    /// Returns the [`durable`] URL, with which the new servers grant locks at once.
    pub fn url(&self) -> String {
        durable(&self.plain_url())
    }

    /// Returns the `redis+sentinel://` URL without parameters.
    pub fn plain_url(&self) -> String {
        let addresses = self.sentinels.each_ref().map(|it| it.addr().to_string());
        format!("redis+sentinel://{}/locks", addresses.join(","))
    }

    /// Returns the index of the primary according to the last Sentinel.
    pub fn primary(&self) -> usize {
        let reply = self.sentinels[2].ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "locks"]);
        let Reply::Array(address) = reply else {
            panic!("{reply:?}")
        };

        let port = |server: &RealServer| Reply::Bulk(Some(server.addr().port().to_string().into()));
        self.servers
            .iter()
            .position(|server| port(server) == address[1])
            .unwrap()
    }

    /// Waits until the replica has all of the primary's writes.
    pub fn await_replication(&self) {
        let primary = self.primary();
        await_replication(&self.servers[primary], &self.servers[1 - primary]);
    }

    /// Makes the last Sentinel promote the replica, and waits until it announces that. The old
    /// primary stays writable for about 10 s.
    pub fn failover(&self) {
        let old = self.primary();
        converge("the failover starts", || {
            self.sentinels[2].ask(&["SENTINEL", "FAILOVER", "locks"]) == Reply::Line("+OK".into())
        });
        converge("the replica is promoted", || self.primary() != old);
    }
}

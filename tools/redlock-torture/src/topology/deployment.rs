//! What the faults need from a Sentinel group or a cluster.

use super::network::Network;
use super::probe::Probe;
use crate::dice::Dice;
use redlock_test::RealServer;
use std::thread;
use std::time::Duration;

/// Waits for the deployment, with pauses that leave the CPU to the workers. Panics after a minute.
#[track_caller]
pub(super) fn converge(what: &str, mut condition: impl FnMut() -> bool) {
    redlock_test::converge(what, || {
        thread::sleep(Duration::from_millis(50));
        condition()
    });
}

pub(super) trait Deployment {
    fn network(&self) -> &Network;

    fn server(&self, index: usize) -> &RealServer;

    /// Returns the port of a server's proxy.
    fn port(&self, index: usize) -> u16;

    /// Returns the URL, ending in `?` or `&`. `password` is sent to every server.
    fn url(&self, password: &str) -> String;

    fn probe(&self) -> Probe;

    /// Returns the primary of the most contended lock, and its replicas. The deployment must be
    /// settled.
    fn hot_shard(&self) -> (usize, Vec<usize>);

    /// Starts a planned failover. A Sentinel ignores `replica` and chooses by itself.
    fn fail_over(&self, replica: usize);

    /// Waits until the majority sends clients to `primary`.
    fn await_announcement(&self, primary: usize);

    /// Waits until all servers agree on their roles and every replica is connected.
    fn settle(&self);

    /// Injects the topology's own fault that is not a failover, and returns its name.
    fn disturb(&self, dice: &mut Dice) -> &'static str;

    fn is_primary(&self, index: usize) -> bool {
        self.server(index)
            .text(&["INFO", "replication"])
            .contains("role:master")
    }

    fn follows(&self, replica: usize, primary: usize) -> bool {
        let info = self.server(replica).text(&["INFO", "replication"]);
        info.contains(&format!(
            "master_port:{}\r\nmaster_link_status:up",
            self.port(primary)
        ))
    }
}

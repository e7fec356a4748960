//! Sets of independent nodes, simulated or real, behind one interface.

mod real;
mod simulated;

pub use real::RealNodes;
pub use simulated::SimulatedNodes;

use crate::{eventually, ms};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// The kind of node that a test runs against.
#[derive(Clone, Copy, Debug)]
pub enum Backend {
    /// [`SimulatedNodes`].
    Simulated,
    /// [`RealNodes`] that run this executable.
    Real(&'static Path),
}

impl Backend {
    /// Starts `count` nodes.
    pub fn start(self, count: usize) -> Box<dyn Nodes> {
        match self {
            Self::Simulated => Box::new(SimulatedNodes::start(count)),
            Self::Real(program) => Box::new(RealNodes::start(program, count)),
        }
    }
}

/// Inspects nodes and injects faults. Nodes are identified by index.
pub trait Nodes: Sync {
    /// Returns the TCP addresses.
    fn addrs(&self) -> Vec<SocketAddr>;

    /// Returns URLs with which the nodes grant locks at once. Those of real servers are
    /// [`durable`](crate::durable).
    fn urls(&self) -> Vec<String> {
        self.plain_urls()
    }

    /// Returns the `redis://` URLs without parameters, for tests of restarts.
    fn plain_urls(&self) -> Vec<String> {
        self.addrs()
            .iter()
            .map(|addr| format!("redis://{addr}"))
            .collect()
    }

    /// Kills the node.
    fn kill(&self, node: usize);
    /// Writes a snapshot of the node's data.
    fn save(&self, node: usize);
    /// Starts a killed node on the same port, from its last snapshot or empty.
    fn restart(&self, node: usize);
    /// Pauses the node: it accepts connections but does not reply.
    fn freeze(&self, node: usize);
    /// Resumes a paused node.
    fn thaw(&self, node: usize);
    /// Closes all client connections.
    fn cut(&self, node: usize);
    /// Requires a password on new connections.
    fn set_password(&self, node: usize, password: &str);
    /// Turns the node into a read-only replica.
    fn make_replica(&self, node: usize);
    /// Rejects `CLIENT TRACKING` and `SUBSCRIBE`. Call this before clients connect.
    fn disable_notifications(&self, node: usize);
    /// Clears the script cache.
    fn flush_scripts(&self, node: usize);
    /// Returns a key's value.
    fn value(&self, node: usize, key: &str) -> Option<Vec<u8>>;
    /// Returns a key's remaining TTL, or `None` if the key is missing or does not expire.
    fn ttl(&self, node: usize, key: &str) -> Option<Duration>;
    /// Sets a key.
    fn put(&self, node: usize, key: &str, value: &str, ttl: Option<Duration>);
    /// Deletes a key.
    fn remove(&self, node: usize, key: &str);
    /// Returns the number of keys.
    fn keys(&self, node: usize) -> usize;
    /// Returns the number of members of a sorted set.
    fn members(&self, node: usize, key: &str) -> usize;

    /// Waits until at least `count` nodes have a waiter in the queue of `key`.
    #[track_caller]
    fn wait_until_queued(&self, key: &str, count: usize) {
        let is_queued = |node: &usize| self.members(*node, &format!("{key}:redlock-waiting")) > 0;
        eventually("the waiter is queued", || {
            (0..self.addrs().len()).filter(is_queued).count() >= count
        });
    }

    /// Waits until no node has any key.
    #[track_caller]
    fn wait_until_empty(&self) {
        eventually("no key is left", || {
            (0..self.addrs().len()).all(|node| self.keys(node) == 0)
        });
    }

    /// Waits until a majority of nodes has `count` keys, and checks that this still holds 50 ms
    /// later.
    #[track_caller]
    fn assert_majority_keeps(&self, count: usize) {
        let nodes = self.addrs().len();
        let has_keys = || (0..nodes).filter(|node| self.keys(*node) == count).count() > nodes / 2;
        eventually("a majority has the keys", has_keys);
        std::thread::sleep(ms(50));
        assert!(has_keys(), "the keys were removed");
    }
}

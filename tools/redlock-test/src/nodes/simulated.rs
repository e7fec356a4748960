//! [`Nodes`] simulated in this process.

use super::Nodes;
use crate::raise_file_limit;
use crate::resp::{Reply, ask};
use redlock_sim::{Condition, Dialect, Memory, Server, TcpNode};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Gives each node a different run ID.
static SEED: AtomicU64 = AtomicU64::new(1);

/// Simulated nodes behind real sockets.
pub struct SimulatedNodes(pub Vec<TcpNode>);

impl SimulatedNodes {
    /// Starts `count` nodes, cycling through the simulated server versions.
    pub fn start(count: usize) -> Self {
        raise_file_limit();
        let nodes = (0..count).map(|index| TcpNode::start(Self::server(index)).unwrap());
        Self(nodes.collect())
    }

    fn server(index: usize) -> Server {
        Server::new(
            Dialect::ALL[index % Dialect::ALL.len()],
            SEED.fetch_add(1, Ordering::Relaxed),
        )
    }
}

impl Nodes for SimulatedNodes {
    fn addrs(&self) -> Vec<SocketAddr> {
        self.0.iter().map(TcpNode::addr).collect()
    }

    fn kill(&self, node: usize) {
        self.0[node].kill();
    }

    fn save(&self, node: usize) {
        self.0[node].with(|server, _| server.save());
    }

    fn restart(&self, node: usize) {
        // A real server takes at least this long to start.
        std::thread::sleep(Duration::from_millis(20));
        self.0[node].revive(Memory::Saved).unwrap();
    }

    fn freeze(&self, node: usize) {
        self.0[node].freeze();
    }

    fn thaw(&self, node: usize) {
        self.0[node].thaw();
    }

    fn cut(&self, node: usize) {
        self.0[node].cut_connections();
    }

    fn set_password(&self, node: usize, password: &str) {
        self.0[node].with(|server, _| {
            let same = std::mem::replace(server, Self::server(node));
            *server = same.with_password(password);
        });
    }

    fn make_replica(&self, node: usize) {
        self.0[node].with(|server, _| server.set_condition(Some(Condition::Readonly)));
    }

    fn disable_notifications(&self, node: usize) {
        self.0[node].with(|server, _| {
            server.fail_always("client|tracking", "ERR not here");
            server.fail_always("subscribe", "ERR not here");
        });
    }

    fn flush_scripts(&self, node: usize) {
        let mut client = TcpStream::connect(self.0[node].addr()).unwrap();
        assert_eq!(
            ask(&mut client, &["SCRIPT", "FLUSH"]).unwrap(),
            Reply::Line("+OK".into())
        );
    }

    fn value(&self, node: usize, key: &str) -> Option<Vec<u8>> {
        self.0[node].with(|server, now| server.value(key.as_bytes(), now))
    }

    fn ttl(&self, node: usize, key: &str) -> Option<Duration> {
        let left = self.0[node].with(|server, now| server.pttl(key.as_bytes(), now))?;
        u64::try_from(left).ok().map(Duration::from_millis)
    }

    fn put(&self, node: usize, key: &str, value: &str, ttl: Option<Duration>) {
        self.0[node].with(|server, now| server.put(key.as_bytes(), value.as_bytes(), ttl, now));
    }

    fn remove(&self, node: usize, key: &str) {
        self.0[node].with(|server, now| server.remove(key.as_bytes(), now));
    }

    fn keys(&self, node: usize) -> usize {
        self.0[node].with(|server, now| server.keys(now).len())
    }

    fn members(&self, node: usize, key: &str) -> usize {
        self.0[node].with(|server, now| server.members(key.as_bytes(), now).count())
    }
}

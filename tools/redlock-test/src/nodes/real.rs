//! [`Nodes`] backed by server processes.

use super::Nodes;
use crate::{RealServer, Reply, free_port, permissions};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// Real servers whose default user has only the documented ACL permissions.
pub struct RealNodes(pub Vec<RealServer>);

impl RealNodes {
    /// Starts `count` instances of `program`.
    pub fn start(program: &Path, count: usize) -> Self {
        let rules = permissions::all_features(program);
        // Before Redis 7, users start with all channels, and adding a channel pattern to that is an
        // error.
        let mut args = vec!["--user", "default", "on", "nopass", "~*", "resetchannels"];
        args.extend(rules.iter().map(String::as_str));

        let servers = (0..count).map(|_| RealServer::start(program, &args));
        Self(servers.collect())
    }
}

impl Nodes for RealNodes {
    fn addrs(&self) -> Vec<SocketAddr> {
        self.0.iter().map(RealServer::addr).collect()
    }

    fn urls(&self) -> Vec<String> {
        self.0.iter().map(RealServer::url).collect()
    }

    fn kill(&self, node: usize) {
        self.0[node].kill();
    }

    fn save(&self, node: usize) {
        self.0[node].ok(&["SAVE"]);
    }

    fn restart(&self, node: usize) {
        self.0[node].restart();
    }

    fn freeze(&self, node: usize) {
        self.0[node].freeze();
    }

    fn thaw(&self, node: usize) {
        self.0[node].thaw();
    }

    fn cut(&self, node: usize) {
        for kind in ["normal", "pubsub"] {
            self.0[node].integer(&["CLIENT", "KILL", "SKIPME", "yes", "TYPE", kind]);
        }
    }

    fn set_password(&self, node: usize, password: &str) {
        self.0[node].ok(&["CONFIG", "SET", "requirepass", password]);
    }

    fn make_replica(&self, node: usize) {
        self.0[node].ok(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);
    }

    fn disable_notifications(&self, node: usize) {
        // Before Redis 7, a single subcommand cannot be denied.
        self.0[node].ok(&["ACL", "SETUSER", "default", "-client", "-subscribe"]);
    }

    fn flush_scripts(&self, node: usize) {
        self.0[node].ok(&["SCRIPT", "FLUSH"]);
    }

    fn value(&self, node: usize, key: &str) -> Option<Vec<u8>> {
        let reply = self.0[node].ask(&["GET", key]);
        let Reply::Bulk(value) = reply else {
            panic!("GET {key}: {reply:?}")
        };
        value
    }

    fn ttl(&self, node: usize, key: &str) -> Option<Duration> {
        let millis = self.0[node].integer(&["PTTL", key]);
        u64::try_from(millis).ok().map(Duration::from_millis)
    }

    fn put(&self, node: usize, key: &str, value: &str, ttl: Option<Duration>) {
        match ttl {
            Some(ttl) => self.0[node].ok(&["SET", key, value, "PX", &ttl.as_millis().to_string()]),
            None => self.0[node].ok(&["SET", key, value]),
        }
    }

    fn remove(&self, node: usize, key: &str) {
        self.0[node].integer(&["DEL", key]);
    }

    fn keys(&self, node: usize) -> usize {
        self.0[node].integer(&["DBSIZE"]).try_into().unwrap()
    }

    fn members(&self, node: usize, key: &str) -> usize {
        self.0[node].integer(&["ZCARD", key]).try_into().unwrap()
    }
}

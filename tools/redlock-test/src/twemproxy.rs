//! A real sharding proxy.

use crate::process::{LOG, SOCKET, server_dir};
use crate::{RealServer, Reply, ServerProcess, ask, free_port, programs};
use std::fs;
use std::process::Command;
use tempfile::TempDir;

const CONFIG: &str = "nutcracker.yml";

/// The settings that the manual requires. A busy machine does not reach this timeout.
const SETTINGS: [&str; 4] = [
    "redis: true",
    "auto_eject_hosts: false",
    "server_connections: 1",
    "timeout: 60000",
];

/// A twemproxy with three backends, all killed on drop. Mark tests that use it with
/// `#[requires(twemproxy)]`.
pub struct Twemproxy {
    port: u16,
    process: ServerProcess,
    /// The servers behind the proxy.
    pub backends: [RealServer; 3],
    _dir: TempDir,
}

impl Twemproxy {
    /// Starts a proxy that hashes the whole key, which is twemproxy's default.
    pub fn without_hash_tag() -> Self {
        Self::start(&[])
    }

    /// Starts a proxy that hashes only the part of a key that is in braces.
    pub fn with_hash_tag() -> Self {
        Self::start(&[r#"hash_tag: "{}""#])
    }

    fn start(settings: &[&str]) -> Self {
        let program = programs().next().unwrap();
        let backends = [(); 3].map(|()| RealServer::start(program, &[]));
        let dir = server_dir();
        let socket = dir.path().join(SOCKET).display().to_string();

        let (process, port) = ServerProcess::on_free_port("nutcracker", |port| {
            // A pool has only one address, so the fixture's Unix socket needs a second pool.
            let pools = [
                pool("tcp", &format!("127.0.0.1:{port}"), settings, &backends),
                pool("unix", &socket, settings, &backends),
            ];
            fs::write(dir.path().join(CONFIG), pools.concat())?;

            let mut command = Command::new("nutcracker");
            command
                .args(["--conf-file", CONFIG, "--output", LOG, "--pid-file", "pid"])
                .args(["--stats-addr", "127.0.0.1"])
                .args(["--stats-port", &free_port().to_string()]);
            ServerProcess::launch(command, dir.path())?.await_reply()
        });

        Self {
            port,
            process,
            backends,
            _dir: dir,
        }
    }

    /// Returns the `redis://` URL.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Returns the index of the backend to which the proxy sends `key`. The key must not exist.
    pub fn backend_of(&self, key: &str) -> usize {
        let mut stream = self.process.connect().unwrap();
        let reply = ask(&mut stream, &["SET", key, "probe", "NX"]).unwrap();
        assert_eq!(reply, Reply::Line("+OK".into()), "{key}");

        for (index, backend) in self.backends.iter().enumerate() {
            if backend.integer(&["DEL", key]) == 1 {
                return index;
            }
        }
        panic!("no backend received {key}");
    }
}

/// Returns the configuration of one server pool.
fn pool(name: &str, address: &str, settings: &[&str], backends: &[RealServer]) -> String {
    let mut text = format!("{name}:\n  listen: {address}\n");
    for setting in SETTINGS.iter().chain(settings) {
        text += &format!("  {setting}\n");
    }

    // With named backends, the placement of a key does not depend on their ports.
    text += "  servers:\n";
    for (index, backend) in backends.iter().enumerate() {
        text += &format!("    - {}:1 backend{index}\n", backend.addr());
    }
    text
}

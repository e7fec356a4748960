//! A real Kvrocks server.

use crate::ServerProcess;
use crate::process::{SOCKET, server_dir};
use std::process::Command;
use tempfile::TempDir;

/// A standalone Kvrocks that is killed on drop. Mark tests that use it with `#[requires(kvrocks)]`.
pub struct Kvrocks {
    port: u16,
    _process: ServerProcess,
    _dir: TempDir,
}

impl Kvrocks {
    /// Starts a server on a free port and waits until it replies.
    pub fn start() -> Self {
        let dir = server_dir();
        let (process, port) = ServerProcess::on_free_port("kvrocks", |port| {
            let mut command = Command::new("kvrocks");
            command
                .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
                .args(["--unixsocket", SOCKET, "--dir", ".", "--log-dir", "stdout"])
                // RocksDB preallocates this many MiB. The default fills a container's `/dev/shm`.
                .args(["--rocksdb.write_buffer_size", "1"]);
            ServerProcess::launch(command, dir.path())?.await_reply()
        });

        Self {
            port,
            _process: process,
            _dir: dir,
        }
    }

    /// Returns the [`durable`](crate::durable) `redis://` URL.
    pub fn url(&self) -> String {
        crate::durable(&format!("redis://127.0.0.1:{}", self.port))
    }
}

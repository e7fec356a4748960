//! Records when the deployment accepts a plain `SET` and `WAIT`. It shares no code with the clients
//! under test.

use super::sentinel::SERVICE;
use crate::clock;
use crate::record::{Recorder, What};
use redlock_test::{Reply, ask};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_millis(500);
/// No longer than a client waits with the default node timeout.
const WAIT_MS: &str = "100";
/// In the slot of the most contended lock.
const KEY: &str = "{door}:probe";

/// The proxy ports through which the probe finds the primary, as a client of the majority.
pub(super) enum Probe {
    Sentinels(Vec<u16>),
    ClusterMembers(Vec<u16>),
}

impl Probe {
    /// Probes until the sender of `stop` is dropped. Returns whether any probe succeeded.
    pub(super) fn run(mut self, replicas: u8, recorder: &Recorder, stop: &Receiver<()>) -> bool {
        let mut has_succeeded = false;
        while stop.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let is_served = match self.write() {
                Some(mut primary) => is_acknowledged(&mut primary, replicas),
                None => false,
            };
            if is_served {
                recorder.write(clock::now(), What::Probed);
                has_succeeded = true;
            }
        }
        has_succeeded
    }

    /// Sets the key on the primary, and returns that connection. The port that led there is tried
    /// first next time.
    fn write(&mut self) -> Option<TcpStream> {
        let is_sentinel = matches!(self, Self::Sentinels(_));
        let (Self::Sentinels(ports) | Self::ClusterMembers(ports)) = self;
        let (index, primary) = ports.iter().enumerate().find_map(|(index, port)| {
            let port = if is_sentinel {
                primary_port(*port)?
            } else {
                *port
            };
            let mut stream = connect(port).ok()?;
            let reply = ask(&mut stream, &["SET", KEY, "1", "PX", "1000"]).ok()?;
            (reply == Reply::Line("+OK".into())).then_some((index, stream))
        })?;

        ports.rotate_left(index);
        Some(primary)
    }
}

fn is_acknowledged(primary: &mut TcpStream, replicas: u8) -> bool {
    let Ok(Reply::Line(line)) = ask(primary, &["WAIT", &replicas.to_string(), WAIT_MS]) else {
        return false;
    };
    line.strip_prefix(':').and_then(|count| count.parse().ok()) >= Some(replicas)
}

fn primary_port(sentinel: u16) -> Option<u16> {
    let reply = ask(
        &mut connect(sentinel).ok()?,
        &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE],
    )
    .ok()?;
    let Reply::Array(address) = reply else {
        return None;
    };
    let [_, Reply::Bulk(Some(port))] = address.as_slice() else {
        return None;
    };
    str::from_utf8(port).ok()?.parse().ok()
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], port)), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

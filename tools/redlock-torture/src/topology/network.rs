//! Proxies in front of every server of a deployment, which delay replication and partition the network.
//!
//! Servers announce their proxies' ports, so clients, Sentinels, replicas and the cluster bus all pass through them.
//! Everything runs on one address, so a proxy recognises the sender by the first bytes of its connection.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use core::net::SocketAddr;
use core::time::Duration;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

/// The password of the clients that a partition can cut off. The servers accept any password.
pub(super) const MINORITY_PASSWORD: &str = "minority-client";

/// A replica identifies itself in its second or third request.
const SNIFFED_READS: usize = 4;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    /// The data server with this index.
    Server(usize),
    MinorityClient,
    /// A Sentinel or another client.
    Other,
}

#[derive(Debug, Default)]
struct State {
    /// The hosts that can reach only each other.
    minority: BTreeSet<Host>,
    /// The delay of each server's incoming replication stream.
    lags: BTreeMap<usize, Duration>,
    /// The server behind each proxy port.
    servers: BTreeMap<u16, Host>,
    /// The servers that have opened a replication stream through a proxy.
    replicas: BTreeSet<Host>,
}

/// The port of a proxy. It is bound first, because its server announces it from the start.
pub(super) struct Listener {
    listener: TcpListener,
    pub(super) port: u16,
}

impl Listener {
    pub(super) fn bind() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        Ok(Self { port: listener.local_addr()?.port(), listener })
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Network {
    state: Arc<Mutex<State>>,
    partition_changed: Arc<Condvar>,
}

impl Network {
    /// Forwards the connections of `listener` to a port of `server`, until the process exits.
    pub(super) fn proxy(&self, Listener { listener, port }: Listener, server: Host, target: SocketAddr) {
        let network = self.clone();
        self.state().servers.insert(port, server);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // The client sees a closed connection if the server is down.
                drop(TcpStream::connect(target).and_then(|upstream| network.relay(client, upstream, server)));
            }
        });
    }

    /// Cuts `minority` off from all other hosts. An empty set heals the partition.
    pub(super) fn partition(&self, minority: impl IntoIterator<Item = Host>) {
        self.state().minority = minority.into_iter().collect();
        self.partition_changed.notify_all();
    }

    /// Delays each piece of the replication streams to these replicas, and to no others.
    pub(super) fn set_lags(&self, lags: impl IntoIterator<Item = (usize, Duration)>) {
        self.state().lags = lags.into_iter().collect();
    }

    /// Returns whether the server's replication stream has been recognised. Otherwise a lag would have no effect.
    pub(super) fn knows_replica(&self, server: usize) -> bool {
        self.state().replicas.contains(&Host::Server(server))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn relay(&self, client: TcpStream, upstream: TcpStream, server: Host) -> io::Result<()> {
        client.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let sender = Mutex::new(Sender { host: Host::Other, is_replica: false });
        let relay = Arc::new(Relay { network: self.clone(), client, upstream, server, sender });
        for is_request in [true, false] {
            let relay = Arc::clone(&relay);
            thread::Builder::new().spawn(move || relay.forward(is_request))?;
        }
        Ok(())
    }

    /// Blocks while a partition separates the hosts. Returns whether one did.
    fn await_route(&self, one: Host, other: Host) -> bool {
        let separates = |state: &mut State| state.minority.contains(&one) != state.minority.contains(&other);
        let mut state = self.state();
        let was_separated = separates(&mut state);
        drop(self.partition_changed.wait_while(state, separates));
        was_separated
    }

    fn identify(&self, request: &[u8]) -> Option<Sender> {
        let server = |port| self.state().servers.get(&port).copied();
        // The header of a cluster bus message has the sender's data port at offset 10.
        if let [b'R', b'C', b'm', b'b', _, _, _, _, _, _, high, low, ..] = *request {
            return Some(Sender { host: server(u16::from_be_bytes([high, low]))?, is_replica: false });
        }
        let text = String::from_utf8_lossy(request);
        if let Some((_, rest)) = text.split_once("listening-port\r\n") {
            let host = server(rest.lines().nth(1)?.parse().ok()?)?;
            self.state().replicas.insert(host);
            return Some(Sender { host, is_replica: true });
        }
        text.contains(MINORITY_PASSWORD).then_some(Sender { host: Host::MinorityClient, is_replica: false })
    }
}

/// The host that opened a connection.
#[derive(Clone, Copy)]
struct Sender {
    host: Host,
    is_replica: bool,
}

/// One connection through a proxy.
struct Relay {
    network: Network,
    client: TcpStream,
    upstream: TcpStream,
    server: Host,
    sender: Mutex<Sender>,
}

impl Relay {
    /// Forwards one direction. Bytes that meet a partition are lost, and the connection hangs until it heals.
    fn forward(&self, is_request: bool) {
        let (mut from, mut to) =
            if is_request { (&self.client, &self.upstream) } else { (&self.upstream, &self.client) };
        let mut buffer = vec![0; 64 * 1024];
        for reads in 0_usize.. {
            let length = from.read(&mut buffer).unwrap_or_default();
            let bytes = buffer.get(..length).unwrap_or_default();
            let found = (is_request && reads < SNIFFED_READS).then(|| self.network.identify(bytes)).flatten();
            let Sender { host, is_replica } = {
                let mut sender = self.sender.lock().unwrap_or_else(PoisonError::into_inner);
                *sender = found.unwrap_or(*sender);
                *sender
            };
            if let (Host::Server(replica), true, false) = (host, is_replica, is_request) {
                let lag = self.network.state().lags.get(&replica).copied();
                thread::sleep(lag.unwrap_or_default());
            }
            let is_lost = self.network.await_route(host, self.server);
            if is_lost || bytes.is_empty() || to.write_all(bytes).is_err() {
                break;
            }
        }
        drop((from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both)));
    }
}

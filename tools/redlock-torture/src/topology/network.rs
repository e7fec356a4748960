//! Proxies in front of every server of a deployment, which delay replication and partition the
//! network.
//!
//! Servers announce their proxies' ports, so clients, Sentinels, replicas and the cluster bus all
//! pass through them. Everything runs on one address, so a proxy recognises the sender by the first
//! bytes of its connection.

use redlock_test::{Direction, Proxy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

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

#[derive(Clone, Debug, Default)]
pub(super) struct Network {
    state: Arc<Mutex<State>>,
    partition_changed: Arc<Condvar>,
}

impl Network {
    /// Starts a proxy for a port of `server`. It has no target yet, because the server announces
    /// its port.
    pub(super) fn proxy(&self, server: Host) -> Proxy {
        let network = self.clone();
        let proxy = Proxy::with_filter(move || {
            let sender = Mutex::new((
                Sender {
                    host: Host::Other,
                    is_replica: false,
                },
                0,
            ));
            let route = Route {
                network: network.clone(),
                server,
                sender,
            };
            move |direction, bytes: &[u8]| route.passes(direction, bytes)
        });

        self.state().servers.insert(proxy.addr(0).port(), server);
        proxy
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

    /// Returns whether the server's replication stream has been recognised. Otherwise a lag would
    /// have no effect.
    pub(super) fn knows_replica(&self, server: usize) -> bool {
        self.state().replicas.contains(&Host::Server(server))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks while a partition separates the hosts. Returns whether one did.
    fn await_route(&self, one: Host, other: Host) -> bool {
        let separates =
            |state: &mut State| state.minority.contains(&one) != state.minority.contains(&other);
        let mut state = self.state();
        let was_separated = separates(&mut state);
        drop(self.partition_changed.wait_while(state, separates));
        was_separated
    }

    fn identify(&self, request: &[u8]) -> Option<Sender> {
        let server = |port| self.state().servers.get(&port).copied();

        // The header of a cluster bus message has the sender's data port at offset 10.
        if let [b'R', b'C', b'm', b'b', _, _, _, _, _, _, high, low, ..] = *request {
            return Some(Sender {
                host: server(u16::from_be_bytes([high, low]))?,
                is_replica: false,
            });
        }

        let text = String::from_utf8_lossy(request);
        if let Some((_, rest)) = text.split_once("listening-port\r\n") {
            let host = server(rest.lines().nth(1)?.parse().ok()?)?;
            self.state().replicas.insert(host);
            return Some(Sender {
                host,
                is_replica: true,
            });
        }

        text.contains(MINORITY_PASSWORD).then_some(Sender {
            host: Host::MinorityClient,
            is_replica: false,
        })
    }
}

/// The host that opened a connection.
#[derive(Clone, Copy)]
struct Sender {
    host: Host,
    is_replica: bool,
}

/// One connection through a proxy.
struct Route {
    network: Network,
    server: Host,
    /// The sender, and the number of requests read so far.
    sender: Mutex<(Sender, usize)>,
}

impl Route {
    /// Applies the replication lag. Bytes that meet a partition are lost, and the connection hangs
    /// until it heals.
    fn passes(&self, direction: Direction, bytes: &[u8]) -> bool {
        let Sender { host, is_replica } = {
            let (sender, reads) = &mut *self.sender.lock().unwrap_or_else(PoisonError::into_inner);
            if direction == Direction::Requests && *reads < SNIFFED_READS {
                *reads += 1;
                *sender = self.network.identify(bytes).unwrap_or(*sender);
            }
            *sender
        };

        if let Host::Server(replica) = host
            && is_replica
            && direction == Direction::Replies
        {
            let lag = self.network.state().lags.get(&replica).copied();
            thread::sleep(lag.unwrap_or_default());
        }

        !self.network.await_route(host, self.server)
    }
}

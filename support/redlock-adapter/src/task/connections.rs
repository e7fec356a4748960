//! Implements `Driver`: opens, writes to and closes connections on whichever thread runs the engine.

use super::drive::see_off;
use super::pipe::Pipe;
use super::signal::{Bell, Signal};
use super::{BoxFuture, Secure, Socket, Transport};
use crate::dial::{DialFaults, host_and_port, known_addresses, looked_up, share_of, unreadable};
use crate::{Driver, Turn};
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::net::SocketAddr;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use redlock_core::{Address, Config, ConnectionId, DisconnectReason, Endpoint, Instant, NodeId};
use std::io::{self, ErrorKind};

/// Maximum reads per connection and turn, so that one node cannot starve the others.
const MOST_READS: usize = 16;

/// The runtime's sleep function.
pub(super) type Sleep = fn(Duration) -> BoxFuture<()>;

type Dialled = Result<Box<dyn Socket>, DisconnectReason>;

/// A host and a port.
type Place = (String, u16);

/// All connections of a client.
pub struct Connections {
    transport: Arc<dyn Transport>,
    secure: Option<Arc<dyn Secure>>,
    sleep: Sleep,
    bell: Arc<Bell>,
    links: Vec<Link>,
    /// The configured host and port of each node, which select its TLS settings.
    configured: Vec<Place>,
    handshake_timeout: Duration,
    /// Commands are waiting in the engine for the driver's next turn.
    has_deferred: bool,
    /// The driver is in a turn and will check the alarm before sleeping.
    is_awake: bool,
    /// The driver has to be woken.
    is_ringing: bool,
    /// The driver was woken and has not run yet.
    is_rung: bool,
    is_closed: bool,
    /// The driver future was dropped.
    is_orphaned: bool,
}

/// The state of one connection. It is reused for later connections of the same node.
struct Link {
    node: NodeId,
    signal: Arc<Signal>,
    /// `signal` as a waker.
    waker: Waker,
    /// The pending lookup. It is reused across connection attempts, so that a hung resolver does not
    /// accumulate threads.
    lookup: Option<(Place, BoxFuture<io::Result<Vec<SocketAddr>>>)>,
    connection: Option<(ConnectionId, Phase)>,
    /// It may have buffered output. Writes outside the hub's mutex leave this set, so an urgent flush waits for them.
    is_dirty: bool,
}

impl Link {
    fn new(node: NodeId, bell: &Arc<Bell>) -> Self {
        let signal = Arc::new(Signal::new(Arc::clone(bell)));
        Self {
            node,
            waker: Arc::clone(&signal).into(),
            signal,
            lookup: None,
            connection: None,
            is_dirty: false,
        }
    }

    const fn pipe(&self) -> Option<&Pipe> {
        if let Some((_, Phase::Up(pipe))) = &self.connection { Some(pipe) } else { None }
    }
}

enum Phase {
    /// The hostname is being resolved.
    Resolving(Arc<Address>),
    Dialling(BoxFuture<Dialled>),
    Up(Pipe),
}

impl Connections {
    pub(super) fn new(
        config: &Config,
        transport: Arc<dyn Transport>,
        secure: Option<Arc<dyn Secure>>,
        sleep: Sleep,
    ) -> Self {
        let bell = Arc::new(Bell::default());
        let nodes = (0..=u8::MAX).map(NodeId::new).take(config.nodes().len());
        let links = nodes.map(|node| Link::new(node, &bell)).collect();
        let handshake_timeout = config.handshake_timeout();
        Self {
            transport,
            secure,
            sleep,
            bell,
            links,
            configured: config.nodes().iter().map(|node| host_and_port(node).unwrap_or_default()).collect(),
            handshake_timeout,
            has_deferred: false,
            is_awake: false,
            is_ringing: false,
            is_rung: false,
            is_closed: false,
            is_orphaned: false,
        }
    }

    pub(super) const fn bell(&self) -> &Arc<Bell> {
        &self.bell
    }

    /// Returns the number of links.
    pub(super) const fn links(&self) -> usize {
        self.links.len()
    }

    /// Marks the start of a turn.
    pub(super) const fn wake_up(&mut self) {
        self.is_awake = true;
        self.is_rung = false;
    }

    pub(super) const fn has_deferred(&self) -> bool {
        self.has_deferred
    }

    /// Writes all buffered output.
    fn write_all(&mut self) {
        for link in &mut self.links {
            if core::mem::take(&mut link.is_dirty) && link.pipe().is_some_and(|pipe| !pipe.write(&link.waker))
            {
                link.signal.set();
                self.is_ringing = true;
            }
        }
    }

    /// Returns the connections that may have buffered output, with their wakers.
    pub(super) fn unwritten(&self) -> Vec<(Pipe, Waker)> {
        let dirty = self.links.iter().filter(|link| link.is_dirty);
        dirty.filter_map(|link| Some((link.pipe()?.clone(), link.waker.clone()))).collect()
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Marks the driver as dropped, which disables batching. Sockets stay open for the remaining releases.
    pub(super) fn orphan(&mut self) {
        self.is_orphaned = true;
        self.links.iter_mut().for_each(|link| link.is_dirty = true);
    }

    /// Schedules a poll of this link's connection.
    fn suspect(&mut self, index: usize) {
        if let Some(link) = self.links.get(index) {
            link.signal.set();
            self.is_ringing = true;
        }
    }

    /// Returns the index of the link that has this connection. A direct node always uses the link at its own index.
    fn find(&self, id: ConnectionId) -> Option<usize> {
        let has_it = |link: &Link| link.connection.as_ref().is_some_and(|(known, _)| *known == id);
        let own = id.node.index();
        if self.links.get(own).is_some_and(has_it) { Some(own) } else { self.links.iter().position(has_it) }
    }

    /// Returns the index of a free link of `node`. A link with a pending lookup is reserved for that hostname.
    fn allocate(&mut self, node: NodeId, address: &Address) -> usize {
        let free_with = |lookup: Option<&Place>| {
            let matches = |link: &Link| {
                link.node == node
                    && link.connection.is_none()
                    && link.lookup.as_ref().map(|(place, _)| place) == lookup
            };
            self.links.iter().position(matches)
        };
        let found = free_with(host_and_port(address).as_ref()).or_else(|| free_with(None));
        found.unwrap_or_else(|| {
            self.links.push(Link::new(node, &self.bell));
            self.links.len() - 1
        })
    }

    /// Tries the addresses, one after the other.
    fn dial(&self, node: NodeId, address: &Address, addresses: Vec<SocketAddr>) -> BoxFuture<Dialled> {
        let each = share_of(self.handshake_timeout, addresses.len());
        let tls = match (address.endpoint(), &self.secure) {
            (Endpoint::Tcp { host, port }, Some(secure)) if address.is_tls() => {
                let configured = self.configured.get(node.index()).cloned().unwrap_or_default();
                Some((configured, (host.clone(), *port), Arc::clone(secure)))
            }
            _ => None,
        };
        Box::pin(dial(Arc::clone(&self.transport), tls, addresses, each, self.sleep))
    }
}

async fn dial(
    transport: Arc<dyn Transport>,
    tls: Option<(Place, Place, Arc<dyn Secure>)>,
    addresses: Vec<SocketAddr>,
    each: Duration,
    sleep: Sleep,
) -> Dialled {
    let mut faults = DialFaults::default();
    let mut addresses = addresses.into_iter().peekable();
    while let Some(address) = addresses.next() {
        // The engine's handshake timeout limits the last address.
        let mut time = addresses.peek().map(|_| sleep(each));
        let socket = match within(transport.connect(address), &mut time).await {
            Ok(socket) => socket,
            Err(error) => {
                faults.add(&address.to_string(), &error);
                continue;
            }
        };
        let Some((configured, (host, port), secure)) = &tls else { return Ok(socket) };
        match within(secure.secure_member((&configured.0, configured.1), host, *port, socket), &mut time)
            .await
        {
            Ok(socket) => return Ok(socket),
            Err(error) => faults.add_tls(&address.to_string(), &error),
        }
    }
    Err(faults.reason())
}

async fn within<T>(mut work: BoxFuture<io::Result<T>>, time: &mut Option<BoxFuture<()>>) -> io::Result<T> {
    core::future::poll_fn(|cx| match (work.as_mut().poll(cx), time.as_mut()) {
        (Poll::Ready(result), _) => Poll::Ready(result),
        (Poll::Pending, Some(time)) => time.as_mut().poll(cx).map(|()| Err(ErrorKind::TimedOut.into())),
        (Poll::Pending, None) => Poll::Pending,
    })
    .await
}

async fn dial_unix(connecting: BoxFuture<io::Result<Box<dyn Socket>>>, path: String) -> Dialled {
    pin!(connecting).await.map_err(|error| {
        let mut faults = DialFaults::default();
        faults.add(&path, &error);
        faults.reason()
    })
}

impl Driver for Connections {
    fn supports_routing(&self) -> bool {
        true
    }

    fn connect(
        &mut self,
        id: ConnectionId,
        address: &Arc<Address>,
        _now: Instant,
    ) -> Result<(), DisconnectReason> {
        if address.is_tls() && self.secure.is_none() {
            // Never fall back to plaintext. The builder already rejects this configuration.
            return Err(DisconnectReason::Tls("the client has no TLS configuration".into()));
        }
        let index = self.allocate(id.node, address);
        let phase = match address.endpoint() {
            Endpoint::Unix { path } => {
                let connecting = self.transport.connect_unix(path.clone());
                Phase::Dialling(Box::pin(dial_unix(connecting, path.clone())))
            }
            Endpoint::Tcp { host, port } => match known_addresses(host, *port) {
                Some(addresses) => Phase::Dialling(self.dial(id.node, address, addresses)),
                None => {
                    let Some(link) = self.links.get_mut(index) else { return Ok(()) };
                    let place = (host.clone(), *port);
                    if link.lookup.is_none() {
                        link.lookup = Some((place, self.transport.resolve(host.clone(), *port)));
                    }
                    Phase::Resolving(Arc::clone(address))
                }
            },
        };
        if let Some(link) = self.links.get_mut(index) {
            link.connection = Some((id, phase));
        }
        self.suspect(index);
        Ok(())
    }

    fn transmit(&mut self, id: ConnectionId, payload: Bytes) {
        if let Some(link) = self.find(id).and_then(|index| self.links.get_mut(index))
            && let Some(pipe) = link.pipe()
        {
            pipe.push(&payload);
            link.is_dirty = true;
        }
    }

    fn flush(&mut self, _unanswered: usize, may_gather: bool) {
        self.has_deferred = false;
        // Otherwise the driver writes after its turn.
        if !may_gather || self.is_orphaned {
            self.write_all();
        }
    }

    fn defer(&mut self, _unanswered: usize) -> bool {
        // A dropped driver cannot write later.
        self.has_deferred = !self.is_awake && !self.is_orphaned;
        self.is_ringing |= self.has_deferred;
        self.has_deferred
    }

    fn disconnect(&mut self, id: ConnectionId) {
        if !self.is_orphaned
            && let Some(link) = self.find(id).and_then(|index| self.links.get_mut(index))
        {
            link.connection = None;
        }
    }

    fn arm(&mut self, at: Option<Instant>, now: Instant) {
        let wanted = at.unwrap_or(Instant::MAX);
        let planned = self.bell.alarm();
        if self.is_awake {
            self.is_awake = false;
            // Keep an earlier alarm, because the driver keeps its timer too.
            self.bell.set_alarm(if planned > now { planned.min(wanted) } else { wanted });
        } else if wanted < planned {
            self.bell.set_alarm(wanted);
            self.is_ringing = true;
        }
    }

    fn part(&mut self) {
        see_off(core::mem::take(&mut self.links).iter().filter_map(Link::pipe).cloned().collect());
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.is_ringing = true;
        if !self.is_orphaned {
            self.links.clear();
        }
    }

    fn wakes(&mut self) -> Option<Waker> {
        if !core::mem::take(&mut self.is_ringing) || core::mem::replace(&mut self.is_rung, true) {
            return None;
        }
        self.bell.driver()
    }
}

/// Polls a link's connection if it was signalled.
pub(super) fn on_signal(turn: &mut Turn<'_, Connections>, index: usize, buffer: &mut [u8]) {
    let Some(link) = turn.driver.links.get_mut(index).filter(|link| link.signal.take()) else { return };
    // A lookup that finished between connection attempts serves the next one.
    if let Some((_, Phase::Resolving(_))) = &link.connection
        && let Some(((host, _), lookup)) = &mut link.lookup
        && let Poll::Ready(found) = lookup.as_mut().poll(&mut Context::from_waker(&link.waker))
    {
        let found = looked_up(host, found);
        link.lookup = None;
        on_resolved(turn, index, found);
    }
    on_dialling(turn, index);
    read_and_write(turn, index, buffer);
}

fn on_resolved(
    turn: &mut Turn<'_, Connections>,
    index: usize,
    found: Result<Vec<SocketAddr>, DisconnectReason>,
) {
    let Some(link) = turn.driver.links.get(index) else { return };
    let Some((id, Phase::Resolving(address))) = &link.connection else { return };
    let (id, dial) = (*id, found.map(|addresses| turn.driver.dial(id.node, address, addresses)));
    let Some(link) = turn.driver.links.get_mut(index) else { return };
    match dial {
        Ok(dial) => link.connection = Some((id, Phase::Dialling(dial))),
        Err(reason) => {
            link.connection = None;
            turn.client.handle_disconnected(id, reason, turn.now());
        }
    }
}

fn on_dialling(turn: &mut Turn<'_, Connections>, index: usize) {
    let Some(link) = turn.driver.links.get_mut(index) else { return };
    let Some((id, Phase::Dialling(dial))) = &mut link.connection else { return };
    let id = *id;
    let Poll::Ready(dialled) = dial.as_mut().poll(&mut Context::from_waker(&link.waker)) else { return };
    match dialled {
        Ok(socket) => {
            link.connection = Some((id, Phase::Up(Pipe::new(socket))));
            turn.client.handle_connected(id, turn.now());
        }
        Err(reason) => {
            link.connection = None;
            turn.client.handle_disconnected(id, reason, turn.now());
        }
    }
}

/// Flushes buffered output and passes available input to the engine.
fn read_and_write(turn: &mut Turn<'_, Connections>, index: usize, buffer: &mut [u8]) {
    for _ in 0..MOST_READS {
        let Some(link) = turn.driver.links.get_mut(index) else { return };
        let Some((id, Phase::Up(pipe))) = &mut link.connection else { return };
        let id = *id;
        let reason = match pipe.read(&link.waker, buffer) {
            Poll::Pending => return,
            Poll::Ready(Ok(0)) => DisconnectReason::Closed,
            Poll::Ready(Ok(length)) => {
                turn.client.handle_input(id, buffer.get(..length).unwrap_or_default(), turn.now());
                continue;
            }
            Poll::Ready(Err(error)) if error.kind() == ErrorKind::Interrupted => continue,
            Poll::Ready(Err(error)) => unreadable(&error),
        };
        link.connection = None;
        turn.client.handle_disconnected(id, reason, turn.now());
        return;
    }
    // More input may remain, and it will not trigger another readiness event.
    turn.driver.suspect(index);
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connections")
            .field("links", &self.links.len())
            .field("is_closed", &self.is_closed)
            .finish_non_exhaustive()
    }
}

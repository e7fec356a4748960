//! Implements `Driver`: opens, writes to and closes connections on whichever thread runs the engine.

use super::Reactor;
use super::resolve::{self, Found, LookUp, Place};
use super::secure::{Session, Tls};
use super::stream::Stream;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use bytes::Bytes;
use core::net::SocketAddr;
use core::sync::atomic::Ordering;
use core::time::Duration;
use mio::event::Event;
use mio::{Registry, Token};
use redlock_adapter::dial::{DialFaults, host_and_port, known_addresses, share_of, unreadable};
use redlock_adapter::{Driver, Turn, Unsent};
use redlock_core::{Address, Config, ConnectionId, DisconnectReason, Endpoint, Instant, NodeId};
use std::io::{self, ErrorKind, Read, Write};
use std::sync::mpsc::{self, Receiver, Sender};

/// Maximum reads per connection and turn, so that one node cannot starve the others.
const MOST_READS: usize = 16;

/// On Linux, a short read or write means that the socket is drained or full, and a new readiness event will
/// follow. Other systems guarantee that only after `WouldBlock`.
const SHORT_MEANS_DONE: bool = cfg!(target_os = "linux");

/// A socket's reported readiness.
#[derive(Clone, Copy, Debug)]
pub(super) struct Readiness {
    write: bool,
    /// Data or the end of the stream is available.
    read: bool,
    /// The connection has closed; read to the end.
    end: bool,
}

impl Readiness {
    /// Used if the readiness is unknown.
    const ANY: Self = Self { write: true, read: true, end: true };

    pub(super) fn of(event: &Event) -> Self {
        let end = event.is_read_closed() || event.is_write_closed() || event.is_error();
        Self { write: event.is_writable() || end, read: event.is_readable() || end, end }
    }
}

/// All connections of a client.
#[derive(Debug)]
pub(crate) struct Sockets {
    registry: Registry,
    reactor: Arc<Reactor>,
    tls: Option<Tls>,
    look_up: LookUp,
    /// The index of a link is the token of its socket.
    links: Vec<Link>,
    /// The configured host and port of each node, which select its TLS settings.
    configured: Vec<Place>,
    found: Receiver<Found>,
    finder: Sender<Found>,
    handshake_timeout: Duration,
    /// Links to poll in the next turn even without a readiness event.
    suspects: Vec<usize>,
    /// Links with buffered output.
    dirty: Vec<usize>,
    /// The reader is in a turn and will check this state before sleeping.
    is_awake: bool,
    /// The reader was woken and has not run yet.
    is_rung: bool,
    is_closed: bool,
}

/// The state of one connection. It is reused for later connections of the same node.
#[derive(Debug)]
struct Link {
    node: NodeId,
    connection: Option<Connection>,
    /// The pending lookup, reused across connection attempts.
    resolving: Option<Place>,
}

impl Link {
    const fn new(node: NodeId) -> Self {
        Self { node, connection: None, resolving: None }
    }
}

#[derive(Debug)]
struct Connection {
    id: ConnectionId,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The hostname is being resolved.
    Resolving(Secured),
    Connecting(Dial),
    Up(Pipe),
}

/// The server's host and port, if it uses TLS.
type Secured = Option<Place>;

/// A connection attempt.
#[derive(Debug)]
struct Dial {
    stream: Stream,
    /// The address being tried.
    target: String,
    secured: Secured,
    /// Addresses that were not tried yet.
    left: VecDeque<SocketAddr>,
    /// The timeout per address.
    each: Duration,
    /// When the next address is tried.
    until: Instant,
    faults: DialFaults,
}

/// An established connection.
#[derive(Debug)]
struct Pipe {
    stream: Stream,
    unsent: Unsent,
    /// A write failed. The connection closes after its remaining input is read.
    is_broken: bool,
}

impl Sockets {
    pub(super) fn new(
        config: &Config,
        tls: Option<Tls>,
        look_up: LookUp,
        registry: Registry,
        reactor: Arc<Reactor>,
    ) -> Self {
        let (finder, found) = mpsc::channel();
        Self {
            registry,
            reactor,
            tls,
            look_up,
            links: (0..=u8::MAX).map(NodeId::new).take(config.nodes().len()).map(Link::new).collect(),
            configured: config.nodes().iter().map(|node| host_and_port(node).unwrap_or_default()).collect(),
            found,
            finder,
            handshake_timeout: config.handshake_timeout(),
            suspects: Vec::new(),
            dirty: Vec::new(),
            is_awake: false,
            is_rung: false,
            is_closed: false,
        }
    }

    /// Returns the reactor that polls these sockets.
    pub(crate) fn reactor(&self) -> Arc<Reactor> {
        Arc::clone(&self.reactor)
    }

    /// Marks the start of a turn.
    pub(super) const fn wake_up(&mut self) {
        self.is_awake = true;
        self.is_rung = false;
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    fn ring(&mut self) {
        if !self.is_rung {
            self.is_rung = true;
            self.reactor.ring();
        }
    }

    /// Schedules a poll of this link's connection.
    fn suspect(&mut self, index: usize) {
        self.suspects.push(index);
        self.ring();
    }

    /// Returns the index of the link that has this connection. A direct node always uses the link at its own index.
    fn find(&self, id: ConnectionId) -> Option<usize> {
        let has_it = |link: &Link| link.connection.as_ref().is_some_and(|connection| connection.id == id);
        let own = id.node.index();
        if self.links.get(own).is_some_and(has_it) { Some(own) } else { self.links.iter().position(has_it) }
    }

    /// Returns the index of a free link of `node`. A link with a pending lookup is reserved for that hostname.
    fn allocate(&mut self, node: NodeId, address: &Address) -> usize {
        let free_with = |lookup: Option<&Place>| {
            let matches = |link: &Link| {
                link.node == node && link.connection.is_none() && link.resolving.as_ref() == lookup
            };
            self.links.iter().position(matches)
        };
        let found = free_with(host_and_port(address).as_ref()).or_else(|| free_with(None));
        found.unwrap_or_else(|| {
            self.links.push(Link::new(node));
            self.links.len() - 1
        })
    }

    /// Starts connecting, with the handshake timeout divided equally among the addresses.
    fn dial_first(
        &self,
        index: usize,
        secured: Secured,
        addresses: Vec<SocketAddr>,
        now: Instant,
    ) -> Result<Dial, DisconnectReason> {
        let each = share_of(self.handshake_timeout, addresses.len());
        self.dial(index, secured, addresses.into(), each, DialFaults::default(), now)
    }

    /// Tries the addresses, one after the other, until one does not fail at once.
    fn dial(
        &self,
        index: usize,
        secured: Secured,
        mut left: VecDeque<SocketAddr>,
        each: Duration,
        mut faults: DialFaults,
        now: Instant,
    ) -> Result<Dial, DisconnectReason> {
        while let Some(address) = left.pop_front() {
            let stream = self
                .session(index, secured.as_ref())
                .and_then(|session| Stream::tcp(address, session, &self.registry, Token(index)));
            match stream {
                Ok(stream) => {
                    // The engine's handshake timeout limits the last address.
                    let until = if left.is_empty() { Instant::MAX } else { now.saturating_add(each) };
                    return Ok(Dial {
                        stream,
                        target: address.to_string(),
                        secured,
                        left,
                        each,
                        until,
                        faults,
                    });
                }
                Err(error) => faults.add(&address.to_string(), &error),
            }
        }
        Err(faults.reason())
    }

    /// Creates a TLS session if the node needs one. Never falls back to plaintext.
    fn session(&self, index: usize, secured: Option<&(String, u16)>) -> io::Result<Option<Session>> {
        let Some((host, port)) = secured else { return Ok(None) };
        let tls = self.tls.as_ref().ok_or_else(|| io::Error::other("the client has no TLS configuration"))?;
        let configured = self.links.get(index).and_then(|link| self.configured.get(link.node.index()));
        let configured = configured.map_or((host.as_str(), *port), |(host, port)| (host, *port));
        tls.member_session(configured, host, *port).map(Some)
    }

    /// Returns the earliest time at which an attempt moves to its next address.
    fn next_dial(&self) -> Option<Instant> {
        let connections = self.links.iter().filter_map(|link| link.connection.as_ref());
        let dials = connections.filter_map(|connection| match &connection.phase {
            Phase::Connecting(dial) => Some(dial.until),
            Phase::Resolving(_) | Phase::Up(_) => None,
        });
        dials.min()
    }
}

impl Driver for Sockets {
    fn supports_routing(&self) -> bool {
        true
    }

    fn connect(
        &mut self,
        id: ConnectionId,
        address: &Arc<Address>,
        now: Instant,
    ) -> Result<(), DisconnectReason> {
        let index = self.allocate(id.node, address);
        let phase = match address.endpoint() {
            Endpoint::Unix { path } => {
                let mut faults = DialFaults::default();
                match Stream::unix(path, &self.registry, Token(index)) {
                    Ok(stream) => {
                        let (target, left) = (path.clone(), VecDeque::new());
                        Phase::Connecting(Dial {
                            stream,
                            target,
                            secured: None,
                            left,
                            each: Duration::MAX,
                            until: Instant::MAX,
                            faults,
                        })
                    }
                    Err(error) => {
                        faults.add(path, &error);
                        return Err(faults.reason());
                    }
                }
            }
            Endpoint::Tcp { host, port } => match known_addresses(host, *port) {
                Some(addresses) => Phase::Connecting(self.dial_first(
                    index,
                    secured(address, host, *port),
                    addresses,
                    now,
                )?),
                None => {
                    let Some(link) = self.links.get_mut(index) else { return Ok(()) };
                    let place = Some((host.clone(), *port));
                    if link.resolving != place {
                        let (finder, reactor) = (self.finder.clone(), Arc::clone(&self.reactor));
                        resolve::start(self.look_up, index, (host.clone(), *port), finder, reactor)
                            .map_err(|error| DisconnectReason::Unresolvable(format!("{host}: {error}")))?;
                        link.resolving = place;
                    }
                    Phase::Resolving(secured(address, host, *port))
                }
            },
        };
        if let Some(link) = self.links.get_mut(index) {
            link.connection = Some(Connection { id, phase });
        }
        Ok(())
    }

    fn transmit(&mut self, id: ConnectionId, payload: Bytes) {
        let Some(index) = self.find(id) else { return };
        let Some(Link { connection: Some(connection), .. }) = self.links.get_mut(index) else { return };
        let Phase::Up(pipe) = &mut connection.phase else { return };
        let is_new = pipe.unsent.is_empty();
        pipe.unsent.push(&payload);
        // A non-empty buffer is either marked dirty already or waiting for the socket.
        if is_new {
            self.dirty.push(index);
        }
    }

    fn defer(&mut self, unanswered: usize) -> bool {
        self.reactor.unanswered.store(unanswered, Ordering::SeqCst);
        if !self.is_awake {
            self.ring();
        }
        !self.is_awake
    }

    fn flush(&mut self, unanswered: usize, _may_gather: bool) {
        self.reactor.unanswered.store(unanswered, Ordering::SeqCst);
        while let Some(index) = self.dirty.pop() {
            let connection = self.links.get_mut(index).and_then(|link| link.connection.as_mut());
            if let Some(Connection { phase: Phase::Up(pipe), .. }) = connection {
                pipe.write();
                if pipe.is_broken {
                    self.suspect(index);
                }
            }
        }
    }

    fn disconnect(&mut self, id: ConnectionId) {
        if let Some(link) = self.find(id).and_then(|index| self.links.get_mut(index)) {
            link.connection = None;
        }
    }

    fn arm(&mut self, at: Option<Instant>, now: Instant) {
        let mut wanted = at.into_iter().chain(self.next_dial()).min().unwrap_or(Instant::MAX);
        if self.is_closed {
            // Let the reader exit immediately.
            wanted = now;
        }
        let planned = Instant::from_nanos(self.reactor.until.load(Ordering::SeqCst));
        let is_past = planned <= now;
        if self.is_awake || wanted < planned {
            // Keep an earlier timer: one spurious wake-up is cheaper than rescheduling for every operation.
            let until = if is_past { wanted } else { planned.min(wanted) };
            self.reactor.until.store(until.as_nanos(), Ordering::SeqCst);
        }
        if !self.is_awake && wanted < planned {
            self.ring();
        }
        self.is_awake = false;
    }

    fn close(&mut self) {
        self.is_closed = true;
        if !self.is_awake {
            self.ring();
        }
    }
}

fn secured(address: &Address, host: &str, port: u16) -> Secured {
    address.is_tls().then(|| (host.to_owned(), port))
}

impl Pipe {
    /// Writes as much as the socket accepts.
    fn write(&mut self) {
        // Send data that the TLS session has buffered.
        let _is_sent = self.stream.flush();
        while !self.unsent.is_empty() {
            let all = self.unsent.bytes();
            let total = all.len();
            match self.stream.write(all) {
                Ok(0) => return self.break_off(),
                Ok(written) => {
                    self.unsent.advance(written);
                    // The socket is full.
                    if written < total && SHORT_MEANS_DONE && !self.stream.is_tls() {
                        return;
                    }
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(_) => return self.break_off(),
            }
        }
    }

    fn break_off(&mut self) {
        self.is_broken = true;
        self.unsent.clear();
    }
}

/// Handles a readiness event.
pub(super) fn on_ready(turn: &mut Turn<'_, Sockets>, index: usize, ready: Readiness, buffer: &mut [u8]) {
    let connection = turn.driver.links.get_mut(index).and_then(|link| link.connection.as_mut());
    match connection.map(|connection| &mut connection.phase) {
        Some(Phase::Connecting(_)) => on_dialled(turn, index),
        Some(Phase::Up(pipe)) => {
            if ready.write && (!pipe.unsent.is_empty() || pipe.stream.is_tls()) {
                pipe.write();
            }
            if ready.read || pipe.is_broken {
                read(turn, index, ready.end, buffer);
            }
        }
        Some(Phase::Resolving(_)) | None => {}
    }
}

/// Handles work that has no readiness event: broken writes, finished lookups and address timeouts.
pub(super) fn on_wake(turn: &mut Turn<'_, Sockets>, buffer: &mut [u8]) {
    for index in core::mem::take(&mut turn.driver.suspects) {
        on_ready(turn, index, Readiness::ANY, buffer);
    }
    while let Ok((index, place, addresses)) = turn.driver.found.try_recv() {
        on_resolved(turn, index, &place, addresses);
    }
    let Some(next_dial) = turn.driver.next_dial() else { return };
    let now = turn.now();
    if next_dial <= now {
        for index in 0..turn.driver.links.len() {
            on_dial_due(turn, index, now);
        }
    }
}

fn on_resolved(
    turn: &mut Turn<'_, Sockets>,
    index: usize,
    place: &Place,
    addresses: Result<Vec<SocketAddr>, DisconnectReason>,
) {
    let now = turn.now();
    let Some(link) = turn.driver.links.get_mut(index) else { return };
    if link.resolving.take_if(|resolving| resolving == place).is_none() {
        return;
    }
    let Some(connection) = &link.connection else { return };
    let (id, Phase::Resolving(secured)) = (connection.id, &connection.phase) else { return };
    let secured = secured.clone();
    let dial = addresses.and_then(|addresses| turn.driver.dial_first(index, secured, addresses, now));
    keep_or_report(turn, index, id, dial);
}

fn on_dialled(turn: &mut Turn<'_, Sockets>, index: usize) {
    let now = turn.now();
    let Some(link) = turn.driver.links.get_mut(index) else { return };
    let Some(Connection { id, phase: Phase::Connecting(dial) }) = &mut link.connection else { return };
    let id = *id;
    match dial.stream.finish_connect() {
        Ok(false) => {}
        Ok(true) => {
            if let Some(Connection { phase: Phase::Connecting(dial), .. }) = link.connection.take() {
                let pipe = Pipe { stream: dial.stream, unsent: Unsent::default(), is_broken: false };
                let is_tls = pipe.stream.is_tls();
                link.connection = Some(Connection { id, phase: Phase::Up(pipe) });
                if is_tls {
                    // Data that arrived with the end of the handshake triggers no further event.
                    turn.driver.suspect(index);
                }
                turn.client.handle_connected(id, now);
            }
        }
        Err(error) => dial_next(turn, index, id, &error, now),
    }
}

fn on_dial_due(turn: &mut Turn<'_, Sockets>, index: usize, now: Instant) {
    let Some(connection) = turn.driver.links.get(index).and_then(|link| link.connection.as_ref()) else {
        return;
    };
    let (id, Phase::Connecting(dial)) = (connection.id, &connection.phase) else { return };
    if dial.until <= now {
        dial_next(turn, index, id, &ErrorKind::TimedOut.into(), now);
    }
}

/// Records the failure and tries the next address.
fn dial_next(turn: &mut Turn<'_, Sockets>, index: usize, id: ConnectionId, error: &io::Error, now: Instant) {
    let Some(link) = turn.driver.links.get_mut(index) else { return };
    let Some(Connection { phase: Phase::Connecting(dial), .. }) = link.connection.take() else { return };
    let Dial { stream, target, secured, left, each, mut faults, .. } = dial;
    if stream.is_connected() {
        faults.add_tls(&target, error);
    } else {
        faults.add(&target, error);
    }
    drop(stream);
    let dial = turn.driver.dial(index, secured, left, each, faults, now);
    keep_or_report(turn, index, id, dial);
}

fn keep_or_report(
    turn: &mut Turn<'_, Sockets>,
    index: usize,
    id: ConnectionId,
    dial: Result<Dial, DisconnectReason>,
) {
    let Some(link) = turn.driver.links.get_mut(index) else { return };
    match dial {
        Ok(dial) => link.connection = Some(Connection { id, phase: Phase::Connecting(dial) }),
        Err(reason) => {
            link.connection = None;
            turn.client.handle_disconnected(id, reason, turn.now());
        }
    }
}

/// Passes available input to the engine.
fn read(turn: &mut Turn<'_, Sockets>, index: usize, to_the_end: bool, buffer: &mut [u8]) {
    for _ in 0..MOST_READS {
        let Some(link) = turn.driver.links.get_mut(index) else { return };
        let Some(Connection { id, phase: Phase::Up(pipe) }) = &mut link.connection else { return };
        let id = *id;
        let reason = match pipe.stream.read(buffer) {
            Ok(0) => DisconnectReason::Closed,
            Ok(length) => {
                let is_short = SHORT_MEANS_DONE && length < buffer.len() && !pipe.stream.is_tls();
                let is_empty = is_short && !to_the_end && !pipe.is_broken;
                turn.client.handle_input(id, buffer.get(..length).unwrap_or_default(), turn.now());
                if is_empty {
                    return;
                }
                continue;
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == ErrorKind::WouldBlock && !pipe.is_broken => return,
            // The connection is broken and its input is drained.
            Err(error) if error.kind() == ErrorKind::WouldBlock => DisconnectReason::Closed,
            Err(error) => unreadable(&error),
        };
        link.connection = None;
        turn.client.handle_disconnected(id, reason, turn.now());
        return;
    }
    // More input may remain, and it will not trigger another readiness event.
    turn.driver.suspect(index);
}

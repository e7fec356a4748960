//! A deterministic network in virtual time, with fault injection.

mod bandwidth;
mod connection;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use self::bandwidth::{Bandwidth, Path, SEGMENT};
use self::connection::{Connection, Packet, Passed};
use super::random::Random;
use super::server::{Server, SessionId};
use redlock_core::{ConnectionId, Instant, NodeId};

/// The network conditions between one client and one node. The default is 500 µs each way with no
/// faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The one-way latency.
    pub latency: Duration,
    /// The maximum random delay added to each packet. Packets on one connection stay in order.
    pub jitter: Duration,
    /// The treatment of packets sent to the node.
    pub to_server: Flow,
    /// The treatment of packets sent to the client.
    pub to_client: Flow,
    /// The treatment of connection attempts.
    pub connects: Connects,
    /// Whether payloads are split at random offsets.
    pub fragments: bool,
    /// The maximum extra delay for data in flight when the client closes a connection. Such data
    /// can arrive after commands sent on a newer connection.
    pub late: Duration,
}

impl Link {
    const HEALTHY: Self = Self {
        latency: Duration::from_micros(500),
        jitter: Duration::ZERO,
        to_server: Flow::Open,
        to_client: Flow::Open,
        connects: Connects::Normal,
        fragments: false,
        late: Duration::ZERO,
    };

    const fn flow(&self, direction: Direction) -> Flow {
        match direction {
            Direction::ToServer => self.to_server,
            Direction::ToClient => self.to_client,
        }
    }
}

impl Default for Link {
    fn default() -> Self {
        Self::HEALTHY
    }
}

/// The treatment of packets in one direction, applied when they are due to arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Flow {
    /// Packets are delivered.
    #[default]
    Open,
    /// Packets are buffered and delivered in order when the flow reopens, as in a partition that
    /// TCP survives.
    Held,
    /// Packets are dropped. A connection that loses one delivers nothing more in this direction,
    /// and neither end is notified.
    Lost,
}

/// The treatment of connection attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Connects {
    /// Attempts succeed if the node is up and are refused otherwise.
    #[default]
    Normal,
    /// Attempts are always refused.
    Refused,
    /// Attempts hang forever.
    Swallowed,
}

/// The direction of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// From the client to the node.
    ToServer,
    /// From the node to the client.
    ToClient,
}

/// A fault of one connection. The methods of [`Network`] with the same names describe them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "not public API")]
pub enum ConnectionFault {
    Reset,
    Strand,
    HalfOpen,
    CutAfter(Direction, usize),
}

/// A network event delivered to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The time of arrival.
    pub at: Instant,
    /// The client's index.
    pub client: usize,
    /// The connection that the event belongs to.
    pub connection: ConnectionId,
    /// The event.
    pub what: Delivery,
}

/// The contents of an [`Arrival`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The connection was established.
    Connected,
    /// Bytes from the node.
    Bytes(Vec<u8>),
    /// The connection was refused.
    Refused,
    /// The node or the network closed the connection.
    Closed,
}

/// A deterministic network that carries bytes between clients and [`Server`]s.
///
/// Clients are identified by index and can send any bytes. [`World`](super::World) connects the
/// network to [`Client`](redlock_core::Client)s. To drive it yourself, repeat these steps:
///
/// 1. Call [`connect`](Self::connect), [`send`](Self::send) or [`disconnect`](Self::disconnect) for
///    the client.
/// 2. Advance your clock to [`next_due`](Self::next_due) or the client's next timer, whichever is
///    earlier.
/// 3. Call [`deliver`](Self::deliver) and pass the arrivals to the client.
///
/// ```
/// use redlock_sim::{Delivery, Dialect, Network, Server};
/// use redlock_core::{ConnectionId, Instant, NodeId};
///
/// let mut servers = [Server::new(Dialect::Redis7, 1)];
/// let mut network = Network::new(42);
/// let connection = ConnectionId { node: NodeId::new(0), generation: 1 };
/// network.connect(0, connection, Instant::ZERO);
/// let mut received = Vec::new();
/// while let Some(now) = network.next_due(&servers) {
///     for arrival in network.deliver(&mut servers, now) {
///         match arrival.what {
///             Delivery::Connected => network.send(0, connection, b"PING\r\n", now),
///             Delivery::Bytes(bytes) => received.extend(bytes),
///             Delivery::Refused | Delivery::Closed => {}
///         }
///     }
/// }
/// assert_eq!(received, b"+PONG\r\n");
/// ```
#[derive(Debug)]
pub struct Network {
    random: Random,
    default_link: Link,
    links: BTreeMap<(usize, NodeId), Link>,
    /// `None` if it is unlimited.
    bandwidth: Option<Bandwidth>,
    /// Overrides of the default mapping from a node to the server with the same index.
    routes: BTreeMap<(usize, NodeId), usize>,
    connections: BTreeMap<(usize, ConnectionId), Connection>,
    in_flight: BTreeMap<Due, InFlight>,
    next_packet: u64,
}

/// Orders packets by arrival time, and then by sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    at: Instant,
    sequence: u64,
}

#[derive(Debug)]
struct InFlight {
    to: Address,
    packet: Packet,
}

/// The destination of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Address {
    client: usize,
    connection: ConnectionId,
    direction: Direction,
}

impl Address {
    const fn new(client: usize, connection: ConnectionId, direction: Direction) -> Self {
        Self {
            client,
            connection,
            direction,
        }
    }

    /// Returns the connection's key in [`Network::connections`].
    const fn key(self) -> (usize, ConnectionId) {
        (self.client, self.connection)
    }

    const fn path(self) -> Path {
        Path {
            client: self.client,
            node: self.connection.node,
            direction: self.direction,
        }
    }
}

/// # Setup
impl Network {
    /// Creates a network without faults. `seed` determines jitter, fragmentation and late delivery.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            default_link: Link::HEALTHY,
            links: BTreeMap::new(),
            bandwidth: None,
            routes: BTreeMap::new(),
            connections: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            next_packet: 0,
        }
    }

    /// Sets the link for all pairs that have no specific one. Opening a flow releases its held
    /// packets.
    pub fn set_default_link(&mut self, link: Link, now: Instant) {
        self.default_link = link;
        self.release_held(now);
    }

    /// Sets the link between a client and a node. Opening a flow releases its held packets.
    pub fn set_link(&mut self, client: usize, node: NodeId, link: Link, now: Instant) {
        self.links.insert((client, node), link);
        self.release_held(now);
    }

    /// Limits each direction of every link. Zero removes the limit.
    #[doc(hidden)]
    pub fn set_bandwidth(&mut self, mbit_per_second: u64) {
        self.bandwidth = NonZeroU64::new(mbit_per_second).map(Bandwidth::new);
    }

    /// Returns the link between a client and a node.
    #[must_use]
    pub fn link(&self, client: usize, node: NodeId) -> &Link {
        self.links
            .get(&(client, node))
            .unwrap_or(&self.default_link)
    }

    /// Routes a client's node to another server, to simulate reordered or duplicate addresses.
    pub fn set_route(&mut self, client: usize, node: NodeId, server: usize) {
        self.routes.insert((client, node), server);
    }

    fn server_of(&self, client: usize, connection: ConnectionId) -> usize {
        if let Some(routed) = self.routes.get(&(client, connection.node)) {
            return *routed;
        }

        let known = self.connections.get(&(client, connection));
        let dialled = known.and_then(|known| known.server);
        dialled.unwrap_or_else(|| connection.node.index())
    }
}

/// # Client operations
impl Network {
    /// Starts a connection attempt. [`deliver`](Self::deliver) returns the result, unless the link
    /// drops it.
    pub fn connect(&mut self, client: usize, connection: ConnectionId, now: Instant) {
        let to = Address::new(client, connection, Direction::ToServer);
        self.connections.insert(to.key(), Connection::default());
        self.transmit(to, Packet::Open, now);
    }

    /// Like [`connect`](Self::connect), to one server of the node. The node's link applies.
    #[doc(hidden)]
    pub fn connect_to(
        &mut self,
        client: usize,
        connection: ConnectionId,
        server: usize,
        now: Instant,
    ) {
        self.connect(client, connection, now);
        let known = self.connections.entry((client, connection)).or_default();
        known.server = Some(server);
    }

    /// Sends bytes from the client.
    pub fn send(&mut self, client: usize, connection: ConnectionId, bytes: &[u8], now: Instant) {
        let to = Address::new(client, connection, Direction::ToServer);
        if let Some(known) = self.connections.get(&to.key())
            && !known.client_is_gone
        {
            self.transmit_bytes(to, bytes.to_vec(), now);
        }
    }

    /// Closes a connection or abandons an attempt. Bytes already sent still arrive, possibly
    /// [late](Link::late).
    pub fn disconnect(&mut self, client: usize, connection: ConnectionId, now: Instant) {
        let Some(known) = self.connections.get_mut(&(client, connection)) else {
            return;
        };

        if !known.client_is_gone {
            known.client_is_gone = true;
            self.delay_in_flight(client, connection);
            let to = Address::new(client, connection, Direction::ToServer);
            self.transmit(to, Packet::Close, now);
        }
    }

    /// Calls [`disconnect`](Self::disconnect) for all connections of a client, as when its process
    /// exits.
    pub fn disconnect_all(&mut self, client: usize, now: Instant) {
        let connections: Vec<ConnectionId> = self
            .connections
            .keys()
            .filter(|(of, _)| *of == client)
            .map(|(_, connection)| *connection)
            .collect();
        for connection in connections {
            self.disconnect(client, connection, now);
        }
    }
}

/// # Faults
///
/// These methods affect the newest connection between a client and a node. They do nothing if there
/// is none.
impl Network {
    /// Resets the connection. Both ends are notified and data in flight is lost.
    pub fn reset(&mut self, client: usize, node: NodeId, now: Instant) {
        self.disturb_newest(client, node, ConnectionFault::Reset, now);
    }

    /// Reports the connection as closed to the client immediately. Bytes that it sent still arrive,
    /// possibly late.
    pub fn strand(&mut self, client: usize, node: NodeId, now: Instant) {
        self.disturb_newest(client, node, ConnectionFault::Strand, now);
    }

    /// Drops all further data in both directions without notifying either end.
    pub fn half_open(&mut self, client: usize, node: NodeId) {
        self.disturb_newest(client, node, ConnectionFault::HalfOpen, Instant::ZERO);
    }

    /// Delivers `bytes` more bytes in one direction and then [resets](Self::reset) the connection.
    pub fn cut_after(&mut self, client: usize, node: NodeId, direction: Direction, bytes: usize) {
        let fault = ConnectionFault::CutAfter(direction, bytes);
        self.disturb_newest(client, node, fault, Instant::ZERO);
    }

    fn disturb_newest(
        &mut self,
        client: usize,
        node: NodeId,
        fault: ConnectionFault,
        now: Instant,
    ) {
        if let Some(connection) = self.newest(client, node) {
            self.disturb(client, connection, fault, now);
        }
    }

    /// Applies a fault to any one connection.
    #[doc(hidden)]
    pub fn disturb(
        &mut self,
        client: usize,
        connection: ConnectionId,
        fault: ConnectionFault,
        now: Instant,
    ) {
        let Some(known) = self.connections.get_mut(&(client, connection)) else {
            return;
        };

        match fault {
            ConnectionFault::Reset => self.break_connection(client, connection, now),
            ConnectionFault::Strand => self.strand_connection(client, connection, now),
            ConnectionFault::HalfOpen => {
                known.to_server.is_broken = true;
                known.to_client.is_broken = true;
                self.drop_packets(client, connection);
            }
            ConnectionFault::CutAfter(direction, bytes) => {
                known.pipe(direction).cut_after = Some(bytes)
            }
        }
    }

    /// Returns the connections that a client has not closed, each with its server.
    #[doc(hidden)]
    #[must_use]
    pub fn open_connections(&self, client: usize) -> Vec<(ConnectionId, usize)> {
        let open = self
            .connections
            .iter()
            .filter(|((of, _), known)| *of == client && !known.client_is_gone);
        open.map(|((_, connection), _)| (*connection, self.server_of(client, *connection)))
            .collect()
    }

    /// Returns the client's newest open connection to the node.
    #[must_use]
    pub fn newest(&self, client: usize, node: NodeId) -> Option<ConnectionId> {
        let connections = self.connections.iter().filter(|((of, connection), known)| {
            *of == client && connection.node == node && !known.client_is_gone
        });
        connections.map(|((_, connection), _)| *connection).max()
    }

    fn strand_connection(&mut self, client: usize, connection: ConnectionId, now: Instant) {
        self.delay_in_flight(client, connection);

        // The client's end fails at once, without the link's latency.
        let to_client = Address::new(client, connection, Direction::ToClient);
        self.in_flight.retain(|_, sent| sent.to != to_client);
        self.enqueue(now, to_client, Packet::Abort);

        let to_server = Address::new(client, connection, Direction::ToServer);
        self.transmit(to_server, Packet::Close, now);
    }

    /// Delays the client's packets in flight by a random time up to `Link::late`.
    fn delay_in_flight(&mut self, client: usize, connection: ConnectionId) {
        let late = self.random.span(self.link(client, connection.node).late);
        let to = Address::new(client, connection, Direction::ToServer);
        for (at, packet) in self.take_in_flight(to) {
            self.transmit_at(at.saturating_add(late), to, packet);
        }
    }
}

/// # Time
impl Network {
    /// Returns the time of the next packet arrival or server timer.
    #[must_use]
    pub fn next_due(&self, servers: &[Server]) -> Option<Instant> {
        let timers = servers.iter().filter_map(Server::next_event);
        timers.chain(self.next_arrival()).min()
    }

    fn next_arrival(&self) -> Option<Instant> {
        self.in_flight.first_key_value().map(|(due, _)| due.at)
    }

    /// Sends pending output and disconnects from the servers. Call it after changing a server
    /// directly.
    pub fn notice(&mut self, servers: &mut [Server], now: Instant) {
        self.send_output(servers, None, now);
    }

    /// Processes all events due by `now` in time order and returns those that reach clients.
    pub fn deliver(&mut self, servers: &mut [Server], now: Instant) -> Vec<Arrival> {
        let mut arrivals = Vec::new();
        loop {
            let arrival = self.next_arrival().filter(|at| *at <= now);
            let timer = servers.iter().filter_map(Server::next_event).min();

            // A server's timer runs before a packet that is due at the same time.
            if let Some(at) = timer
                && at <= arrival.unwrap_or(now)
            {
                for server in servers.iter_mut() {
                    server.tick(at);
                }
                self.send_output(servers, None, at);
            } else if arrival.is_some() {
                self.deliver_first(servers, &mut arrivals);
            } else {
                return arrivals;
            }
        }
    }

    /// Delivers the earliest packet, and sends any output that it causes.
    fn deliver_first(&mut self, servers: &mut [Server], arrivals: &mut Vec<Arrival>) {
        let Some((due, InFlight { to, packet })) = self.in_flight.pop_first() else {
            return;
        };

        // Look the server up first, because the arrival may remove the connection.
        let server = self.server_of(to.client, to.connection);
        self.arrive(to, packet, servers, arrivals, due.at);

        if to.direction == Direction::ToServer
            && servers.get(server).is_some_and(Server::is_pending)
        {
            self.send_output(servers, Some(server), due.at);
        }
    }

    fn arrive(
        &mut self,
        to: Address,
        packet: Packet,
        servers: &mut [Server],
        arrivals: &mut Vec<Arrival>,
        at: Instant,
    ) {
        let link = self.link(to.client, to.connection.node);
        let connects = link.connects;
        let flow = link.flow(to.direction);
        let server = self.server_of(to.client, to.connection);

        let Some(connection) = self.connections.get_mut(&to.key()) else {
            return;
        };
        let pipe = connection.pipe(to.direction);
        let Some(Passed { packet, is_cut }) = pipe.pass(packet, flow) else {
            return;
        };

        match to.direction {
            Direction::ToServer => {
                if let Some(server) = servers.get_mut(server) {
                    self.at_server(to, packet, connects, server, at);
                }
            }
            Direction::ToClient => {
                if let Some(what) = connection.at_client(packet) {
                    arrivals.push(Arrival {
                        at,
                        client: to.client,
                        connection: to.connection,
                        what,
                    });
                }
            }
        }

        if is_cut {
            self.break_connection(to.client, to.connection, at);
        }
        self.remove_if_closed(to);
    }

    fn at_server(
        &mut self,
        to: Address,
        packet: Packet,
        connects: Connects,
        server: &mut Server,
        at: Instant,
    ) {
        let back = Address::new(to.client, to.connection, Direction::ToClient);
        let Some(connection) = self.connections.get_mut(&to.key()) else {
            return;
        };

        match (packet, connection.session) {
            (Packet::Open, _) => match connects {
                Connects::Swallowed => {}
                Connects::Normal if server.is_up() => {
                    connection.session = Some(server.open(at));
                    self.transmit(back, Packet::Open, at);
                }
                Connects::Normal | Connects::Refused => self.transmit(back, Packet::Refuse, at),
            },
            (Packet::Bytes(bytes), Some(session)) => server.receive(session, &bytes, at),
            (Packet::Close, Some(session)) => {
                server.hang_up(session);
                connection.close_at_server();
            }
            (Packet::Close, None) => connection.server_is_gone = true,
            (Packet::Bytes(_) | Packet::Abort | Packet::Refuse, _) => {}
        }
    }

    /// Sends the servers' pending output and closes the connections that they ended.
    fn send_output(&mut self, servers: &mut [Server], only: Option<usize>, at: Instant) {
        for (to, session) in self.open_sessions() {
            let index = self.server_of(to.client, to.connection);
            if only.is_some_and(|only| only != index) {
                continue;
            }
            let Some(server) = servers.get_mut(index) else {
                continue;
            };

            let bytes = server.output(session);
            if !bytes.is_empty() {
                self.transmit_bytes(to, bytes, at);
            }

            if server.wants_close(session) {
                server.hang_up(session);
                if let Some(connection) = self.connections.get_mut(&to.key()) {
                    connection.close_at_server();
                }
                self.transmit(to, Packet::Close, at);
            }
        }
    }

    /// Returns the servers' sessions, each with the destination of its output.
    fn open_sessions(&self) -> Vec<(Address, SessionId)> {
        let mut open = Vec::new();
        for (&(client, connection), known) in &self.connections {
            if let Some(session) = known.session {
                let to = Address::new(client, connection, Direction::ToClient);
                open.push((to, session));
            }
        }
        open
    }

    /// Drops the data in flight and notifies both ends of the close.
    fn break_connection(&mut self, client: usize, connection: ConnectionId, at: Instant) {
        self.drop_packets(client, connection);
        for direction in [Direction::ToServer, Direction::ToClient] {
            let to = Address::new(client, connection, direction);
            self.transmit(to, Packet::Close, at);
        }
    }

    /// Drops all packets in flight on a connection.
    fn drop_packets(&mut self, client: usize, connection: ConnectionId) {
        let key = (client, connection);
        self.in_flight.retain(|_, sent| sent.to.key() != key);

        if let Some(known) = self.connections.get_mut(&key) {
            known.to_server.held.clear();
            known.to_client.held.clear();
        }
    }

    /// Resends the held packets of reopened flows, ahead of packets still in flight.
    fn release_held(&mut self, now: Instant) {
        let mut released = Vec::new();
        for ((client, id), connection) in &mut self.connections {
            let link = self
                .links
                .get(&(*client, id.node))
                .unwrap_or(&self.default_link);
            for direction in [Direction::ToServer, Direction::ToClient] {
                let pipe = connection.pipe(direction);
                if link.flow(direction) == Flow::Open && !pipe.held.is_empty() {
                    // Otherwise the held packets would wait for the later ones that are in flight.
                    pipe.last_arrival = now;
                    let to = Address::new(*client, *id, direction);
                    released.push((to, pipe.held.split_off(0)));
                }
            }
        }

        for (to, held) in released {
            let behind = self.take_in_flight(to);
            for packet in held {
                self.transmit(to, packet, now);
            }
            for (at, packet) in behind {
                self.transmit_at(at, to, packet);
            }
        }
    }

    /// Removes and returns the packets in flight to `to`, in order.
    fn take_in_flight(&mut self, to: Address) -> Vec<(Instant, Packet)> {
        let matching = self.in_flight.iter().filter(|(_, sent)| sent.to == to);
        let keys: Vec<Due> = matching.map(|(due, _)| *due).collect();

        let mut packets = Vec::new();
        for due in keys {
            if let Some(sent) = self.in_flight.remove(&due) {
                packets.push((due.at, sent.packet));
            }
        }
        packets
    }

    /// Sends bytes at once, or one segment after another if the bandwidth is limited.
    fn transmit_bytes(&mut self, to: Address, bytes: Vec<u8>, now: Instant) {
        let Some(bandwidth) = &mut self.bandwidth else {
            return self.transmit_segment(to, bytes, now);
        };

        let mut segments = Vec::new();
        for segment in bytes.chunks(SEGMENT) {
            let sent_at = bandwidth.enqueue(to.path(), segment.len(), now);
            segments.push((segment, sent_at));
        }
        for (segment, sent_at) in segments {
            self.transmit_segment(to, segment.to_vec(), sent_at);
        }
    }

    /// Sends bytes as one packet, or in random pieces if the link fragments them.
    fn transmit_segment(&mut self, to: Address, bytes: Vec<u8>, now: Instant) {
        if !self.link(to.client, to.connection.node).fragments {
            if !bytes.is_empty() {
                self.transmit(to, Packet::Bytes(bytes), now);
            }
            return;
        }

        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let length = self.random.index(rest.len()) + 1;
            let (piece, behind) = rest.split_at(length);
            self.transmit(to, Packet::Bytes(piece.to_vec()), now);
            rest = behind;
        }
    }

    /// Sends a packet, to arrive after those before it on its connection.
    fn transmit(&mut self, to: Address, packet: Packet, now: Instant) {
        let link = self.link(to.client, to.connection.node);
        let latency = link.latency;
        let jitter = self.random.span(link.jitter);

        let at = now.saturating_add(latency).saturating_add(jitter);
        self.transmit_at(at, to, packet);
    }

    /// Schedules a packet for `at`, or later if an earlier packet on the connection arrives later.
    fn transmit_at(&mut self, at: Instant, to: Address, packet: Packet) {
        let Some(connection) = self.connections.get_mut(&to.key()) else {
            return;
        };

        let pipe = connection.pipe(to.direction);
        pipe.last_arrival = pipe.last_arrival.max(at);
        let at = pipe.last_arrival;
        self.enqueue(at, to, packet);
    }

    fn enqueue(&mut self, at: Instant, to: Address, packet: Packet) {
        let due = Due {
            at,
            sequence: self.next_packet,
        };
        self.in_flight.insert(due, InFlight { to, packet });
        self.next_packet = self.next_packet.saturating_add(1);
    }

    /// Removes a connection once both ends have closed it.
    fn remove_if_closed(&mut self, address: Address) {
        let key = address.key();
        if self
            .connections
            .get(&key)
            .is_some_and(Connection::is_closed)
        {
            self.connections.remove(&key);
            self.in_flight.retain(|_, sent| sent.to.key() != key);
        }
    }
}

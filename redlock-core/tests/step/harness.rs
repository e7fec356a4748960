//! A client whose nodes the test controls: the test reads the commands and supplies the replies.
//!
//! The harness follows the driver contract. It drains after every call and checks point 4 around each drain.
//! Commands are rendered as text, with tokens numbered `T1`, `T2`, … in the order in which tests read them.

use std::collections::BTreeMap;
use std::time::Duration;

use redlock_core::internals::script;
use redlock_core::{
    AcquireError, AcquireRequest, Client, Config, ConfigBuilder, ConnectionId, DisconnectReason, Event,
    ExtendError, Instant, LockId, NodeId, OperationId, Output, ReleaseOutcome,
};

pub(crate) const OK: &[u8] = b"+OK\r\n";
/// The RESP3 null.
pub(crate) const NIL: &[u8] = b"_\r\n";
pub(crate) const BUSY: &[u8] = b"-BUSY Redis is busy running a script.\r\n";
/// The RESP2 null.
pub(crate) const NIL_RESP2: &[u8] = b"$-1\r\n";
pub(crate) const ONE: &[u8] = b":1\r\n";
pub(crate) const ZERO: &[u8] = b":0\r\n";
pub(crate) const OOM: &[u8] = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const fn at(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

/// How a node identifies itself in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// Replies to `HELLO` with this server name and version.
    Hello(&'static str, &'static str),
    /// Rejects `HELLO`, so the client uses RESP2.
    NoHello,
    /// Is a member of a cluster with this many primaries.
    ClusterMember(u32),
}

pub(crate) const REDIS_7: ServerKind = ServerKind::Hello("redis", "7.0.15");
pub(crate) const REDIS_8_4: ServerKind = ServerKind::Hello("redis", "8.4.0");
pub(crate) const VALKEY_8_1: ServerKind = ServerKind::Hello("valkey", "8.1.1");
pub(crate) const VALKEY_9: ServerKind = ServerKind::Hello("valkey", "9.1.2");

pub(crate) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// Returns the reply to a fenced set.
pub(crate) fn counters(counters: &[u64]) -> Vec<u8> {
    let texts: String = counters.iter().map(|counter| bulk(&counter.to_string())).collect();
    format!("*{}\r\n{texts}", counters.len()).into_bytes()
}

/// Returns the reply to `HELLO 3`.
pub(crate) fn hello(server: &str, version: &str) -> Vec<u8> {
    hello_in("standalone", server, version)
}

fn hello_in(mode: &str, server: &str, version: &str) -> Vec<u8> {
    let (mode, server, version) = (bulk(mode), bulk(server), bulk(version));
    format!("%5\r\n$6\r\nserver\r\n{server}$7\r\nversion\r\n{version}$5\r\nproto\r\n:3\r\n$4\r\nmode\r\n{mode}$4\r\nrole\r\n$6\r\nmaster\r\n").into_bytes()
}

/// Returns the reply to `INFO`, valid in RESP2 and RESP3.
pub(crate) fn info(run_id: u32) -> Vec<u8> {
    bulk(&format!(
        "# Server\r\nrun_id:{run_id:040x}\r\nuptime_in_seconds:90\r\n# Replication\r\nrole:master\r\n"
    ))
    .into_bytes()
}

/// The server side of one node.
#[derive(Debug, Default)]
struct Peer {
    /// The connection that the engine has requested and the test has not accepted.
    connecting: Option<ConnectionId>,
    connection: Option<ConnectionId>,
    /// The commands on the current connection that the test has not read.
    sent: Vec<Vec<Vec<u8>>>,
    /// The raw payloads that the test has not read, from all connections.
    payloads: Vec<Vec<u8>>,
    connects: u32,
    disconnects: u32,
    run_id: u32,
}

pub(crate) struct Harness {
    pub(crate) client: Client,
    pub(crate) now: Instant,
    peers: Vec<Peer>,
    events: Vec<Event>,
    tokens: BTreeMap<Vec<u8>, usize>,
    entropy: u64,
    /// The reply of cluster members to the handshake's `PTTL`, which locates the key prefix.
    pub(crate) slot_reply: &'static [u8],
    /// Every output of the engine, in order.
    pub(crate) log: Vec<Output>,
}

impl Harness {
    /// Returns a client at 0 ms whose connections are not yet accepted.
    pub(crate) fn unconnected(nodes: u8) -> Self {
        Self::unconnected_with(nodes, |config| config)
    }

    pub(crate) fn unconnected_with(
        nodes: u8,
        configure: impl FnOnce(ConfigBuilder) -> ConfigBuilder,
    ) -> Self {
        // Clock checks and the server queue would add commands to every test.
        let builder = Config::builder()
            .nodes((0..nodes).map(|node| format!("node{node}")))
            .watch_clocks(false)
            .wake_ups(false);
        Self::from_config(configure(builder).build().unwrap())
    }

    pub(crate) fn from_config(config: Config) -> Self {
        let peers = (0..u32::try_from(config.nodes().len()).unwrap())
            .map(|run_id| Peer { run_id: 0xa0 + run_id, ..Peer::default() });
        let peers = peers.collect();
        let client = Client::new(config, 7, Instant::ZERO);
        let mut harness = Self {
            client,
            now: Instant::ZERO,
            peers,
            events: Vec::new(),
            tokens: BTreeMap::new(),
            entropy: 0x1000,
            slot_reply: b":-2\r\n",
            log: Vec::new(),
        };
        harness.drain();
        harness
    }

    /// Returns a client at 0 ms that is connected to Redis 8.4 nodes.
    pub(crate) fn new(nodes: u8) -> Self {
        Self::with(nodes, |config| config)
    }

    /// Like [`new`](Self::new), with a retry delay so long that `try_acquire` does not retry a split vote.
    pub(crate) fn single_attempt(nodes: u8) -> Self {
        Self::with(nodes, |config| config.retry_delay(ms(2_000), ms(2_000)))
    }

    pub(crate) fn with(nodes: u8, configure: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Self {
        let mut harness = Self::unconnected_with(nodes, configure);
        for node in 0..nodes {
            harness.connect_node(node);
        }
        harness.clear();
        harness
    }

    /// Like [`new`](Self::new), with another kind of server.
    pub(crate) fn of_kind(nodes: u8, kind: ServerKind) -> Self {
        let mut harness = Self::unconnected(nodes);
        for node in 0..nodes {
            harness.connect_node_as(node, kind);
        }
        harness.clear();
        harness
    }

    fn peer(&mut self, node: u8) -> &mut Peer {
        &mut self.peers[usize::from(node)]
    }

    // ---- time ----

    /// Advances the time and fires each timer when it is due.
    pub(crate) fn advance_to(&mut self, millis: u64) {
        self.advance_until(Instant::from_millis(millis));
    }

    pub(crate) fn advance_until(&mut self, end: Instant) {
        while let Some(due) = self.client.poll_timeout().filter(|due| due.at <= end) {
            assert!(due.at > self.now, "the timer is not in the future: {due:?}");
            self.now = due.at;
            self.client.handle_timeout(due.at);
            self.drain();
        }
        self.now = self.now.max(end);
        self.client.handle_timeout(self.now);
        self.drain();
    }

    /// Advances the time without calling the engine, as in a paused process.
    pub(crate) fn pause_until(&mut self, millis: u64) {
        self.now = Instant::from_millis(millis);
    }

    // ---- draining ----

    pub(crate) fn drain(&mut self) {
        loop {
            let before = self.client.poll_timeout();
            let Some(output) = self.client.poll_output() else { break };
            let before = before.expect("output is queued without a timer");
            assert_eq!(before.at, self.client.now(), "queued output is due at once: {before:?} {output:?}");
            self.record(output);
        }
        if let Some(due) = self.client.poll_timeout() {
            assert!(due.at > self.client.now(), "busy loop: {due:?} at {:?}", self.client.now());
        }
    }

    fn record(&mut self, output: Output) {
        self.log.push(output.clone());
        match output {
            Output::Connect { connection, .. } => {
                let peer = &mut self.peers[connection.node.index()];
                assert_eq!(peer.connection, None, "a second connection to {:?}", connection.node);
                peer.connecting = Some(connection);
                peer.connects += 1;
            }
            Output::Transmit { connection, payload } => {
                let peer = &mut self.peers[connection.node.index()];
                assert_eq!(peer.connection, Some(connection), "transmit on a closed connection");
                peer.payloads.push(payload.to_vec());
                let mut commands = decode(&payload);
                let subscribe = commands.iter().position(|command| command[0] == b"SUBSCRIBE");
                let subscribe = subscribe.map(|at| commands.remove(at));
                peer.sent.extend(commands);
                if let Some(subscribe) = subscribe {
                    // Nodes accept every subscription, and tests do not see the command.
                    let channel = String::from_utf8_lossy(&subscribe[1]).into_owned();
                    let push = format!(">3\r\n$9\r\nsubscribe\r\n${}\r\n{channel}\r\n:1\r\n", channel.len());
                    self.client.handle_input(connection, push.as_bytes(), self.now);
                }
            }
            Output::Disconnect { connection } => {
                let peer = &mut self.peers[connection.node.index()];
                assert!(
                    peer.connection == Some(connection) || peer.connecting == Some(connection),
                    "unknown connection {connection:?}"
                );
                peer.connection = None;
                peer.connecting = None;
                peer.disconnects += 1;
                peer.sent.clear();
            }
            Output::Event(event) => self.events.push(event),
        }
    }

    // ---- connections ----

    /// Accepts the requested connection without answering the handshake.
    pub(crate) fn accept(&mut self, node: u8) {
        let connection = self.peer(node).connecting.take().expect("no connection was requested");
        self.peer(node).connection = Some(connection);
        self.client.handle_connected(connection, self.now);
        self.drain();
    }

    pub(crate) fn connect_node(&mut self, node: u8) {
        self.connect_node_as(node, REDIS_8_4);
    }

    /// Accepts the connection and answers the handshake. Later commands remain unread.
    pub(crate) fn connect_node_as(&mut self, node: u8, kind: ServerKind) {
        self.accept(node);
        self.answer_handshake(node, kind);
    }

    pub(crate) fn answer_handshake(&mut self, node: u8, kind: ServerKind) {
        let run_id = self.peer(node).run_id;
        let mut commands = self.sent(node);
        if commands.last().is_some_and(|last| last == "PING") {
            // The previous handshake was interrupted, so the client probes with `PING` first.
            commands
                .iter()
                .for_each(|command| self.reply(node, if command == "PING" { b"+PONG\r\n" } else { OK }));
            commands = self.sent(node);
        }
        assert!(commands.len() == 1 && commands[0].starts_with("HELLO 3"), "{commands:?}");
        match kind {
            ServerKind::Hello(server, version) => self.reply(node, &hello(server, version)),
            ServerKind::ClusterMember(_) => self.reply(node, &hello_in("cluster", "redis", "8.4.0")),
            ServerKind::NoHello => {
                self.reply(node, b"-ERR unknown command `HELLO`, with args beginning with: `3`, \r\n")
            }
        }
        let commands = self.sent(node);
        for command in commands {
            let reply = match command.split(' ').next() {
                Some("INFO") => info(run_id),
                Some("PING") => b"+PONG\r\n".to_vec(),
                Some("AUTH" | "SELECT" | "CLIENT") => OK.to_vec(),
                other => panic!("unexpected handshake command: {other:?}"),
            };
            self.reply(node, &reply);
        }
        if let ServerKind::ClusterMember(masters) = kind {
            let commands = self.sent(node);
            assert!(commands[0] == "CLUSTER INFO" && commands[1].starts_with("PTTL "), "{commands:?}");
            self.reply(node, bulk(&format!("cluster_state:ok\r\ncluster_size:{masters}\r\n")).as_bytes());
            self.reply(node, self.slot_reply);
        }
    }

    /// Returns the address of the node's latest connection request.
    pub(crate) fn destination(&self, of: u8) -> String {
        let destination = |output: &Output| match output {
            Output::Connect { connection, address } if connection.node == node(of) => {
                Some(address.to_string())
            }
            _ => None,
        };
        self.log.iter().rev().find_map(destination).expect("no connection was requested")
    }

    /// Accepts the connection and answers the handshake as a replica.
    pub(crate) fn connect_replica(&mut self, node: u8) {
        self.accept(node);
        self.reply(node, b"%2\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$7\r\nreplica\r\n");
        let run_id = self.peer(node).run_id;
        self.reply(node, &info(run_id));
        self.reply(node, b"+PONG\r\n");
    }

    /// Makes `node` report the run ID of `other`, as a second address of that server would.
    pub(crate) fn make_duplicate(&mut self, node: u8, other: u8) {
        let run_id = self.peer(other).run_id;
        self.peer(node).run_id = run_id;
    }

    /// Changes the run ID that the node reports in later handshakes.
    pub(crate) fn restart(&mut self, node: u8) {
        self.peer(node).run_id += 0x1000;
    }

    /// Closes the connection from the server side.
    pub(crate) fn disconnect(&mut self, node: u8) {
        self.disconnect_with(node, DisconnectReason::Closed);
    }

    pub(crate) fn disconnect_with(&mut self, node: u8, reason: DisconnectReason) {
        let peer = self.peer(node);
        let connection = peer.connection.take().or_else(|| peer.connecting.take()).expect("not connected");
        peer.sent.clear();
        self.client.handle_disconnected(connection, reason, self.now);
        self.drain();
    }

    /// Closes and reopens the connection. It must be a second old, or the client backs off first.
    pub(crate) fn reconnect(&mut self, node: u8) {
        self.disconnect(node);
        self.connect_node(node);
    }

    pub(crate) fn connection(&mut self, node: u8) -> ConnectionId {
        self.peer(node).connection.expect("not connected")
    }

    pub(crate) fn is_connected(&mut self, node: u8) -> bool {
        self.peer(node).connection.is_some()
    }

    pub(crate) fn is_connecting(&mut self, node: u8) -> bool {
        self.peer(node).connecting.is_some()
    }

    /// Advances the time until the engine requests a connection to the node.
    pub(crate) fn await_connecting(&mut self, node: u8) {
        while !self.is_connecting(node) {
            let due = self.client.poll_timeout().expect("no timer is set");
            self.advance_until(due.at);
        }
    }

    pub(crate) fn connects(&mut self, node: u8) -> u32 {
        self.peer(node).connects
    }

    pub(crate) fn disconnects(&mut self, node: u8) -> u32 {
        self.peer(node).disconnects
    }

    // ---- commands and replies ----

    /// Delivers bytes from the node and drains.
    pub(crate) fn reply(&mut self, node: u8, bytes: &[u8]) {
        self.feed(node, bytes);
        self.drain();
    }

    /// Delivers bytes from the node without draining.
    pub(crate) fn feed(&mut self, node: u8, bytes: &[u8]) {
        let connection = self.connection(node);
        self.client.handle_input(connection, bytes, self.now);
    }

    pub(crate) fn reply_all(&mut self, bytes: &[u8]) {
        for node in 0..u8::try_from(self.peers.len()).unwrap() {
            self.reply(node, bytes);
        }
    }

    /// Takes the node's unread commands.
    pub(crate) fn sent(&mut self, node: u8) -> Vec<String> {
        let sent = std::mem::take(&mut self.peer(node).sent);
        sent.iter().map(|command| self.render(command)).collect()
    }

    /// Takes the node's oldest unread command.
    pub(crate) fn next_command(&mut self, node: u8) -> Option<String> {
        let sent = &mut self.peer(node).sent;
        let command = (!sent.is_empty()).then(|| sent.remove(0))?;
        Some(self.render(&command))
    }

    /// Takes the unread commands and asserts that they are the same on all nodes.
    pub(crate) fn sent_to_all(&mut self) -> Vec<String> {
        let mut all: Vec<Vec<String>> = Vec::new();
        for node in 0..u8::try_from(self.peers.len()).unwrap() {
            all.push(self.sent(node));
        }
        for (node, sent) in all.iter().enumerate() {
            assert_eq!(sent, &all[0], "node {node}");
        }
        all.swap_remove(0)
    }

    /// Takes the node's unread payloads.
    pub(crate) fn payloads(&mut self, node: u8) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.peer(node).payloads)
    }

    /// Advances the time to `end`, answering each command with `respond`; `None` leaves it unanswered. Nodes
    /// for which `accepts` is true accept connections at once.
    pub(crate) fn serve_until(
        &mut self,
        end: u64,
        accepts: impl Fn(u8) -> bool,
        mut respond: impl FnMut(u8, &str) -> Option<Vec<u8>>,
    ) {
        let nodes = u8::try_from(self.peers.len()).unwrap();
        loop {
            let mut is_busy = true;
            while std::mem::take(&mut is_busy) {
                for node in 0..nodes {
                    if accepts(node) && self.is_connecting(node) {
                        self.connect_node(node);
                        is_busy = true;
                    }
                    while let Some(command) = self.next_command(node) {
                        is_busy = true;
                        if let Some(reply) = respond(node, &command).filter(|_| self.is_connected(node)) {
                            self.reply(node, &reply);
                        }
                    }
                }
            }
            match self.client.poll_timeout().map(|due| due.at).filter(|due| *due <= at(end)) {
                Some(due) => self.advance_until(due),
                None => break,
            }
        }
        self.advance_to(end);
    }

    /// Discards all unread commands, payloads and events.
    pub(crate) fn clear(&mut self) {
        for peer in &mut self.peers {
            peer.sent.clear();
            peer.payloads.clear();
        }
        self.events.clear();
    }

    fn render(&mut self, command: &[Vec<u8>]) -> String {
        let parts: Vec<String> = command.iter().map(|part| self.render_part(part)).collect();
        parts.join(" ")
    }

    fn render_part(&mut self, part: &[u8]) -> String {
        if let Some(name) = script::name_of(part) {
            return name.replace('_', "-");
        }
        let is_token = part.len() >= 40 && part[..40].iter().all(u8::is_ascii_hexdigit);
        if !is_token {
            return String::from_utf8_lossy(part).into_owned();
        }
        let next = self.tokens.len() + 1;
        let number = *self.tokens.entry(part[..40].to_vec()).or_insert(next);
        format!("T{number}{}", String::from_utf8_lossy(&part[40..]))
    }

    /// Returns the token that is rendered as `T<number>`.
    pub(crate) fn token(&self, number: usize) -> String {
        let (bytes, _) = self.tokens.iter().find(|(_, other)| **other == number).unwrap();
        String::from_utf8(bytes.clone()).unwrap()
    }

    // ---- events ----

    /// Takes the events, except for notices.
    pub(crate) fn take_events(&mut self) -> Vec<Event> {
        let (notices, events) = std::mem::take(&mut self.events).into_iter().partition(is_notice);
        self.events = notices;
        events
    }

    /// Takes the notices: events about nodes, holders and failed attempts.
    pub(crate) fn take_notices(&mut self) -> Vec<Event> {
        let (notices, events) = std::mem::take(&mut self.events).into_iter().partition(is_notice);
        self.events = events;
        notices
    }

    /// Takes the events and asserts that there is exactly one, apart from notices.
    pub(crate) fn take_one_event(&mut self) -> Event {
        let mut events = self.take_events();
        assert_eq!(events.len(), 1, "{events:?}");
        events.remove(0)
    }

    pub(crate) fn assert_no_events(&mut self) {
        let events = self.take_events();
        assert!(events.is_empty(), "{events:?}");
    }

    // ---- operations ----

    pub(crate) fn request(&mut self, resource: &str) -> AcquireRequest {
        self.entropy += 1;
        let mut entropy = [0; 16];
        entropy[8..].copy_from_slice(&self.entropy.to_be_bytes());
        AcquireRequest::new(resource.to_string(), entropy)
    }

    pub(crate) fn acquire(&mut self, request: AcquireRequest) -> OperationId {
        let operation = self.client.acquire(request, self.now);
        self.drain();
        operation
    }

    /// Starts an acquire without waiting. The TTL is 10 s, the node timeout 500 ms and the validity 9,898 ms.
    pub(crate) fn try_acquire(&mut self, resource: &str) -> OperationId {
        let request = self.request(resource).try_once();
        self.acquire(request)
    }

    /// Acquires a lock that all nodes grant at once.
    pub(crate) fn hold(&mut self, resource: &str) -> LockId {
        let request = self.request(resource);
        self.hold_with(request)
    }

    pub(crate) fn hold_with(&mut self, request: AcquireRequest) -> LockId {
        self.acquire(request);
        let sent = self.sent_to_all();
        let is_first = sent[0].starts_with("EVAL first-set ");
        assert!(sent.len() == 1 && (is_first || sent[0].starts_with("SET ")), "{sent:?}");
        self.reply_all(if is_first { ONE } else { OK });
        match self.take_one_event() {
            Event::Acquired { lock, .. } => lock,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn extend(&mut self, lock: LockId, millis: u64) -> OperationId {
        let operation = self.client.extend(lock, ms(millis), self.now).unwrap();
        self.drain();
        operation
    }

    pub(crate) fn release(&mut self, lock: LockId) -> OperationId {
        let operation = self.client.release(lock, self.now).unwrap();
        self.drain();
        operation
    }

    pub(crate) fn cancel(&mut self, operation: OperationId) {
        self.client.cancel(operation, self.now);
        self.drain();
    }

    pub(crate) fn is_held(&self, lock: LockId) -> bool {
        self.client.lock(lock).is_some_and(|view| view.is_held(self.now))
    }

    pub(crate) fn deadline(&self, lock: LockId) -> u64 {
        self.client.lock(lock).expect("unknown lock").deadline().as_millis()
    }

    // ---- expected results ----

    pub(crate) fn acquired(&mut self) -> (LockId, u64) {
        match self.take_one_event() {
            Event::Acquired { lock, deadline, .. } => (lock, deadline.as_millis()),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn acquire_failed(&mut self) -> AcquireError {
        match self.take_one_event() {
            Event::AcquireFailed { error, .. } => error,
            other => panic!("{other:?}"),
        }
    }

    /// Expects `Extended`, optionally after `DeadlineMoved`, and returns the deadline.
    pub(crate) fn extended(&mut self) -> u64 {
        let events = self.take_events();
        match events.as_slice() {
            [Event::Extended { deadline, .. }]
            | [Event::DeadlineMoved { .. }, Event::Extended { deadline, .. }] => deadline.as_millis(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn extend_failed(&mut self) -> ExtendError {
        match self.take_one_event() {
            Event::ExtendFailed { error, .. } => error,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn released(&mut self) -> ReleaseOutcome {
        match self.take_one_event() {
            Event::Released { outcome, .. } => outcome,
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn node(index: u8) -> NodeId {
    NodeId::new(index)
}

fn is_notice(event: &Event) -> bool {
    matches!(
        event,
        Event::AttemptLost { .. }
            | Event::HeldHere { .. }
            | Event::HolderSeen { .. }
            | Event::NodeUp { .. }
            | Event::NodeDown { .. }
            | Event::NodeRestarted { .. }
            | Event::NodeQuarantined { .. }
            | Event::QuarantineOver { .. }
            | Event::ClockStepped { .. }
            | Event::IdentityUnknown { .. }
            | Event::NodeExcluded { .. }
            | Event::QueueUnavailable { .. }
    )
}

/// Decodes the commands in a payload.
pub(crate) fn decode(payload: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let commands = redlock_sim::decode_commands(payload).expect("malformed commands");
    commands.iter().map(|command| command.iter().map(|argument| argument.to_vec()).collect()).collect()
}

impl Harness {
    /// Answers the release and the `PTTL` that follow a node's refusal, and returns the acquire's error.
    pub(crate) fn acquire_failed_after_pttl(&mut self, node: u8, pttl: &[u8]) -> AcquireError {
        self.assert_no_events();
        self.reply(node, ZERO);
        self.assert_no_events();
        self.reply(node, pttl);
        self.acquire_failed()
    }
}

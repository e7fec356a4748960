//! Extending and releasing by transfer token, against simulated servers with a controlled delivery order.

use crate::bench::{ms, node};
use crate::world::Random;
use redlock_core::internals::with_prefix;
use redlock_core::{
    AcquireRequest, Client, Config, ConnectionId, DisconnectReason, Event, Instant, InvalidArgument,
    NodeFault, NodeOutcome, Output, TokenError, TokenErrorKind,
};
use redlock_sim::{Condition, Dialect, Server, SessionId};
use std::collections::BTreeMap;

const VALUE: &str = "3031323334353637383961626364656600000001:ci";
const TOKEN: &str = "lock,10000,3031323334353637383961626364656600000001:ci,job";

struct Link {
    connection: ConnectionId,
    session: SessionId,
    /// Commands that the server has not received yet.
    in_flight: Vec<u8>,
}

/// Three clients and three servers. Nothing is delivered until the test asks for it.
struct Rig {
    now: Instant,
    servers: Vec<Server>,
    /// The server behind each configured node.
    routes: [usize; 3],
    clients: Vec<Client>,
    events: [Vec<Event>; 3],
    /// Indexed by client and node, like `refused`.
    links: BTreeMap<(usize, usize), Link>,
    refused: Vec<(usize, usize)>,
}

impl Rig {
    /// Every server has the lock, and no client is connected yet.
    fn new(dialect: Dialect) -> Self {
        let config = Config::builder().nodes(["a", "b", "c"]).build().unwrap();
        let mut rig = Self {
            now: Instant::ZERO,
            servers: (0..3).map(|seed| Server::new(dialect, seed)).collect(),
            routes: [0, 1, 2],
            clients: (0..3).map(|seed| Client::new(config.clone(), seed, Instant::ZERO)).collect(),
            events: Default::default(),
            links: BTreeMap::new(),
            refused: Vec::new(),
        };
        rig.put("job");
        rig
    }

    fn connected(dialect: Dialect) -> Self {
        let mut rig = Self::new(dialect);
        rig.settle();
        rig
    }

    fn put(&mut self, key: &str) {
        for server in &mut self.servers {
            server.put(key.as_bytes(), VALUE.as_bytes(), Some(ms(10_000)), self.now);
        }
    }

    fn has_lock(&self, key: &str) -> [bool; 3] {
        [0, 1, 2].map(|server| self.servers[server].value(key.as_bytes(), self.now) == Some(VALUE.into()))
    }

    fn is_empty(&self) -> bool {
        self.servers.iter().all(|server| server.keys(self.now).is_empty())
    }

    fn drain(&mut self, client: usize) {
        while let Some(output) = self.clients[client].poll_output() {
            match output {
                Output::Connect { connection, .. }
                    if self.refused.contains(&(client, connection.node.index())) =>
                {
                    self.clients[client].handle_disconnected(
                        connection,
                        DisconnectReason::Refused("test".into()),
                        self.now,
                    );
                }
                Output::Connect { connection, .. } => {
                    let session = self.servers[self.routes[connection.node.index()]].open(self.now);
                    self.links.insert(
                        (client, connection.node.index()),
                        Link { connection, session, in_flight: Vec::new() },
                    );
                    self.clients[client].handle_connected(connection, self.now);
                }
                Output::Transmit { connection, payload } => {
                    self.links.get_mut(&(client, connection.node.index())).unwrap().in_flight.extend(payload);
                }
                Output::Disconnect { connection } => {
                    drop(self.links.remove(&(client, connection.node.index())))
                }
                Output::Event(event) => self.events[client].push(event),
            }
        }
    }

    /// Lets the server run a client's commands, and returns its replies.
    fn execute(&mut self, client: usize, node: usize) -> Option<(ConnectionId, Vec<u8>)> {
        self.drain(client);
        let (link, server) = (self.links.get_mut(&(client, node))?, &mut self.servers[self.routes[node]]);
        server.receive(link.session, &std::mem::take(&mut link.in_flight), self.now);
        Some((link.connection, server.output(link.session))).filter(|(_, replies)| !replies.is_empty())
    }

    /// Makes one round trip. Returns whether there was a reply.
    fn exchange(&mut self, client: usize, node: usize) -> bool {
        let Some((connection, replies)) = self.execute(client, node) else { return false };
        self.clients[client].handle_input(connection, &replies, self.now);
        self.drain(client);
        true
    }

    fn exchange_with(&mut self, client: usize, nodes: &[usize]) {
        nodes.iter().for_each(|node| assert!(self.exchange(client, *node), "nothing was sent to {node}"));
    }

    fn settle_client(&mut self, client: usize) {
        while (0..3).any(|node| self.exchange(client, node)) {}
    }

    fn settle(&mut self) {
        while (0..9).any(|link| self.exchange(link / 3, link % 3)) {}
    }

    fn run_for(&mut self, millis: u64) {
        self.settle();
        for _ in 0..millis / 10 {
            self.now = self.now.saturating_add(ms(10));
            self.clients.iter_mut().for_each(|client| client.handle_timeout(self.now));
            self.settle();
        }
    }

    fn extend(&mut self, client: usize, token: &str) {
        self.clients[client].extend_by_token(token, ms(60_000), ms(5_000), self.now);
    }

    fn release(&mut self, client: usize, token: &str) {
        self.clients[client].release_by_token(token, ms(5_000), self.now);
    }

    /// Takes the result of the client's operation, if it has ended. An extension returns its deadline.
    fn result(&mut self, client: usize) -> Option<Result<Option<Instant>, TokenError>> {
        self.drain(client);
        let mut results = self.events[client].drain(..).filter_map(|event| match event {
            Event::ExtendedByToken { result, .. } => Some(result.map(Some)),
            Event::ReleasedByToken { result, .. } => Some(result.map(|_| None)),
            _ => None,
        });
        let result = results.next();
        assert_eq!(results.next(), None, "an operation ends once");
        result
    }

    /// Delivers everything without advancing the time, and returns the result of client 0.
    fn finish(&mut self) -> Result<Option<Instant>, TokenError> {
        self.settle();
        self.result(0).expect("the operation has not ended")
    }
}

const OPERATIONS: [fn(&mut Rig, usize, &str); 2] = [Rig::extend, Rig::release];

#[test]
fn one_token_extends_and_releases_on_every_dialect() {
    for dialect in Dialect::ALL {
        let mut rig = Rig::new(dialect);
        rig.extend(0, TOKEN);
        assert_eq!(rig.finish(), Ok(Some(Instant::from_millis(59_398))), "TTL minus drift");
        assert_eq!(rig.has_lock("job"), [true; 3]);
        assert!(rig.servers.iter().all(|server| server.pttl(b"job", rig.now) == Some(60_000)));
        rig.release(0, TOKEN);
        assert_eq!(rig.finish(), Ok(None));
        for operation in OPERATIONS {
            operation(&mut rig, 0, TOKEN);
            assert_eq!(rig.finish().unwrap_err().kind, TokenErrorKind::Gone);
        }
        assert!(rig.is_empty() && rig.clients[0].is_idle());
    }
}

#[test]
fn r18_another_holders_key_is_not_changed() {
    for operation in OPERATIONS {
        let mut rig = Rig::new(Dialect::Redis7);
        rig.servers[2].put(b"job", b"rival", Some(ms(700)), rig.now);
        operation(&mut rig, 0, TOKEN);
        rig.finish().unwrap();
        let server = &rig.servers[2];
        assert_eq!(
            (server.value(b"job", rig.now), server.pttl(b"job", rig.now)),
            (Some("rival".into()), Some(700))
        );
    }
}

#[test]
fn r15_an_extension_repairs_a_minority_but_not_a_majority() {
    for token in [TOKEN.to_owned(), format!("{TOKEN},other")] {
        let mut rig = Rig::new(Dialect::Redis7);
        rig.put("other");
        let lose = |rig: &mut Rig, server: usize| {
            ["job", "other"].map(|key| rig.servers[server].remove(key.as_bytes(), rig.now))
        };
        lose(&mut rig, 0);
        rig.extend(0, &token);
        rig.finish().unwrap();
        assert_eq!((rig.has_lock("job"), rig.servers[0].pttl(b"job", rig.now)), ([true; 3], Some(60_000)));
        assert_eq!(rig.has_lock("other")[0], token != TOKEN);
        lose(&mut rig, 0);
        lose(&mut rig, 1);
        rig.extend(0, &token);
        assert_eq!(rig.finish().unwrap_err().kind, TokenErrorKind::Gone);
        assert_eq!(rig.has_lock("job"), [false, false, true]);
    }
}

#[test]
fn a_release_during_any_step_of_a_repair_leaves_no_key() {
    // The nodes of the extend, reserve, verify and commit rounds.
    let repair = [0, 1, 2, 0, 0, 1, 2, 0];
    for done in 0..=repair.len() {
        let mut rig = Rig::connected(Dialect::Valkey9);
        rig.release(1, TOKEN);
        rig.exchange_with(1, &[0]);
        rig.extend(0, TOKEN);
        rig.exchange_with(0, &repair[..done]);
        rig.settle_client(1);
        assert_eq!(rig.result(1), Some(Ok(None)), "after {done} commands");
        assert_eq!(rig.finish().is_ok(), done >= 7, "after {done} commands");
        assert!(rig.is_empty(), "after {done} commands");
    }
}

#[test]
fn a_delayed_commit_cannot_use_the_placeholder_of_another_repair() {
    let mut rig = Rig::connected(Dialect::Valkey9);
    rig.servers[0].remove(b"job", rig.now);
    rig.extend(0, TOKEN);
    rig.exchange_with(0, &[0, 1, 2, 0, 0, 1, 2]);
    rig.extend(2, TOKEN);
    rig.exchange_with(2, &[0, 1, 2]);
    rig.release(1, TOKEN);
    rig.settle_client(1);
    assert_eq!(rig.result(1), Some(Ok(None)));
    rig.exchange_with(2, &[0]);
    rig.exchange_with(0, &[0]);
    assert_eq!(rig.has_lock("job"), [false; 3]);
}

#[test]
fn no_delivery_order_brings_a_released_lock_back() {
    let mut rig = Rig::new(Dialect::Valkey9);
    // The third node keeps its key, so restoring a single key would restore a quorum.
    rig.refused.push((0, 2));
    rig.settle();
    let mut repairs_during_release = 0;
    for seed in 0..1_000 {
        let mut random = Random(seed);
        rig.put("job");
        rig.release(0, TOKEN);
        (1..3).for_each(|client| rig.extend(client, TOKEN));
        let (mut is_released, mut stalled) = (false, random.below(9));
        let mut steps_after_release = 0;
        while steps_after_release < 100 {
            if random.below(30) == 0 {
                stalled = random.below(9);
            }
            let (link, before) = (random.below(9), rig.has_lock("job"));
            if link != stalled {
                rig.exchange(link / 3, link % 3);
            }
            repairs_during_release += u32::from(rig.has_lock("job") > before);
            is_released |= rig.result(0).map(Result::unwrap).is_some();
            for client in 1..3 {
                if rig.result(client).is_some() {
                    rig.extend(client, TOKEN);
                }
            }
            if is_released {
                steps_after_release += 1;
                assert_eq!(rig.has_lock("job"), [false, false, true], "seed {seed}");
            }
        }
        rig.settle();
        rig.events = Default::default();
        assert_eq!(rig.has_lock("job"), [false, false, true], "seed {seed}");
    }
    assert!(repairs_during_release > 20, "the race was hardly exercised: {repairs_during_release}");
}

#[test]
fn r24_two_addresses_of_one_server_have_one_vote() {
    for (operation, first) in OPERATIONS.into_iter().flat_map(|operation| [(operation, 0), (operation, 1)]) {
        for has_third_node in [false, true] {
            let mut rig = Rig::new(Dialect::Valkey9);
            rig.routes = [0, 0, 2];
            rig.refused.extend((!has_third_node).then_some((0, 2)));
            operation(&mut rig, 0, TOKEN);
            // One address votes before the other has connected.
            while rig.exchange(0, first) {}
            rig.run_for(5_000);
            let result = rig.finish();
            assert_eq!(result.is_ok(), has_third_node, "{result:?}");
            if let Err(error) = result {
                assert_eq!(error.kind, TokenErrorKind::NoQuorum);
                assert!(error.to_string().contains("the same server as"), "{error}");
            }
        }
    }
}

#[test]
fn a_release_grants_each_key_to_its_next_waiter() {
    for token in [TOKEN.to_owned(), format!("{TOKEN},other")] {
        let mut rig = Rig::connected(Dialect::Redis7);
        rig.put("other");
        for client in [1, 2] {
            let request = AcquireRequest::new("job", [client; 16]).wait(ms(9_000));
            rig.clients[usize::from(client)].acquire(request, rig.now);
            rig.run_for(20);
        }
        rig.release(0, &token);
        rig.finish().unwrap();
        let has_acquired =
            |client: usize| rig.events[client].iter().any(|event| matches!(event, Event::Acquired { .. }));
        assert_eq!([1, 2].map(has_acquired), [true, false]);
    }
}

#[test]
fn transient_errors_are_retried_until_the_timeout() {
    for operation in OPERATIONS {
        let mut rig = Rig::connected(Dialect::Valkey9);
        rig.servers.iter_mut().for_each(|server| server.set_condition(Some(Condition::Busy)));
        operation(&mut rig, 0, TOKEN);
        rig.run_for(4_990);
        assert_eq!(rig.result(0), None);
        rig.run_for(10);
        let error = rig.finish().unwrap_err();
        assert!(error.kind == TokenErrorKind::NoQuorum && error.to_string().contains("BUSY"), "{error}");
        operation(&mut rig, 0, TOKEN);
        rig.run_for(1_000);
        rig.servers.iter_mut().for_each(|server| server.set_condition(None));
        rig.run_for(260);
        rig.finish().unwrap();
    }
}

#[test]
fn lost_replies_are_retried_on_the_next_connection() {
    for operation in OPERATIONS {
        let mut rig = Rig::connected(Dialect::Valkey9);
        operation(&mut rig, 0, TOKEN);
        for node in 0..3 {
            let (connection, _lost) = rig.execute(0, node).unwrap();
            rig.clients[0].handle_disconnected(connection, DisconnectReason::Closed, rig.now);
        }
        rig.run_for(1_000);
        rig.finish().unwrap();
    }
}

#[test]
fn r11_a_silent_minority_costs_one_node_timeout() {
    // The node timeouts for a TTL of 60 s and for the default TTL.
    for (operation, node_timeout) in OPERATIONS.into_iter().zip([1_000, 500]) {
        let mut rig = Rig::connected(Dialect::Valkey9);
        rig.servers[0].mute(true);
        operation(&mut rig, 0, TOKEN);
        rig.run_for(node_timeout - 10);
        assert_eq!(rig.result(0), None);
        rig.run_for(10);
        rig.finish().unwrap();
    }
}

#[test]
fn r6_an_extension_that_ends_after_its_validity_fails() {
    let mut rig = Rig::connected(Dialect::Valkey9);
    rig.extend(0, TOKEN);
    rig.exchange_with(0, &[0, 1]);
    rig.clients[0].handle_timeout(Instant::from_millis(59_398));
    assert_eq!(rig.result(0).unwrap().unwrap_err().kind, TokenErrorKind::TooSlow);
}

#[test]
fn r22_denied_commands_fall_back_to_another_variant() {
    let denied = |command: &str| format!("NOPERM User ci has no permissions to run the '{command}' command");
    for has_scripts in [true, false] {
        let mut rig = Rig::connected(Dialect::Valkey9);
        for server in &mut rig.servers {
            let commands = if has_scripts { ["set", "delifeq"] } else { ["eval", "get"] };
            commands.iter().for_each(|command| server.fail_always(command, &denied(command)));
        }
        for operation in OPERATIONS {
            operation(&mut rig, 0, TOKEN);
            rig.finish().unwrap();
        }
        assert!(rig.is_empty());
    }
}

#[test]
fn r26_a_permanent_fault_fails_at_once_without_showing_the_token() {
    for operation in OPERATIONS {
        let mut rig = Rig::connected(Dialect::Redis7);
        let error = format!("ERR unknown command 'EVAL', with args beginning with: '{VALUE}'");
        rig.servers.iter_mut().for_each(|server| server.fail_always("eval", &error));
        operation(&mut rig, 0, TOKEN);
        rig.settle();
        assert!(!format!("{:?}", rig.events).contains(&VALUE[..40]));
        let error = rig.finish().unwrap_err();
        assert_eq!((&error.kind, error.nodes[1].node), (&TokenErrorKind::NoQuorum, node(1)));
        assert!(matches!(error.nodes[1].outcome, NodeOutcome::Failed(NodeFault::Server(_))), "{error}");
    }
}

#[test]
fn r12_invalid_arguments_send_nothing() {
    let mut rig = Rig::connected(Dialect::Valkey9);
    for operation in OPERATIONS {
        for (token, kind) in [
            ("job".to_owned(), TokenErrorKind::Invalid(InvalidArgument::NoToken)),
            (format!("{TOKEN},"), TokenErrorKind::Invalid(InvalidArgument::EmptyResource)),
            (with_prefix(TOKEN, b"app:"), TokenErrorKind::PrefixMismatch),
        ] {
            operation(&mut rig, 0, &token);
            assert_eq!(rig.result(0), Some(Err(kind.into())));
        }
    }
    rig.clients[0].extend_by_token(TOKEN, ms(1), ms(5_000), rig.now);
    let error = rig.result(0).unwrap().unwrap_err();
    assert!(matches!(error.kind, TokenErrorKind::Invalid(InvalidArgument::TtlTooShort { .. })), "{error}");
    assert!(rig.links.values().all(|link| link.in_flight.is_empty()));
}

#[test]
fn cancel_and_close_end_the_operation_and_keep_the_lock() {
    let mut rig = Rig::connected(Dialect::Valkey9);
    let operation = rig.clients[0].extend_by_token(TOKEN, ms(60_000), ms(5_000), rig.now);
    rig.clients[0].cancel(operation, rig.now);
    assert_eq!(rig.finish(), Err(TokenErrorKind::Cancelled.into()));
    rig.extend(0, TOKEN);
    rig.clients[0].close(rig.now);
    assert_eq!(rig.finish(), Err(TokenErrorKind::Closed.into()));
    assert_eq!(rig.has_lock("job"), [true; 3]);
}

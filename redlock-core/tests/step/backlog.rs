//! Admission under overload (R29), on servers that need time for each command.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use redlock_core::internals::command::encode;
use redlock_core::{AcquireErrorKind, AcquireRequest, Client, Config, ConnectionId, Event, Instant, Output};
use redlock_sim::{Dialect, Server, SessionId};

use crate::harness::{decode, ms};

const TICK: Duration = Duration::from_millis(1);

/// A server that runs one command at a time, behind a link with a fixed latency.
struct SlowServer {
    server: Server,
    cost: Duration,
    connection: Option<(ConnectionId, SessionId)>,
    busy_until: Instant,
    /// The commands and replies under way, each with the time at which it takes effect.
    commands: VecDeque<(Instant, Bytes)>,
    replies: VecDeque<(Instant, Vec<u8>)>,
    received: usize,
}

/// One client. It releases each lock at once, except for ten renewed locks that it acquires first.
struct Rig {
    client: Client,
    servers: Vec<SlowServer>,
    latency: Duration,
    now: Instant,
    requests: u128,
    keeps_locks: bool,
    granted: Vec<Instant>,
    failed: Vec<AcquireErrorKind>,
}

impl Rig {
    /// `costs` are the microseconds that each server needs for a command.
    fn new(costs: &[u64], latency: Duration) -> Self {
        let server = |(seed, cost): (u64, &u64)| {
            let mut server = Server::new(Dialect::Redis84, seed);
            server.keep_log(false);
            let (commands, replies, cost) = (VecDeque::new(), VecDeque::new(), Duration::from_micros(*cost));
            SlowServer {
                server,
                cost,
                connection: None,
                busy_until: Instant::ZERO,
                commands,
                replies,
                received: 0,
            }
        };
        let config =
            Config::builder().nodes((0..costs.len()).map(|node| format!("n{node}"))).build().unwrap();
        let mut rig = Self {
            client: Client::with_routing(config, 7, Instant::ZERO),
            servers: (1..).zip(costs).map(server).collect(),
            latency,
            now: Instant::ZERO,
            requests: 0,
            keeps_locks: true,
            granted: Vec::new(),
            failed: Vec::new(),
        };
        rig.run(1_000);
        (0..10).for_each(|lock| {
            rig.acquire(&format!("renewed{lock}"), |it| it.ttl(ms(3_000)).auto_renew(Duration::MAX))
        });
        rig.run(1_000);
        assert_eq!(std::mem::take(&mut rig.granted).len(), 10);
        rig.keeps_locks = false;
        rig
    }

    fn acquire(&mut self, name: &str, options: impl FnOnce(AcquireRequest) -> AcquireRequest) {
        self.requests += 1;
        let request = AcquireRequest::new(name.to_owned(), self.requests.to_be_bytes()).wait(ms(60_000));
        self.client.acquire(options(request), self.now);
    }

    fn burst(&mut self, count: usize, options: fn(AcquireRequest) -> AcquireRequest) {
        (0..count).for_each(|lock| self.acquire(&format!("lock{lock}"), options));
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis {
            self.drain();
            self.now = self.now.saturating_add(TICK);
            let now = self.now;
            for slow in &mut self.servers {
                let Some((connection, session)) = slow.connection else { continue };
                while slow.commands.front().is_some_and(|(at, _)| *at <= now) {
                    slow.server.receive(session, &slow.commands.pop_front().unwrap().1, now);
                }
                slow.replies.push_back((now.saturating_add(self.latency), slow.server.output(session)));
                while slow.replies.front().is_some_and(|(at, _)| *at <= now) {
                    let (_, bytes) = slow.replies.pop_front().unwrap();
                    if !bytes.is_empty() {
                        self.client.handle_input(connection, &bytes, now);
                    }
                }
            }
            self.client.handle_timeout(now);
        }
    }

    fn drain(&mut self) {
        let now = self.now;
        while let Some(output) = self.client.poll_output() {
            match output {
                Output::Connect { connection, .. } => {
                    let slow = &mut self.servers[connection.node.index()];
                    slow.connection = Some((connection, slow.server.open(now)));
                    self.client.handle_connected(connection, now);
                }
                Output::Transmit { connection, payload } => {
                    let slow = &mut self.servers[connection.node.index()];
                    for words in decode(&payload) {
                        slow.busy_until =
                            slow.busy_until.max(now.saturating_add(self.latency)).saturating_add(slow.cost);
                        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                        slow.commands.push_back((slow.busy_until, encode(&words)));
                        slow.received += 1;
                    }
                }
                Output::Event(Event::Acquired { lock, .. }) => {
                    self.granted.push(now);
                    if !self.keeps_locks {
                        self.client.release(lock, now).unwrap();
                    }
                }
                Output::Event(Event::AcquireFailed { error, .. }) => self.failed.push(error.kind),
                Output::Event(Event::Lost { .. }) | Output::Disconnect { .. } => {
                    panic!("{output:?} at {now:?}")
                }
                Output::Event(_) => {}
            }
        }
    }

    fn set_key(&mut self, command: &[&[u8]]) {
        for slow in &mut self.servers {
            let session = slow.server.open(self.now);
            slow.server.receive(session, &encode(command), self.now);
        }
    }
}

#[test]
fn r29_burst_keeps_held_locks_and_adds_no_commands() {
    let mut rig = Rig::new(&[400], Duration::ZERO);
    rig.burst(10_000, |request| request);
    assert!(rig.client.backlog() > 8_000);
    rig.run(8_500);
    assert_eq!((rig.granted.len(), &rig.failed[..], rig.client.backlog()), (10_000, &[][..], 0));
    assert!(rig.servers[0].received < 20_300, "{}", rig.servers[0].received);
}

#[test]
fn r29_many_readers_need_few_commands_each() {
    const READERS: usize = 1_500;
    let mut rig = Rig::new(&[400, 450, 500], Duration::ZERO);
    rig.set_key(&[b"SET", b"index", b"writer", b"PX", b"4000"]);
    (0..READERS).for_each(|_| rig.acquire("index", AcquireRequest::shared));
    rig.run(3_900);
    let before = rig.servers[0].received;
    rig.run(6_000);
    assert_eq!((rig.granted.len(), &rig.failed[..]), (READERS, &[][..]));
    let commands = rig.servers[0].received - before;
    assert!(commands < READERS * 5, "{commands}");
}

#[test]
fn r29_slow_minority_throttles_nothing() {
    let mut rig = Rig::new(&[10, 10, 1_000], Duration::ZERO);
    rig.burst(5_000, |request| request);
    rig.run(120);
    assert_eq!(rig.granted.len(), 5_000);
}

#[test]
fn r29_zero_waits_succeed_at_any_latency() {
    for (latency, cost, count) in [(0, 100, 4_500), (25, 50, 8_000), (200, 10, 9_000)] {
        let mut rig = Rig::new(&[cost], ms(latency));
        rig.keeps_locks = true;
        let end = rig.now.saturating_add(ms(500));
        rig.burst(count, AcquireRequest::try_once);
        rig.run(1_000);
        assert_eq!((rig.granted.len(), &rig.failed[..]), (count, &[][..]));
        assert!(rig.granted.last() < Some(&end), "{latency} ms: the server was idle");
    }
}

#[test]
fn r29_zero_waits_succeed_although_releases_go_first() {
    let mut rig = Rig::new(&[100], Duration::ZERO);
    rig.burst(4_500, AcquireRequest::try_once);
    rig.run(1_500);
    assert_eq!((rig.granted.len(), &rig.failed[..]), (4_500, &[][..]));
}

#[test]
fn r29_timeout_in_backlog_reports_overload() {
    let mut rig = Rig::new(&[400], Duration::ZERO);
    rig.burst(5_000, AcquireRequest::try_once);
    rig.run(1_500);
    assert_eq!((rig.granted.len() + rig.failed.len(), rig.client.backlog()), (5_000, 0));
    assert!(rig.granted.len() > 1_000 && rig.failed.len() > 1_000);
    assert!(rig.failed.iter().all(|kind| *kind == AcquireErrorKind::Overloaded));
}

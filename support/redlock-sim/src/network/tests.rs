//! Tests of the simulated network.

use super::*;
use crate::{Dialect, Memory};
use redlock_test::ms;

const NODE: NodeId = NodeId::new(0);

/// One client, one node, a network and the events that the client received.
struct Harness {
    servers: Vec<Server>,
    network: Network,
    now: Instant,
    events: Vec<(Instant, Delivery)>,
}

impl Harness {
    fn new(seed: u64) -> Self {
        let servers = vec![Server::new(Dialect::Redis7, 1)];
        Self {
            servers,
            network: Network::new(seed),
            now: Instant::ZERO,
            events: Vec::new(),
        }
    }

    fn link(&mut self, link: Link) {
        self.network.set_default_link(link, self.now);
    }

    fn connect(&mut self, generation: u32) -> ConnectionId {
        let connection = ConnectionId {
            node: NODE,
            generation,
        };
        self.network.connect(0, connection, self.now);
        connection
    }

    fn send(&mut self, connection: ConnectionId, bytes: &str) {
        self.network.send(0, connection, bytes.as_bytes(), self.now);
    }

    fn run_until(&mut self, micros: u64) {
        let end = Instant::from_micros(micros);
        while let Some(due) = self.network.next_due(&self.servers)
            && due <= end
        {
            self.now = due;
            for arrival in self.network.deliver(&mut self.servers, due) {
                self.events.push((arrival.at, arrival.what));
            }
        }
        self.now = end;
    }

    fn take_events(&mut self) -> Vec<(u64, Delivery)> {
        self.events
            .drain(..)
            .map(|(at, what)| (at.as_nanos() / 1_000, what))
            .collect()
    }

    /// Returns all received bytes and the last event.
    fn bytes(&mut self) -> (Vec<u8>, Option<Delivery>) {
        let events = self.take_events();
        let bytes = events.iter().filter_map(|(_, what)| match what {
            Delivery::Bytes(bytes) => Some(bytes.clone()),
            Delivery::Connected | Delivery::Refused | Delivery::Closed => None,
        });
        (
            bytes.flatten().collect(),
            events.last().map(|(_, what)| what.clone()),
        )
    }

    fn value(&self) -> Option<Vec<u8>> {
        self.servers[0].value(b"k", self.now)
    }
}

fn pong() -> Delivery {
    Delivery::Bytes(b"+PONG\r\n".to_vec())
}

#[test]
fn a_round_trip_takes_the_latency_twice() {
    let mut harness = Harness::new(1);
    let connection = harness.connect(1);
    harness.run_until(5_000);

    harness.send(connection, "PING\r\n");
    harness.run_until(9_000);

    assert_eq!(
        harness.take_events(),
        [(1_000, Delivery::Connected), (6_000, pong())]
    );
}

#[test]
fn jitter_and_fragmentation_preserve_the_stream() {
    for seed in 0..50 {
        let mut harness = Harness::new(seed);
        harness.link(Link {
            jitter: ms(3),
            fragments: true,
            ..Link::default()
        });
        let connection = harness.connect(1);

        for number in 0..20 {
            harness.send(connection, &std::format!("ECHO word-{number:02}\r\n"));
            harness.run_until(number * 700);
        }
        harness.run_until(1_000_000);

        let expected: Vec<u8> = (0..20)
            .flat_map(|n| std::format!("$7\r\nword-{n:02}\r\n").into_bytes())
            .collect();
        assert_eq!(harness.bytes().0, expected, "seed {seed}");
    }
}

#[test]
fn the_same_seed_gives_the_same_schedule() {
    let run = |seed| {
        let mut harness = Harness::new(seed);
        harness.link(Link {
            jitter: ms(3),
            fragments: true,
            ..Link::default()
        });
        let connection = harness.connect(1);
        for _ in 0..20 {
            harness.send(connection, "ECHO one\r\nPING\r\n");
        }
        harness.run_until(1_000_000);
        harness.take_events()
    };

    assert_eq!(run(5), run(5));
    assert_ne!(run(5), run(6));
}

#[test]
fn refused_and_swallowed_connects() {
    let mut harness = Harness::new(1);
    harness.link(Link {
        connects: Connects::Refused,
        ..Link::default()
    });
    harness.connect(1);
    harness.run_until(2_000);
    assert_eq!(harness.take_events(), [(1_000, Delivery::Refused)]);

    harness.link(Link {
        connects: Connects::Swallowed,
        ..Link::default()
    });
    let connection = harness.connect(2);
    harness.run_until(10_000_000);
    assert_eq!(harness.take_events(), []);
    harness.network.disconnect(0, connection, harness.now);
    harness.run_until(10_002_000);
    assert!(
        harness.network.connections.is_empty(),
        "both connections are removed"
    );

    harness.link(Link::default());
    harness.servers[0].stop();
    harness.connect(3);
    harness.run_until(11_000_000);
    assert_eq!(harness.take_events(), [(10_003_000, Delivery::Refused)]);
}

#[test]
fn a_lost_direction_leaves_the_connection_half_open() {
    let mut harness = Harness::new(1);
    let connection = harness.connect(1);
    harness.run_until(2_000);
    harness.take_events();

    harness.link(Link {
        to_client: Flow::Lost,
        ..Link::default()
    });
    harness.send(connection, "SET k v\r\n");
    harness.run_until(4_000);
    assert_eq!(
        (harness.value(), harness.take_events()),
        (Some(b"v".to_vec()), vec![]),
        "the command runs, but its reply is lost"
    );

    harness.link(Link::default());
    harness.send(connection, "PING\r\n");
    harness.run_until(9_000);
    assert_eq!(
        harness.take_events(),
        [],
        "a gap in a stream is never skipped"
    );

    let fresh = harness.connect(2);
    harness.send(fresh, "PING\r\n");
    harness.run_until(19_000);
    assert_eq!(
        harness.take_events(),
        [(10_000, Delivery::Connected), (10_000, pong())]
    );
}

#[test]
fn a_held_direction_delivers_in_order_when_it_opens() {
    let mut harness = Harness::new(1);
    let connection = harness.connect(1);
    harness.run_until(2_000);

    harness.link(Link {
        to_server: Flow::Held,
        ..Link::default()
    });
    harness.send(connection, "SET k first NX\r\n");
    harness.run_until(4_000);
    // This packet is in flight when the flow opens and must not overtake the held ones.
    harness.send(connection, "SET k second NX\r\n");
    harness.run_until(4_100);
    assert_eq!(harness.value(), None);

    harness.link(Link {
        latency: Duration::from_micros(900),
        ..Link::default()
    });
    harness.run_until(9_000);
    assert_eq!(harness.value(), Some(b"first".to_vec()));
    assert_eq!(harness.bytes().0, b"+OK\r\n$-1\r\n");
}

#[test]
fn r7_data_of_a_closed_connection_may_arrive_late() {
    let mut overtaken = 0;
    for seed in 0..40 {
        let mut harness = Harness::new(seed);
        let late = ms(2);
        harness.link(Link {
            late,
            jitter: late,
            ..Link::default()
        });
        let old = harness.connect(1);
        harness.run_until(8_000);

        harness.send(old, "SET k old NX\r\n");
        harness.network.disconnect(0, old, harness.now);
        let new = harness.connect(2);
        harness.send(new, "SET k new NX\r\n");
        harness.run_until(100_000);

        overtaken += usize::from(harness.value() == Some(b"new".to_vec()));
        assert!(
            harness.value().is_some(),
            "seed {seed}: a command must arrive eventually"
        );
        let log = harness.servers[0].log();
        let sets = log.iter().filter(|entry| entry.is("set k")).count();
        assert_eq!(sets, 2, "seed {seed}");
        assert_eq!(harness.network.connections.len(), 1);
    }

    assert!(
        (1..40).contains(&overtaken),
        "both orders must occur: {overtaken}"
    );
}

#[test]
fn a_stranded_connection_closes_but_still_delivers() {
    let mut harness = Harness::new(1);
    let connection = harness.connect(1);
    harness.run_until(2_000);

    harness.send(connection, "SET k v\r\n");
    harness.network.strand(0, NODE, harness.now);
    harness.run_until(9_000);

    assert_eq!(harness.value(), Some(b"v".to_vec()));
    assert_eq!(
        harness.take_events(),
        [(1_000, Delivery::Connected), (2_000, Delivery::Closed)]
    );
    assert_eq!(harness.network.newest(0, NODE), None);
}

#[test]
fn a_reset_drops_data_in_flight() {
    let mut harness = Harness::new(1);
    let connection = harness.connect(1);
    harness.run_until(2_000);

    harness.send(connection, "SET k v\r\n");
    harness.network.reset(0, NODE, harness.now);
    harness.run_until(9_000);

    assert_eq!(harness.value(), None);
    assert_eq!(harness.bytes().1, Some(Delivery::Closed));
    assert!(harness.network.connections.is_empty());
}

#[test]
fn a_half_open_connection_notifies_neither_end() {
    let mut harness = Harness::new(1);
    let connection = harness.connect(1);
    harness.run_until(2_000);
    harness.take_events();

    harness.network.half_open(0, NODE);
    harness.send(connection, "SET k v\r\n");
    harness.servers[0].restart(Memory::Keep, harness.now);
    harness.network.notice(&mut harness.servers, harness.now);
    harness.run_until(60_000_000);

    assert_eq!((harness.value(), harness.take_events()), (None, vec![]));
}

#[test]
fn cut_after_delivers_the_exact_byte_count() {
    let request = "SET k v\r\n";
    for sent in 0..=request.len() {
        let mut harness = Harness::new(1);
        let connection = harness.connect(1);
        harness.run_until(2_000);

        harness
            .network
            .cut_after(0, NODE, Direction::ToServer, sent);
        harness.send(connection, request);
        harness.run_until(9_000);

        assert_eq!(
            harness.value().is_some(),
            sent == request.len(),
            "cut after {sent}"
        );
        assert_eq!(
            harness.bytes(),
            (vec![], Some(Delivery::Closed)),
            "cut after {sent}"
        );
    }

    for delivered in 0..=5 {
        let mut harness = Harness::new(1);
        let connection = harness.connect(1);
        harness.run_until(2_000);

        harness
            .network
            .cut_after(0, NODE, Direction::ToClient, delivered);
        harness.send(connection, request);
        harness.run_until(9_000);

        assert!(harness.value().is_some());
        assert_eq!(
            harness.bytes(),
            (b"+OK\r\n"[..delivered].to_vec(), Some(Delivery::Closed)),
            "cut after {delivered}"
        );
    }
}

#[test]
fn server_changes_take_effect_immediately() {
    let mut harness = Harness::new(1);
    harness.connect(1);
    harness.run_until(2_000);

    harness.servers[0].restart(Memory::Keep, harness.now);
    harness.network.notice(&mut harness.servers, harness.now);
    harness.run_until(9_000);

    assert_eq!(
        harness.take_events(),
        [(1_000, Delivery::Connected), (2_500, Delivery::Closed)]
    );
}

#[test]
fn two_nodes_of_a_client_can_be_one_server() {
    let mut harness = Harness::new(1);
    let second = ConnectionId {
        node: NodeId::new(1),
        generation: 1,
    };
    harness.network.set_route(0, second.node, 0);

    harness.network.connect(0, second, harness.now);
    harness.network.send(0, second, b"SET k v\r\n", harness.now);
    harness.run_until(9_000);

    assert_eq!(harness.value(), Some(b"v".to_vec()));
}

#[test]
fn expiry_is_pushed_to_an_idle_client() {
    let mut harness = Harness::new(1);
    let connection = harness.connect(1);
    harness.send(
        connection,
        "HELLO 3\r\nCLIENT TRACKING ON\r\nSET k v PX 50\r\nGET k\r\n",
    );
    harness.run_until(3_000);
    harness.take_events();

    // The key is set at 0.5 ms, so its TTL counts from the server's millisecond 0.
    harness.run_until(80_000);
    let push = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n".to_vec();
    assert_eq!(harness.take_events(), [(51_500, Delivery::Bytes(push))]);
}

#[test]
fn connections_of_one_link_share_its_bandwidth() {
    let mut harness = Harness::new(0);
    // One byte takes a microsecond.
    harness.network.set_bandwidth(8);
    let first = harness.connect(1);
    let second = harness.connect(2);
    harness.run_until(1_000);
    harness.take_events();

    // The second command is incomplete, so it gets no reply.
    let payload = ["PING\r\n", &"x".repeat(9_994)].concat();
    harness.send(first, &payload);
    harness.send(second, "PING\r\n");
    harness.run_until(20_000);

    let reply_after = |bytes: usize| (2_000 + (bytes + "+PONG\r\n".len()) as u64, pong());
    assert_eq!(harness.take_events(), [SEGMENT, 10_006].map(reply_after));
}

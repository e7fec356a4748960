//! Tests of `TcpNode`.

use super::*;
use crate::Dialect;
use redlock_test::ms;

/// Long enough for a reply on a busy machine. Only tests that expect no reply wait this long.
const SILENCE: Duration = ms(60);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

fn node() -> TcpNode {
    TcpNode::start(Server::new(Dialect::Redis7, 1)).unwrap()
}

fn connect(node: &TcpNode) -> TcpStream {
    let client = TcpStream::connect(node.addr()).unwrap();
    client.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    client
}

fn assert_reply(client: &mut TcpStream, request: &str, reply: &str) {
    client
        .write_all(format!("{request}\r\n").as_bytes())
        .unwrap();
    assert_receives(client, reply);
}

fn assert_receives(client: &mut TcpStream, reply: &str) {
    let mut bytes = vec![0; reply.len()];
    client.read_exact(&mut bytes).unwrap();
    assert_eq!(String::from_utf8(bytes).unwrap(), reply);
}

fn is_closed(client: &mut TcpStream) -> bool {
    // Unlike `read`, this retries after `EINTR`, which other tests' child processes can cause.
    let read = client.read_exact(&mut [0]);
    read.is_err_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
        )
    })
}

fn is_silent(client: &mut TcpStream) -> bool {
    client.set_read_timeout(Some(SILENCE)).unwrap();
    let read = client.read_exact(&mut [0]);
    client.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    read.is_err_and(|error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
}

#[test]
fn an_eviction_removes_the_keys_with_a_ttl_and_ends_connections_only_for_a_new_policy() {
    let node = node();
    let mut client = connect(&node);
    assert_reply(&mut client, "SET lock v PX 60000", "+OK\r\n");
    assert_reply(&mut client, "SET counter 1", "+OK\r\n");

    node.evict();
    assert!(is_closed(&mut client));
    assert_eq!(node.with(|server, now| server.keys(now)), [b"counter"]);

    let mut client = connect(&node);
    assert_reply(&mut client, "SET lock v NX PX 60000", "+OK\r\n");
    node.evict();
    assert_reply(&mut client, "GET lock", "$-1\r\n");
}

#[test]
fn clients_share_one_keyspace() {
    let node = node();
    let mut one = connect(&node);
    let mut two = connect(&node);

    assert_reply(&mut one, "SET k v NX PX 60000", "+OK\r\n");
    assert_reply(&mut two, "SET k w NX PX 60000", "$-1\r\n");
    assert_eq!(
        node.with(|server, now| server.value(b"k", now)),
        Some(b"v".to_vec())
    );
}

#[test]
fn a_killed_node_refuses_connections_until_it_is_revived() {
    let node = node();
    let mut client = connect(&node);
    assert_reply(&mut client, "SET k v", "+OK\r\n");

    node.kill();
    node.kill();
    assert!(is_closed(&mut client));
    assert_eq!(
        TcpStream::connect(node.addr()).unwrap_err().kind(),
        ErrorKind::ConnectionRefused
    );

    node.revive(Memory::Keep).unwrap();
    node.revive(Memory::Lose).unwrap();
    assert_reply(&mut connect(&node), "GET k", "$1\r\nv\r\n");

    node.kill();
    node.revive(Memory::Lose).unwrap();
    assert_reply(&mut connect(&node), "GET k", "$-1\r\n");
}

#[test]
fn a_frozen_node_accepts_connections_and_defers_commands() {
    let node = node();
    let mut old = connect(&node);
    assert_reply(&mut old, "PING", "+PONG\r\n");

    node.freeze();
    old.write_all(b"SET k old NX\r\n").unwrap();
    assert!(is_silent(&mut old));

    // The node must read the command before it sees the disconnect.
    drop(old);
    let mut new = connect(&node);
    new.write_all(b"PING\r\n").unwrap();
    assert!(is_silent(&mut new));

    node.thaw();
    assert_receives(&mut new, "+PONG\r\n");
    assert_reply(&mut new, "GET k", "$3\r\nold\r\n");
}

#[test]
fn clients_can_reconnect_after_a_cut() {
    let node = node();
    let mut client = connect(&node);
    assert_reply(&mut client, "SET k v", "+OK\r\n");

    node.cut_connections();
    assert!(is_closed(&mut client));
    assert_reply(&mut connect(&node), "GET k", "$1\r\nv\r\n");
}

#[test]
fn delayed_replies_keep_their_order() {
    let node = node();
    let mut client = connect(&node);
    assert_reply(&mut client, "PING", "+PONG\r\n");

    node.set_delay(SILENCE * 3);
    client.write_all(b"ECHO one\r\n").unwrap();
    assert!(is_silent(&mut client));

    node.set_delay(Duration::ZERO);
    client.write_all(b"ECHO two\r\nQUIT\r\n").unwrap();
    assert_receives(&mut client, "$3\r\none\r\n$3\r\ntwo\r\n+OK\r\n");
    assert!(is_closed(&mut client));
    assert_reply(&mut connect(&node), "PING", "+PONG\r\n");
}

#[test]
fn the_timer_pushes_key_expiry() {
    let node = node();
    let mut waiter = connect(&node);
    waiter.write_all(b"HELLO 3\r\nECHO !\r\n").unwrap();
    let mut byte = [0];
    while byte != *b"!" {
        waiter.read_exact(&mut byte).unwrap();
    }
    assert_receives(&mut waiter, "\r\n");
    assert_reply(&mut waiter, "CLIENT TRACKING ON", "+OK\r\n");

    // One write, so that the key cannot expire before it is tracked.
    assert_reply(&mut waiter, "SET k v PX 30\r\nGET k", "+OK\r\n$1\r\nv\r\n");
    assert_receives(&mut waiter, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n");

    // Other clients' commands have the same effect.
    assert_reply(&mut waiter, "GET k", "_\r\n");
    node.with(|server, now| server.put(b"k", b"w", None, now));
    assert_receives(&mut waiter, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n");
}

#[test]
fn a_server_that_hangs_up_closes_the_socket() {
    let node = node();
    let mut client = connect(&node);
    assert_reply(
        &mut client,
        "*x",
        "-ERR Protocol error: invalid multibulk length\r\n",
    );
    assert!(is_closed(&mut client));

    let mut client = connect(&node);
    assert_reply(&mut client, "PING", "+PONG\r\n");
    node.with(|server, now| server.restart(Memory::Keep, now));
    assert!(is_closed(&mut client));
}

#[test]
fn dropping_a_node_does_not_wait_for_its_clients() {
    let node = node();
    let clients: Vec<TcpStream> = (0..20).map(|_| connect(&node)).collect();
    let addr = node.addr().to_string();

    drop(node);
    assert!(TcpStream::connect(addr).is_err());
    drop(clients);
}

#[test]
fn a_client_that_never_reads_is_disconnected() {
    let node = node();
    node.with(|server, now| server.put(b"k", &vec![b'x'; 1 << 20], None, now));
    let mut stalled = connect(&node);
    stalled.write_all(&b"GET k\r\n".repeat(40)).unwrap();

    let mut other = connect(&node);
    let start = node.with(|_, now| now);
    // The node is sequential, so after the last command it has tried to send every reply. If the
    // commands arrived in pieces, it may have disconnected earlier and skipped the rest.
    let mut gets = 0;
    let mut waited = Duration::ZERO;
    while gets < 40 && waited < Duration::from_secs(3) {
        assert_reply(&mut other, "PING", "+PONG\r\n");
        node.with(|server, now| {
            gets = server.log().iter().filter(|entry| entry.is("get")).count();
            waited = now.saturating_duration_since(start);
        });
    }
    assert!(waited < Duration::from_secs(10), "{waited:?}");

    let mut received = Vec::new();
    let _cut = stalled.read_to_end(&mut received);
    assert!(received.len() < 40 << 20, "the client received every reply");
}

/// A forked child keeps a copy of every socket until it calls `exec`.
#[cfg(unix)]
#[test]
fn a_killed_node_revives_while_processes_are_spawned() {
    let node = node();
    let starts = thread::spawn(|| {
        for _ in 0..300 {
            std::process::Command::new("true").status().unwrap();
        }
    });

    while !starts.is_finished() {
        node.kill();
        node.revive(Memory::Keep).unwrap();
    }
    starts.join().unwrap();
}

/// The limit applies to a whole process, so the test runs itself again as a child.
#[cfg(unix)]
#[test]
fn a_node_is_killed_and_dropped_without_a_free_descriptor() {
    use redlock_test::{Running, clean_command};
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    use std::{env, process::Stdio};

    const IS_CHILD: &str = "REDLOCK_TEST_IS_CHILD";

    if env::var_os(IS_CHILD).is_none() {
        let mut child = clean_command(env::current_exe().unwrap());
        child.args(["--exact", thread::current().name().unwrap()]);
        child.env(IS_CHILD, "1").stdout(Stdio::piped());

        let outcome = Running::start(child).finish();
        assert!(outcome.stdout.contains("ok. 1 passed"), "{outcome:?}");
        return;
    }

    let killed = node();
    let dropped = node();
    for node in [&killed, &dropped] {
        assert_reply(&mut connect(node), "PING", "+PONG\r\n");
    }

    let limit = getrlimit(Resource::Nofile);
    let exhausted = Rlimit {
        current: Some(0),
        ..limit
    };
    setrlimit(Resource::Nofile, exhausted).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| killed.kill());
        drop(dropped);
    });

    setrlimit(Resource::Nofile, limit).unwrap();
    killed.revive(Memory::Keep).unwrap();
    assert_reply(&mut connect(&killed), "PING", "+PONG\r\n");
}

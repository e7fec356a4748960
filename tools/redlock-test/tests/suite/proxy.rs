//! The fault proxy injects the requested faults and no others.

use crate::helpers::now;
use redlock_test::{AfterCut, Direction, Proxy};
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

const FOREVER: Duration = Duration::from_hours(1);

/// Returns the client and server ends of a connection through the proxy.
fn connected(proxy: &Proxy, listener: &TcpListener) -> (TcpStream, TcpStream) {
    let client = TcpStream::connect(proxy.addr(0)).unwrap();
    let (server, _) = listener.accept().unwrap();
    for stream in [&client, &server] {
        stream
            .set_read_timeout(Some(Duration::from_secs(10)))
            .unwrap();
    }
    (client, server)
}

fn start() -> (Proxy, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = Proxy::with_ports(2);
    proxy.set_target(listener.local_addr().ok());
    (proxy, listener)
}

fn read(mut stream: &TcpStream, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).unwrap();
    bytes
}

/// Returns whether the peer has closed the connection.
fn is_cut(mut stream: &TcpStream) -> bool {
    match stream.read(&mut [0]) {
        Ok(length) => length == 0,
        Err(error) => !matches!(
            error.kind(),
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
        ),
    }
}

#[test]
fn forwards_both_directions() {
    let (proxy, listener) = start();
    let (mut client, mut server) = connected(&proxy, &listener);
    proxy.delay(Duration::from_millis(5), FOREVER);

    client.write_all(b"asked").unwrap();
    assert_eq!(read(&server, 5), b"asked");

    server.write_all(b"answered").unwrap();
    assert_eq!(read(&client, 8), b"answered");

    drop(client);
    assert!(is_cut(&server), "the close is forwarded");
}

#[test]
fn delivers_requests_after_a_cut() {
    let (proxy, listener) = start();
    let (mut client, mut server) = connected(&proxy, &listener);
    let late = Duration::from_millis(50);
    proxy.cut(Direction::Requests, 2, AfterCut::DeliverLate(late));

    let before = now();
    client.write_all(b"abcdef").unwrap();
    assert_eq!(read(&server, 2), b"ab");
    assert!(is_cut(&client));

    // Replies are discarded, and do not close the server's side.
    server.write_all(b"answered").unwrap();
    assert_eq!(read(&server, 4), b"cdef");
    assert!(now().saturating_duration_since(before) >= late);
    assert!(is_cut(&server));
}

#[test]
fn cuts_either_direction_at_any_byte() {
    for after in 0..4 {
        let (proxy, listener) = start();
        let (mut client, server) = connected(&proxy, &listener);
        proxy.cut(Direction::Requests, after, AfterCut::Lose);
        client.write_all(b"abcd").unwrap();
        assert_eq!(read(&server, after), b"abcd"[..after]);
        assert!(is_cut(&server) && is_cut(&client));

        let (client, mut server) = connected(&proxy, &listener);
        proxy.cut(Direction::Replies, after, AfterCut::Lose);
        server.write_all(b"abcd").unwrap();
        assert_eq!(read(&client, after), b"abcd"[..after]);
        assert!(is_cut(&server) && is_cut(&client));
    }
}

#[test]
fn stalls_one_direction_without_loss() {
    let (proxy, listener) = start();
    let (mut client, mut server) = connected(&proxy, &listener);

    proxy.stall(Direction::Requests, FOREVER);
    client.write_all(b"asked").unwrap();
    server.write_all(b"unasked").unwrap();
    assert_eq!(read(&client, 7), b"unasked");
    server
        .set_read_timeout(Some(Duration::from_millis(30)))
        .unwrap();
    assert!(server.read(&mut [0]).is_err(), "nothing arrives");

    proxy.heal();
    server
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    assert_eq!(read(&server, 5), b"asked");
}

#[test]
fn latency_is_per_port_and_keeps_the_order() {
    let (proxy, listener) = start();
    let latency = Duration::from_millis(40);
    proxy.set_latency(0, latency);
    let (mut client, server) = connected(&proxy, &listener);

    let before = now();
    for byte in b"abcdefgh" {
        client.write_all(&[*byte]).unwrap();
    }
    assert_eq!(read(&server, 8), b"abcdefgh");
    let took = now().saturating_duration_since(before);
    assert!(took >= latency, "{took:?}");

    let mut near = TcpStream::connect(proxy.addr(1)).unwrap();
    let (server, _) = listener.accept().unwrap();
    server
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    near.write_all(b"asked").unwrap();
    assert_eq!(read(&server, 5), b"asked");
}

#[test]
fn new_connections_follow_the_target() {
    let (proxy, listener) = start();
    proxy.set_target(None);
    let client = TcpStream::connect(proxy.addr(0)).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    assert!(is_cut(&client), "the connection is closed");

    proxy.set_target(listener.local_addr().ok());
    let _old = connected(&proxy, &listener);

    let moved = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_target(moved.local_addr().ok());
    let _new = connected(&proxy, &moved);
}

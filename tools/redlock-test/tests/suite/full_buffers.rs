//! Commands that do not fit into the socket, because the server is stalled.

use crate::adapter::{Adapter, Builder, Guard};
use crate::helpers::{LONG_TIMEOUT, new_runtime};
use async_io::Async;
use redlock_adapter::sockets::SockRef;
use redlock_test::tls::TlsServer;
use redlock_test::{Reply, assert_contains, eventually, ms, requires};
use redlock_tls::Tls;
use std::io;
use std::net::TcpStream;

per_adapter! {
    blocked_tls_writes_are_resumed: tls_server,
}

const HOST: &str = "127.0.0.1";
const SEND_BUFFER: usize = 16 * 1024;

// The releases of these locks are several times as large as the buffers of both sockets.
const LOCKS: usize = 200;
const NAME_LENGTH: usize = 2_000;

/// By default, a loopback socket buffers megabytes.
fn small_socket(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((HOST, port))?;
    SockRef::from(&stream).set_send_buffer_size(SEND_BUFFER)?;
    stream.set_nodelay(true)?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

fn with_small_sockets(builder: Builder) -> Builder {
    match builder {
        Builder::Blocking(builder) => {
            Builder::Blocking(builder.connector(|_, port| small_socket(port)))
        }
        Builder::Tokio(builder) => Builder::Tokio(builder.connector(|_, port| async move {
            tokio::net::TcpStream::from_std(small_socket(port)?)
        })),
        Builder::AsyncStd(builder) => Builder::AsyncStd(
            builder.connector(|_, port| async move { Async::new(small_socket(port)?) }),
        ),
    }
}

fn over_tls(builder: Builder, server: &TlsServer) -> Builder {
    let tls = Tls::builder().ca_file(server.file("ca.pem"));
    builder.node(server.url(HOST)).tls(tls.build().unwrap())
}

fn acquire_locks(builder: Builder) -> Vec<Guard> {
    let redlock = with_small_sockets(builder).connect().unwrap();
    let names = (0..LOCKS).map(|index| format!("{index:0NAME_LENGTH$}"));
    names
        .map(|name| redlock.acquire(name).lock().unwrap())
        .collect()
}

#[track_caller]
fn wait_for_key_count(server: &TlsServer, count: usize) {
    eventually("the locks are released", || {
        server.ask(&["DBSIZE"]) == Reply::Line(format!(":{count}"))
    });
}

fn blocked_tls_writes_are_resumed(adapter: Adapter) {
    let mut server = TlsServer::start(HOST, false);
    let mut guards = acquire_locks(over_tls(adapter.long_timeouts(), &server));

    // One guard keeps the client open.
    server.while_frozen(|| guards.truncate(1));

    wait_for_key_count(&server, 1);
    guards[0].extend(LONG_TIMEOUT).unwrap();
    // A new connection would also deliver the releases, but it would repeat the handshake.
    let Reply::Bulk(Some(statistics)) = server.ask(&["INFO", "commandstats"]) else {
        panic!("no statistics")
    };
    assert_contains!(
        String::from_utf8_lossy(&statistics),
        "cmdstat_hello:calls=1,"
    );
}

fn assert_shutdown_releases(builder: Builder, server: &mut TlsServer) {
    let runtime = new_runtime();
    // The last drop waits for one node timeout. The releases must still be sent after that.
    let builder = builder.node_timeout(ms(500));
    let guards = acquire_locks(builder.driven_by(&runtime));

    server.while_frozen(|| {
        drop(runtime);
        drop(guards);
    });

    wait_for_key_count(server, 0);
}

#[requires(tls_server)]
#[test]
fn r20_blocked_releases_are_sent_after_a_shutdown() {
    let mut server = TlsServer::start_plain();
    let url = server.url(HOST).replace("rediss:", "redis:");
    for adapter in [Adapter::Tokio, Adapter::AsyncStd] {
        assert_shutdown_releases(adapter.long_timeouts().node(&url), &mut server);
    }
}

#[requires(tls_server)]
#[test]
fn r20_blocked_tls_releases_are_sent_after_a_shutdown() {
    let mut server = TlsServer::start(HOST, false);
    for adapter in [Adapter::Tokio, Adapter::AsyncStd] {
        assert_shutdown_releases(over_tls(adapter.long_timeouts(), &server), &mut server);
    }
}

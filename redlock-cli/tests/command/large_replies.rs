//! The diagnostics refuse an endless reply before it uses up a small machine's memory.
#![cfg(target_os = "linux")]

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;

use redlock_test::{Listener, forward_replies};

use crate::support::{Fleet, outcome, program};

/// Runs its arguments with 200 MB of memory. `ulimit -v` would also count the address space that
/// glibc only reserves for each thread.
const WITH_MEMORY_LIMIT: &str = r#"ulimit -d 200000 && exec "$0" "$@""#;

/// Serves one connection until the client closes it.
fn serve(client: &TcpStream, node: SocketAddr, command: &str, start: &str) -> io::Result<()> {
    let server = forward_replies(node, client);
    let _client_has_closed = forward_requests(client, &server, command, start);

    // The commands reconnect hundreds of times, and open connections would use up the descriptors.
    server.shutdown(Shutdown::Both)
}

/// Forwards requests, but answers a pipeline that begins with `command` with `start` and an endless
/// array.
fn forward_requests(
    mut client: &TcpStream,
    mut server: &TcpStream,
    command: &str,
    start: &str,
) -> io::Result<()> {
    let mut buffer = [0; 16_384];
    loop {
        let length = client.read(&mut buffer)?;
        let request = &buffer[..length];
        if length == 0 {
            return Ok(());
        }
        if String::from_utf8_lossy(request).split("\r\n").nth(2) == Some(command) {
            break;
        }
        server.write_all(request)?;
    }

    let element = format!("$65536\r\n{}\r\n", "x".repeat(65_536));
    write!(client, "{start}*100000\r\n")?;
    loop {
        client.write_all(element.as_bytes())?;
    }
}

#[test]
fn an_endless_reply_is_refused() {
    let mut fleet = Fleet::new();
    fleet.nodes.truncate(3);
    let refuses = |arguments: &str, command: &'static str, start: &'static str| {
        let proxy = |node| Listener::concurrent(move |client| serve(&client, node, command, start));
        let proxies: Vec<Listener> = fleet.nodes.iter().map(|node| proxy(node.addr())).collect();
        let urls: Vec<String> = proxies.iter().map(Listener::url).collect();
        let mut limited = program("sh");
        limited
            .args(["-c", WITH_MEMORY_LIMIT, env!("CARGO_BIN_EXE_redlock")])
            .args(arguments.split(' '))
            // The size must end the reply, and not the time.
            .args(["--timeout", "20s"])
            .env("REDLOCK_NODES", urls.join(","));

        let outcome = outcome(limited);

        assert_eq!(outcome.code, Some(69), "{command}: {outcome:?}");
        let text = outcome.stdout + &outcome.stderr;
        assert!(text.contains("reply is too long"), "{command}: {text}");
    };

    // Each command may retry for 5 s, so they run concurrently.
    thread::scope(|scope| {
        for (arguments, command, start) in [
            ("status job", "HELLO", ""),
            ("list", "HELLO", ""),
            ("check", "HELLO", ""),
            ("status job", "GETRANGE", ""),
            ("list", "SCAN", ""),
            // The data arrives between two samples, while no reply is awaited.
            ("check --sampling 1m", "TIME", "+OK\r\n"),
        ] {
            scope.spawn(move || refuses(arguments, command, start));
        }
    });
}

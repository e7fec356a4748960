//! The diagnostics refuse an endless reply before it uses up a small machine's memory.
#![cfg(target_os = "linux")]

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use crate::support::{Fleet, outcome, program};

/// Runs its arguments with 200 MB of memory. `ulimit -v` would also count the address space that
/// glibc only reserves for each thread.
const WITH_MEMORY_LIMIT: &str = r#"ulimit -d 200000 && exec "$0" "$@""#;

/// Starts a proxy that answers a pipeline that begins with `command` with `start` and an endless
/// array. Returns its URL.
fn endless_after(node: SocketAddr, command: &'static str, start: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());

    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || serve(client, node, command, start));
        }
    });
    url
}

fn serve(mut client: TcpStream, node: SocketAddr, command: &str, start: &str) -> io::Result<()> {
    let mut server = TcpStream::connect(node)?;
    let mut replies = server.try_clone()?;
    let mut receiver = client.try_clone()?;
    thread::spawn(move || io::copy(&mut replies, &mut receiver));

    let mut buffer = [0; 16_384];
    loop {
        let length = client.read(&mut buffer)?;
        let request = &buffer[..length];
        if length == 0 {
            return server.shutdown(Shutdown::Both);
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
    let refuses = |arguments: &str, command, start| {
        let urls: Vec<String> = fleet
            .nodes
            .iter()
            .map(|node| endless_after(node.addr(), command, start))
            .collect();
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

//! This test has its own process, because it installs a signal handler.
#![cfg(unix)]

use signal_hook::consts::SIGPIPE;
use std::assert_matches;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

#[test]
fn a_write_to_a_broken_connection_raises_no_signal() {
    let was_raised = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SIGPIPE, Arc::clone(&was_raised)).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();

    let written = redlock_adapter::sockets::write(&stream, b"PING");

    assert_matches!(written, Poll::Ready(Err(_)));
    assert!(!was_raised.load(Ordering::SeqCst));
}

//! The accept loop of the proxies, relays and mock servers.

use crate::raise_file_limit;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Accepts loopback connections on a background thread until it is dropped.
pub struct Listener {
    pub(crate) addr: SocketAddr,
    is_dropped: Arc<AtomicBool>,
}

impl Listener {
    /// Calls `serve` for one connection after another, on the thread that accepts them.
    pub fn start(mut serve: impl FnMut(TcpStream) + Send + 'static) -> Self {
        raise_file_limit();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let is_dropped = Arc::new(AtomicBool::new(false));

        let stop = Arc::clone(&is_dropped);
        thread::spawn(move || {
            for stream in listener.incoming() {
                if stop.load(Ordering::SeqCst) {
                    break;
                }
                if let Ok(stream) = stream {
                    serve(stream);
                }
            }
        });

        Self { addr, is_dropped }
    }

    /// Calls `serve` on a new thread for each connection, and ignores its result.
    pub fn concurrent<T>(serve: impl Fn(TcpStream) -> T + Send + Sync + 'static) -> Self {
        let serve = Arc::new(serve);
        Self::start(move |stream| {
            let serve = Arc::clone(&serve);
            thread::spawn(move || drop(serve(stream)));
        })
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.addr.port()
    }

    /// Returns the `redis://` URL.
    pub fn url(&self) -> String {
        format!("redis://{}", self.addr)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::SeqCst);
        // Wakes the thread, which is blocked in `accept`.
        drop(TcpStream::connect(self.addr));
    }
}

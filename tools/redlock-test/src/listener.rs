//! The accept loop of the proxies and faulty nodes.

use crate::raise_file_limit;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Accepts loopback connections on a background thread until it is dropped.
pub(crate) struct Listener {
    pub(crate) addr: SocketAddr,
    is_dropped: Arc<AtomicBool>,
}

impl Listener {
    pub(crate) fn start(mut serve: impl FnMut(TcpStream) + Send + 'static) -> Self {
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
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::SeqCst);
        // Wakes the thread, which is blocked in `accept`.
        drop(TcpStream::connect(self.addr));
    }
}

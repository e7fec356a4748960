//! A TCP proxy that loses replies, truncates requests and drops connections.

use crate::listener::Listener;
use core::net::SocketAddr;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// Forwards connections to one node and injects faults on request.
pub struct Proxy {
    listener: Listener,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Whether to discard the next reply and close its connection.
    loses_reply: AtomicBool,
    /// The number of discarded replies.
    lost: AtomicUsize,
    /// How many more request bytes to forward, over all connections. `None` means no limit.
    budget: Mutex<Option<usize>>,
    /// Commands that make the proxy close the connection.
    unsupported: &'static [&'static str],
    streams: Mutex<Vec<TcpStream>>,
    /// The number of connections so far. The first `silent` of them discard all traffic.
    count: AtomicUsize,
    silent: AtomicUsize,
}

impl Proxy {
    /// Starts a proxy for `node`.
    pub fn start(node: SocketAddr) -> Self {
        Self::start_without(node, &[])
    }

    /// Starts a proxy that closes the connection when it receives one of the `unsupported` commands.
    pub fn start_without(node: SocketAddr, unsupported: &'static [&'static str]) -> Self {
        let shared = Arc::new(Shared { unsupported, ..Shared::default() });
        let serving = Arc::clone(&shared);
        let listener = Listener::start(move |client| {
            if let Ok(server) = TcpStream::connect(node) {
                serving.serve(client, server);
            }
        });
        Self { listener, shared }
    }

    /// Returns the `redis://` URL.
    pub fn url(&self) -> String {
        format!("redis://{}", self.listener.addr)
    }

    /// Discards the node's next reply and closes that connection.
    pub fn lose_next_reply(&self) {
        self.shared.loses_reply.store(true, Ordering::SeqCst);
    }

    /// Cancels [`lose_next_reply`](Self::lose_next_reply).
    pub fn lose_nothing(&self) {
        self.shared.loses_reply.store(false, Ordering::SeqCst);
    }

    /// Forwards `bytes` more request bytes, then closes the connection.
    pub fn cut_after(&self, bytes: usize) {
        *self.shared.budget.lock().unwrap() = Some(bytes);
    }

    /// Returns whether the limit set by [`cut_after`](Self::cut_after) was reached.
    pub fn has_cut(&self) -> bool {
        *self.shared.budget.lock().unwrap() == Some(0)
    }

    /// Silently discards all traffic on existing connections, like an expired NAT entry. New connections
    /// work.
    pub fn forget_connections(&self) {
        self.shared.silent.store(self.shared.count.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Returns the number of discarded replies.
    pub fn lost(&self) -> usize {
        self.shared.lost.load(Ordering::SeqCst)
    }

    /// Closes all connections.
    pub fn cut(&self) {
        for stream in self.shared.streams.lock().unwrap().drain(..) {
            let _closed = stream.shutdown(Shutdown::Both);
        }
    }
}

impl Shared {
    fn serve(self: &Arc<Self>, client: TcpStream, server: TcpStream) {
        let both = [client.try_clone().unwrap(), server.try_clone().unwrap()];
        for stream in &both {
            stream.set_nodelay(true).unwrap();
        }
        self.streams.lock().unwrap().extend(both);
        let (requests, upstream) = (client.try_clone().unwrap(), server.try_clone().unwrap());
        let number = self.count.fetch_add(1, Ordering::SeqCst);
        let shared = Arc::clone(self);
        thread::spawn(move || {
            let is_silent = || shared.silent.load(Ordering::SeqCst) > number;
            forward(&requests, &upstream, is_silent, |bytes| shared.allowed(bytes));
        });
        let shared = Arc::clone(self);
        thread::spawn(move || {
            let is_silent = || shared.silent.load(Ordering::SeqCst) > number;
            forward(&server, &client, is_silent, |bytes| {
                let loses = shared.loses_reply.swap(false, Ordering::SeqCst);
                shared.lost.fetch_add(usize::from(loses), Ordering::SeqCst);
                if loses { 0 } else { bytes.len() }
            });
        });
    }

    /// Returns how many of these request bytes to forward.
    fn allowed(&self, bytes: &[u8]) -> usize {
        let length = bytes.len();
        let text = String::from_utf8_lossy(bytes);
        if self.unsupported.iter().any(|command| text.contains(&format!("\r\n{command}\r\n"))) {
            return 0;
        }
        match &mut *self.budget.lock().unwrap() {
            None => length,
            Some(left) => {
                let allowed = length.min(*left);
                *left -= allowed;
                allowed
            }
        }
    }
}

/// Forwards until one side closes or the budget runs out, then closes both sides.
fn forward(
    mut from: &TcpStream,
    mut to: &TcpStream,
    is_silent: impl Fn() -> bool,
    budget: impl Fn(&[u8]) -> usize,
) {
    let mut buffer = [0; 16 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if is_silent() {
            continue;
        }
        let allowed = budget(&buffer[..length]);
        if to.write_all(&buffer[..allowed]).is_err() || allowed < length {
            break;
        }
    }
    let _closed = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.cut();
    }
}

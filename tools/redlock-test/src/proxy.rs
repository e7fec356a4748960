//! A TCP proxy that injects network faults: latency, stalls, cuts at any byte and late delivery.

use crate::listener::Listener;
use crate::ms;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread;
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a stalled connection checks whether it may continue.
const POLL_INTERVAL: Duration = ms(2);

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    Requests,
    /// From the server to the client.
    Replies,
}

/// What happens after a [cut](Proxy::cut).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterCut {
    /// The bytes in flight are lost. Other connections work.
    Lose,
    /// The bytes in flight are lost, and every connection is cut at its next byte in that
    /// direction.
    Repeat,
    /// The requests in flight reach the server after this delay, although the client is
    /// disconnected.
    DeliverLate(Duration),
}

/// Forwards connections to one server. Bytes may be delayed, but are never reordered.
pub struct Proxy {
    listeners: Vec<Listener>,
    shared: Arc<Shared>,
}

/// Sees each read of one connection, and returns `false` to discard it and close the connection.
type Filter = Box<dyn Fn(Direction, &[u8]) -> bool + Send + Sync>;

struct Shared {
    new_filter: Box<dyn Fn() -> Filter + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    target: Option<SocketAddr>,
    /// The one-way latency of each port.
    latencies: Vec<Duration>,
    delay: Option<Delay>,
    /// When the stall of each direction ends.
    stalls: [Option<Instant>; 2],
    /// The next cut.
    cut: Option<Cut>,
    cuts: usize,
    connections: Vec<Weak<Connection>>,
}

/// A random delay in addition to the latency.
#[derive(Clone, Copy)]
struct Delay {
    max: Duration,
    until: Instant,
}

#[derive(Clone, Copy)]
struct Cut {
    direction: Direction,
    /// The number of bytes that pass before it.
    bytes: usize,
    after: AfterCut,
}

impl Proxy {
    /// Starts a proxy for `target`.
    pub fn start(target: SocketAddr) -> Self {
        let proxy = Self::with_ports(1);
        proxy.set_target(Some(target));
        proxy
    }

    /// Starts a proxy without a target. Its ports share all faults, but each has its own latency.
    pub fn with_ports(count: usize) -> Self {
        Self::listen(count, Box::new(|| Box::new(|_, _| true)))
    }

    /// Starts a proxy without a target that calls `new_filter` for each connection.
    ///
    /// A filter sees every read, including the empty one at the end of the stream. It may block to
    /// stall its direction. If it returns `false`, the proxy discards the bytes and closes the
    /// connection.
    pub fn with_filter<F>(new_filter: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Fn(Direction, &[u8]) -> bool + Send + Sync + 'static,
    {
        Self::listen(1, Box::new(move || Box::new(new_filter())))
    }

    fn listen(ports: usize, new_filter: Box<dyn Fn() -> Filter + Send + Sync>) -> Self {
        let state = Mutex::new(State {
            latencies: vec![Duration::ZERO; ports],
            ..State::default()
        });
        let shared = Arc::new(Shared { new_filter, state });

        let listen = |port| {
            let shared = Arc::clone(&shared);
            Listener::concurrent(move |client| shared.serve(client, port))
        };
        Self {
            listeners: (0..ports).map(listen).collect(),
            shared,
        }
    }

    /// Returns the address of the port with this index.
    pub fn addr(&self, port: usize) -> SocketAddr {
        self.listeners[port].addr
    }

    /// Returns the `redis://` URL of the first port.
    pub fn url(&self) -> String {
        self.listeners[0].url()
    }

    /// Sets the server for new connections. Without one, the proxy closes them immediately.
    pub fn set_target(&self, target: Option<SocketAddr>) {
        self.shared.state().target = target;
    }

    /// Sets the one-way latency of a port. Jitter adds up to a quarter of it.
    pub fn set_latency(&self, port: usize, latency: Duration) {
        self.shared.state().latencies[port] = latency;
    }

    /// Adds a random delay of up to `max` to all traffic, for `duration`.
    pub fn delay(&self, max: Duration, duration: Duration) {
        let until = now() + duration;
        self.shared.state().delay = Some(Delay { max, until });
    }

    /// Holds back all traffic in one direction for `duration`, and then delivers it.
    pub fn stall(&self, direction: Direction, duration: Duration) {
        self.shared.state().stalls[direction as usize] = Some(now() + duration);
    }

    /// Forwards `bytes` more bytes, counted over all connections, and closes the one that has the
    /// next byte.
    pub fn cut(&self, direction: Direction, bytes: usize, after: AfterCut) {
        self.shared.state().cut = Some(Cut {
            direction,
            bytes,
            after,
        });
    }

    /// Discards the server's next reply and closes that connection.
    pub fn lose_next_reply(&self) {
        self.cut(Direction::Replies, 0, AfterCut::Lose);
    }

    /// Returns how many connections were cut.
    pub fn cuts(&self) -> usize {
        self.shared.state().cuts
    }

    /// Ends delays and stalls, and cancels a pending cut.
    pub fn heal(&self) {
        let mut state = self.shared.state();
        state.delay = None;
        state.stalls = [None; 2];
        state.cut = None;
    }

    /// Returns whether no delay or stall is active.
    pub fn is_healthy(&self) -> bool {
        let state = self.shared.state();
        let is_stalled = state.stalls.into_iter().any(is_future);
        !is_stalled && !is_future(state.delay.map(|delay| delay.until))
    }

    /// Silently discards all traffic on existing connections, like an expired NAT entry.
    pub fn forget_connections(&self) {
        let state = self.shared.state();
        for connection in state.connections.iter().filter_map(Weak::upgrade) {
            connection.is_forgotten.store(true, Ordering::SeqCst);
        }
    }

    /// Closes all connections.
    pub fn disconnect(&self) {
        let state = self.shared.state();
        for connection in state.connections.iter().filter_map(Weak::upgrade) {
            connection.is_closed.store(true, Ordering::SeqCst);
            drop(connection.client.shutdown(Shutdown::Both));
            drop(connection.server.shutdown(Shutdown::Both));
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({})", self.addr(0))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.set_target(None);
        self.disconnect();
    }
}

struct Connection {
    client: TcpStream,
    server: TcpStream,
    port: usize,
    filter: Filter,
    is_forgotten: AtomicBool,
    is_closed: AtomicBool,
}

/// The bytes of one read, and when they are due.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Runs one connection. Each direction has a reader and a writer, so that delays overlap as on
    /// a network.
    fn serve(&self, client: TcpStream, port: usize) {
        let Some(target) = self.state().target else {
            return;
        };
        let Ok(server) = TcpStream::connect_timeout(&target, CONNECT_TIMEOUT) else {
            return;
        };
        drop(client.set_nodelay(true));
        drop(server.set_nodelay(true));

        let connection = Arc::new(Connection {
            client,
            server,
            port,
            filter: (self.new_filter)(),
            is_forgotten: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        });

        {
            let mut state = self.state();
            // The server may have restarted without its data since the target was read.
            if state.target != Some(target) {
                return;
            }
            state
                .connections
                .retain(|connection| connection.strong_count() > 0);
            state.connections.push(Arc::downgrade(&connection));
        }

        let connection = &*connection;
        thread::scope(|scope| {
            for (direction, from, to) in [
                (Direction::Requests, &connection.client, &connection.server),
                (Direction::Replies, &connection.server, &connection.client),
            ] {
                let (sender, in_flight) = mpsc::channel();
                scope.spawn(move || self.read(connection, direction, from, sender));
                scope.spawn(move || self.write(connection, direction, to, &in_flight));
            }
        });
    }

    fn read(
        &self,
        connection: &Connection,
        direction: Direction,
        mut from: &TcpStream,
        to: Sender<Chunk>,
    ) {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let length = from.read(&mut buffer).unwrap_or_default();
            if !(connection.filter)(direction, &buffer[..length]) || length == 0 {
                return;
            }

            // Keep reading after the writer has stopped. Closing a socket with unread data resets
            // the connection, and the server could then miss the last requests.
            if !connection.is_forgotten.load(Ordering::SeqCst) {
                drop(to.send(Chunk {
                    due: self.state().arrival(connection.port),
                    bytes: buffer[..length].to_vec(),
                }));
            }
        }
    }

    fn write(
        &self,
        connection: &Connection,
        direction: Direction,
        mut to: &TcpStream,
        from: &Receiver<Chunk>,
    ) {
        let is_closed = || connection.is_closed.load(Ordering::SeqCst);
        for Chunk { due, mut bytes } in from {
            thread::sleep(due.saturating_duration_since(now()));
            while is_future(self.state().stalls[direction as usize]) && !is_closed() {
                thread::sleep(POLL_INTERVAL);
            }
            if is_closed() {
                return;
            }

            let cut = self.state().take_cut(direction, bytes.len());
            let mut rest = bytes.split_off(cut.map_or(bytes.len(), |cut| cut.bytes));
            // If the write fails, the other direction reaches the end of its stream and closes the
            // connection.
            drop(to.write_all(&bytes));

            match cut.map(|cut| cut.after) {
                Some(AfterCut::DeliverLate(delay)) if direction == Direction::Requests => {
                    rest.extend(from.try_iter().flat_map(|chunk| chunk.bytes));
                    return connection.close(delay, &rest);
                }
                Some(_) => break,
                None => {}
            }
        }
        connection.close(Duration::ZERO, &[]);
    }
}

impl Connection {
    /// Disconnects the client. After `delay`, sends `rest` to the server and disconnects it too.
    fn close(&self, delay: Duration, rest: &[u8]) {
        if !self.is_closed.swap(true, Ordering::SeqCst) {
            drop(self.client.shutdown(Shutdown::Both));
            thread::sleep(delay);
            drop((&self.server).write_all(rest));
            drop(self.server.shutdown(Shutdown::Write));
        }
    }
}

impl State {
    /// Returns when the bytes that were just read on this port are due.
    fn arrival(&self, port: usize) -> Instant {
        let now = now();
        let latency = self.latencies[port];
        let delay = match self.delay {
            Some(delay) if now < delay.until => up_to(delay.max),
            Some(_) | None => Duration::ZERO,
        };
        now + latency + up_to(latency / 4) + delay
    }

    /// Counts `length` bytes against the pending cut, and returns it if it falls within them.
    fn take_cut(&mut self, direction: Direction, length: usize) -> Option<Cut> {
        let pending = self.cut.as_mut().filter(|cut| cut.direction == direction)?;
        if pending.bytes >= length {
            pending.bytes -= length;
            return None;
        }

        let cut = *pending;
        if cut.after == AfterCut::Repeat {
            pending.bytes = 0;
        } else {
            self.cut = None;
        }
        self.cuts += 1;
        Some(cut)
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a network delay, not a lock deadline"
)]
fn now() -> Instant {
    Instant::now()
}

fn is_future(instant: Option<Instant>) -> bool {
    instant.is_some_and(|instant| now() < instant)
}

/// Returns a random duration. A seed would not help, because the size and time of each read vary
/// anyway.
fn up_to(max: Duration) -> Duration {
    max.mul_f64(RandomState::new().hash_one(()) as f64 / u64::MAX as f64)
}

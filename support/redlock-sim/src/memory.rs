//! Simulated nodes in memory, for the asynchronous adapters.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::future::{pending, ready};
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::task::{Context, Poll, Waker, ready};
use core::time::Duration;
use std::io::{self, ErrorKind};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::server::{Dialect, Memory, Server, SessionId};
use redlock_adapter::Clock;
use redlock_adapter::task::{BoxFuture, Builder, Redlock, Runtime, Socket, Transport};
use redlock_core::Instant;

type Sleep = Arc<dyn Fn(Duration) -> BoxFuture<()> + Send + Sync>;

/// Creates `count` in-memory nodes and a client that uses them.
///
/// No servers or sockets are needed. If the runtime's time is paused, tests do not wait in real time.
///
/// ```
/// # use core::time::Duration;
/// use redlock_tokio::{HoldError, Redlock};
///
/// /// The code under test.
/// async fn nightly(redlock: &Redlock) -> Result<(), HoldError<()>> {
///     let lock = redlock.acquire("nightly").auto_renew(Duration::from_secs(3600));
///     lock.hold(async |_guard| tokio::time::sleep(Duration::from_secs(600)).await).await
/// }
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() {
/// // #[tokio::test(start_paused = true)]
/// // async fn my_work_stops_when_the_lock_is_lost() {
/// let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
/// let trouble = async {
///     tokio::time::sleep(Duration::from_secs(60)).await;
///     nodes.lose("nightly");
/// };
/// let (worked, ()) = tokio::join!(nightly(&redlock), trouble);
/// assert!(matches!(worked, Err(HoldError::Lost { .. })));
/// # }
/// ```
///
/// # Panics
///
/// Panics outside a runtime, or if `count` is not between 1 and 63.
#[must_use]
pub fn simulated<R: Runtime>(count: usize) -> (Redlock<R>, MemoryNodes) {
    let servers = (0..).take(count).map(|seed| Server::new(Dialect::Valkey9, seed));
    let nodes = MemoryNodes::new(servers, R::timers(), R::sleep);
    (nodes.client(), nodes)
}

/// A [`Transport`] that connects an async adapter to simulated nodes without sockets.
///
/// Clones are cheap and share the same nodes. [`simulated`] creates the nodes together with a client.
///
/// The nodes use the client's clock, so keys expire only when the test advances time. Replies arrive
/// immediately unless a [delay](Self::set_delay) is set.
///
/// ```
/// use core::time::Duration;
/// use redlock_sim::{Dialect, MemoryNodes, Server};
/// use redlock_adapter::{Clock, names::Instant};
///
/// struct Stopped;
///
/// impl Clock for Stopped {
///     fn now(&self) -> Instant {
///         Instant::from_secs(1)
///     }
/// }
///
/// let servers = (0..3).map(|seed| Server::new(Dialect::Valkey9, seed));
/// let nodes = MemoryNodes::new(servers, Stopped, |_span: Duration| Box::pin(core::future::pending()));
/// assert_eq!(nodes.urls(), ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]);
/// assert_eq!(nodes.with(0, |server, now| server.keys(now).len()), 0);
/// ```
#[derive(Clone)]
pub struct MemoryNodes {
    shared: Arc<Shared>,
}

struct Shared {
    clock: Arc<dyn Clock>,
    sleep: Sleep,
    nodes: Mutex<Vec<Node>>,
    names: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
}

struct Node {
    server: Server,
    delay: Duration,
    is_silent: bool,
    connects: usize,
    pipes: BTreeMap<SessionId, Pipe>,
}

/// The unread output of a node on one connection.
#[derive(Default)]
struct Pipe {
    output: VecDeque<(Instant, Vec<u8>)>,
    is_closed: bool,
    reader: Option<Waker>,
}

/// # Setup
impl MemoryNodes {
    /// Creates nodes at the simulated addresses 10.0.0.1, 10.0.0.2 and so on. `sleep` is the timer for
    /// delayed replies.
    pub fn new(
        servers: impl IntoIterator<Item = Server>,
        clock: impl Clock + 'static,
        sleep: impl Fn(Duration) -> BoxFuture<()> + Send + Sync + 'static,
    ) -> Self {
        let node = |server| Node {
            server,
            delay: Duration::ZERO,
            is_silent: false,
            connects: 0,
            pipes: BTreeMap::new(),
        };
        let nodes = Mutex::new(servers.into_iter().map(node).collect());
        let (clock, sleep, names) = (Arc::new(clock), Arc::new(sleep), Mutex::default());
        Self { shared: Arc::new(Shared { clock, sleep, nodes, names }) }
    }

    /// Returns the nodes' URLs.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        (0..self.lock().len()).map(|node| format!("redis://{}", address(node).ip())).collect()
    }

    /// Creates an independent client of these nodes, as another process would have.
    ///
    /// # Panics
    ///
    /// Panics outside a runtime.
    #[expect(clippy::expect_used, reason = "for tests")]
    #[must_use]
    pub fn client<R: Runtime>(&self) -> Redlock<R> {
        self.builder().connect_lazy().expect("cannot create a client for the simulated nodes")
    }

    /// Returns a client builder that uses these nodes and their clock, for setting further options.
    pub fn builder<R: Runtime>(&self) -> Builder<R> {
        let builder = Redlock::<R>::builder().nodes(self.urls()).transport(self.clone());
        builder.clock(Arc::clone(&self.shared.clock))
    }

    /// Makes `host` resolve to the nodes with these indices. An index out of range refuses connections.
    pub fn name(&self, host: &str, nodes: &[usize]) {
        let addresses = nodes.iter().map(|node| address(*node)).collect();
        let mut names = self.shared.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.insert(host.into(), addresses);
    }

    /// Calls `work` with a node's server and the current time, then delivers any output.
    ///
    /// All nodes are locked during the call, so `work` must not use them or a client.
    ///
    /// # Panics
    ///
    /// Panics if `node` is out of range.
    #[expect(clippy::expect_used, reason = "a wrong index is a bug in the test")]
    pub fn with<R>(&self, node: usize, work: impl FnOnce(&mut Server, Instant) -> R) -> R {
        self.on(node, |node, now| work(&mut node.server, now)).expect("node index out of range")
    }

    /// Returns the number of connection attempts that reached this node.
    #[must_use]
    pub fn connects(&self, node: usize) -> usize {
        self.lock().get(node).map_or(0, |node| node.connects)
    }

    /// Returns the number of open connections to this node.
    #[must_use]
    pub fn connections(&self, node: usize) -> usize {
        self.lock().get(node).map_or(0, |node| node.pipes.len())
    }
}

/// # Faults
impl MemoryNodes {
    /// Deletes `key` on all nodes, so that its holder loses the lock.
    ///
    /// As with real servers, the holder notices at its next renewal (every third of the TTL) or release. With
    /// `watch_loss` it notices immediately.
    pub fn lose(&self, key: impl AsRef<[u8]>) {
        let count = self.lock().len();
        for node in 0..count {
            self.on(node, |node, now| node.server.remove(key.as_ref(), now));
        }
    }

    /// Kills a node, closing its connections and refusing new ones.
    pub fn kill(&self, node: usize) {
        self.on(node, |node, _| {
            node.server.stop();
            node.cut();
        });
    }

    /// Restarts a node. `memory` selects which data it keeps.
    pub fn revive(&self, node: usize, memory: Memory) {
        self.on(node, |node, now| node.server.restart(memory, now));
    }

    /// Pauses a node. It accepts connections but does not reply.
    pub fn freeze(&self, node: usize) {
        self.on(node, |node, _| node.server.pause());
    }

    /// Resumes a frozen node, which then runs the commands that it received.
    pub fn thaw(&self, node: usize) {
        self.on(node, |node, now| node.server.resume(now));
    }

    /// Closes a node's connections. Commands that it has received still take effect.
    pub fn cut(&self, node: usize) {
        self.on(node, |node, _| node.cut());
    }

    /// Delays a node's future replies by `delay`.
    pub fn set_delay(&self, node: usize, delay: Duration) {
        self.on(node, |node, _| node.delay = delay);
    }

    /// Sets whether connection attempts to a node hang, as if a firewall dropped them.
    pub fn set_silent(&self, node: usize, is_silent: bool) {
        self.on(node, |node, _| node.is_silent = is_silent);
    }
}

impl MemoryNodes {
    fn lock(&self) -> MutexGuard<'_, Vec<Node>> {
        self.shared.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` on a node and wakes the readers of any new output.
    fn on<R>(&self, node: usize, work: impl FnOnce(&mut Node, Instant) -> R) -> Option<R> {
        let now = self.shared.clock.now();
        let mut nodes = self.lock();
        let node = nodes.get_mut(node)?;
        let result = work(node, now);
        let wakers = node.flush(now);
        drop(nodes);
        for waker in wakers {
            waker.wake();
        }
        Some(result)
    }

    fn open(&self, address: SocketAddr) -> io::Result<Box<dyn Socket>> {
        let index = index_of(address).ok_or(ErrorKind::ConnectionRefused)?;
        let open = |node: &mut Node, now| {
            node.connects = node.connects.saturating_add(1);
            if !node.server.is_up() {
                return None;
            }
            let session = node.server.open(now);
            node.pipes.insert(session, Pipe::default());
            Some(session)
        };
        let session = self.on(index, open).flatten().ok_or(ErrorKind::ConnectionRefused)?;
        Ok(Box::new(MemorySocket { nodes: self.clone(), node: index, session, sleep: None }))
    }
}

const FIRST: u32 = u32::from_be_bytes([10, 0, 0, 1]);
const PORT: u16 = 6379;

fn address(node: usize) -> SocketAddr {
    let ip = FIRST.saturating_add(u32::try_from(node).unwrap_or(u32::MAX));
    SocketAddr::new(IpAddr::V4(Ipv4Addr::from(ip)), PORT)
}

fn index_of(address: SocketAddr) -> Option<usize> {
    let IpAddr::V4(ip) = address.ip() else { return None };
    usize::try_from(u32::from(ip).checked_sub(FIRST)?).ok().filter(|_| address.port() == PORT)
}

impl Node {
    /// Moves the server's output to its connections and returns the readers to wake.
    fn flush(&mut self, now: Instant) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for session in self.server.pending() {
            let bytes = self.server.output(session);
            let Some(pipe) = self.pipes.get_mut(&session) else { continue };
            if !bytes.is_empty() {
                pipe.output.push_back((now.saturating_add(self.delay), bytes));
                wakers.extend(pipe.reader.take());
            }
        }
        for (session, pipe) in &mut self.pipes {
            if !pipe.is_closed && self.server.wants_close(*session) {
                pipe.is_closed = true;
            }
            if pipe.is_closed {
                wakers.extend(pipe.reader.take());
            }
        }
        wakers
    }

    fn cut(&mut self) {
        for (session, pipe) in &mut self.pipes {
            pipe.output.clear();
            pipe.is_closed = true;
            self.server.hang_up(*session);
        }
    }
}

impl Transport for MemoryNodes {
    fn resolve(&self, host: String, _port: u16) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let names = self.shared.names.lock().unwrap_or_else(PoisonError::into_inner);
        let found = names.get(&host).cloned();
        Box::pin(ready(found.ok_or_else(|| io::Error::new(ErrorKind::NotFound, "no such name"))))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let node = index_of(address);
        if node.is_some_and(|node| self.lock().get(node).is_some_and(|node| node.is_silent)) {
            return Box::pin(pending());
        }
        let nodes = self.clone();
        Box::pin(async move { nodes.open(address) })
    }

    fn connect_unix(&self, _path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        Box::pin(ready(Err(ErrorKind::NotFound.into())))
    }
}

/// A client's end of a connection.
struct MemorySocket {
    nodes: MemoryNodes,
    node: usize,
    session: SessionId,
    /// The timer for the next delayed reply.
    sleep: Option<BoxFuture<()>>,
}

impl Socket for MemorySocket {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        loop {
            if let Some(sleep) = &mut self.sleep {
                ready!(sleep.as_mut().poll(cx));
                self.sleep = None;
            }
            let now = self.nodes.shared.clock.now();
            let mut nodes = self.nodes.lock();
            let node = nodes.get_mut(self.node);
            let Some(pipe) = node.and_then(|node| node.pipes.get_mut(&self.session)) else {
                return Poll::Ready(Ok(0));
            };
            let Some((due, output)) = pipe.output.front_mut() else {
                if pipe.is_closed {
                    return Poll::Ready(Ok(0));
                }
                pipe.reader = Some(cx.waker().clone());
                return Poll::Pending;
            };
            if *due > now {
                self.sleep = Some((self.nodes.shared.sleep)(due.saturating_duration_since(now)));
                continue;
            }
            let length = output.len().min(buffer.len());
            for (to, from) in buffer.iter_mut().zip(output.drain(..length)) {
                *to = from;
            }
            if output.is_empty() {
                pipe.output.pop_front();
            }
            return Poll::Ready(Ok(length));
        }
    }

    fn poll_write(&mut self, _cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let session = self.session;
        let written = self.nodes.on(self.node, |node, now| {
            let is_open = node.pipes.get(&session).is_some_and(|pipe| !pipe.is_closed);
            if is_open {
                node.server.receive(session, bytes, now);
            }
            is_open
        });
        Poll::Ready(match written {
            Some(true) => Ok(bytes.len()),
            Some(false) | None => Err(ErrorKind::BrokenPipe.into()),
        })
    }
}

impl Drop for MemorySocket {
    fn drop(&mut self) {
        let session = self.session;
        self.nodes.on(self.node, |node, _| {
            node.server.hang_up(session);
            node.pipes.remove(&session)
        });
    }
}

impl fmt::Debug for MemoryNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryNodes").field("nodes", &self.lock().len()).finish_non_exhaustive()
    }
}

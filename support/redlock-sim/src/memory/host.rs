//! The simulated machine of one client: its entropy, and its side of the network.

use super::MemoryNodes;
use redlock_adapter::Entropy;
use redlock_adapter::task::{BoxFuture, SimulatedClient, Socket, Transport};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The Unix time at which the clock starts, as on the simulated servers.
const EPOCH_SECONDS: u64 = 1_800_000_000;

#[derive(Clone)]
pub(super) struct Host {
    nodes: MemoryNodes,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_partitioned: bool,
    has_crashed: bool,
    sockets: BTreeMap<u64, Box<dyn Socket>>,
    next_socket: u64,
    /// Sockets that were closed during the partition, which their nodes have not noticed.
    half_open: Vec<Box<dyn Socket>>,
    /// The tasks that wait for the partition to end.
    stalled: Vec<Waker>,
}

impl Host {
    pub(super) fn new(nodes: MemoryNodes) -> Self {
        Self {
            nodes,
            state: Arc::default(),
        }
    }

    /// Returns the host of a client of `nodes`.
    #[expect(clippy::expect_used, reason = "a foreign client is a bug in the test")]
    pub(super) fn of(client: &impl SimulatedClient, nodes: &MemoryNodes) -> Self {
        let host = client
            .simulated_hub()
            .shared()
            .with_driver(|driver| driver.simulated_host())
            .flatten();
        let host = host.and_then(|host| host.downcast_ref::<Self>().cloned());

        host.filter(|host| Arc::ptr_eq(&host.nodes.shared, &nodes.shared))
            .expect("the client does not use these nodes as its transport")
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn partition(&self) {
        self.state().is_partitioned = true;
    }

    pub(super) fn heal(&self) {
        let mut state = self.state();
        state.is_partitioned = false;
        state.half_open.clear();
        state.wake_stalled();
    }

    pub(super) fn crash(&self) {
        let mut state = self.state();
        state.has_crashed = true;
        while let Some((_, socket)) = state.sockets.pop_first() {
            state.close(socket);
        }
        state.wake_stalled();
    }
}

impl State {
    /// Waits until traffic can pass.
    fn poll_reachable(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        if self.has_crashed {
            return Poll::Ready(Err(io::Error::other("the client has crashed")));
        }
        if !self.is_partitioned {
            return Poll::Ready(Ok(()));
        }

        let waker = cx.waker();
        if !self.stalled.iter().any(|known| known.will_wake(waker)) {
            self.stalled.push(waker.clone());
        }
        Poll::Pending
    }

    fn wake_stalled(&mut self) {
        for waker in self.stalled.drain(..) {
            waker.wake();
        }
    }

    fn close(&mut self, socket: Box<dyn Socket>) {
        // Dropping the socket notifies the node, which a partition must prevent.
        if self.is_partitioned {
            self.half_open.push(socket);
        }
    }
}

impl Entropy for Host {
    fn draw(&self) -> Result<[u8; 16], String> {
        Ok(self.nodes.clients().random.entropy())
    }

    fn unix_seconds(&self) -> u64 {
        EPOCH_SECONDS + self.nodes.shared.clock.now().as_millis() / 1_000
    }
}

impl Transport for Host {
    fn resolve(&self, host: String, port: u16) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.nodes.resolve(host, port)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let host = self.clone();
        Box::pin(async move {
            poll_fn(|cx| host.state().poll_reachable(cx)).await?;
            let socket = host.nodes.connect(address).await?;

            let mut state = host.state();
            let id = state.next_socket;
            state.next_socket += 1;
            state.sockets.insert(id, socket);
            drop(state);

            let socket: Box<dyn Socket> = Box::new(HostSocket { host, id });
            Ok(socket)
        })
    }

    fn connect_unix(&self, path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        self.nodes.connect_unix(path)
    }
}

/// A connection that its host can stall or close.
struct HostSocket {
    host: Host,
    id: u64,
}

impl HostSocket {
    fn poll(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut dyn Socket, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.host.state();
        std::task::ready!(state.poll_reachable(cx))?;

        match state.sockets.get_mut(&self.id) {
            Some(socket) => poll(socket.as_mut(), cx),
            None => Poll::Ready(Err(ErrorKind::NotConnected.into())),
        }
    }
}

impl Socket for HostSocket {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, |socket, cx| socket.poll_read(cx, buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, |socket, cx| socket.poll_write(cx, bytes))
    }
}

impl Drop for HostSocket {
    fn drop(&mut self) {
        let mut state = self.host.state();
        if let Some(socket) = state.sockets.remove(&self.id) {
            state.close(socket);
        }
    }
}

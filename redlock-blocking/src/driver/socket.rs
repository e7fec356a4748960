//! Non-blocking sockets that the reactor polls.

use mio::event::Source;
use mio::net::TcpStream;
use mio::{Events, Interest, Registry, Token};
use redlock_adapter::dial::on_a_thread;
use redlock_adapter::sockets::{SockRef, see_off, tune};
use redlock_adapter::task::{BoxFuture, Socket, Transport};
use slab::Slab;
use std::future::poll_fn;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// On Linux, a short read means that the socket is drained, and a new readiness event will follow.
/// Other systems guarantee that only after `WouldBlock`.
const SHORT_READ_DRAINS: bool = cfg!(target_os = "linux");

/// On Linux, a socket has a peer address only once it is connected. Windows reports one during the
/// TCP handshake, when a write still fails, so other systems wait for the first event.
const PEER_PROVES_CONNECTION: bool = cfg!(target_os = "linux");

/// A blocking hostname lookup.
pub(crate) type LookUp = fn(&str, u16) -> io::Result<Vec<SocketAddr>>;

/// The sockets of one client. Clones share them.
#[derive(Clone)]
pub(crate) struct Sockets(Arc<Inner>);

struct Inner {
    registry: Registry,
    look_up: LookUp,
    /// Indexed by token.
    states: Mutex<Slab<Readiness>>,
}

struct Readiness {
    /// A socket is always polled by one task, so one waker serves both directions.
    waker: Waker,
    /// Whether any event has arrived.
    has_event: bool,
    /// Whether a read may return something.
    is_readable: bool,
    /// The connection has closed, so no further event will follow a short read.
    has_closed: bool,
}

impl Sockets {
    pub(super) fn new(registry: Registry, look_up: LookUp) -> Self {
        Self(Arc::new(Inner {
            registry,
            look_up,
            states: Mutex::default(),
        }))
    }

    fn states(&self) -> MutexGuard<'_, Slab<Readiness>> {
        self.0.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the events and wakes their sockets.
    pub(super) fn dispatch(&self, events: &Events) {
        let mut states = self.states();
        for event in events {
            let Some(state) = states.get_mut(event.token().0) else {
                continue;
            };

            state.has_event = true;
            state.has_closed |=
                event.is_read_closed() || event.is_write_closed() || event.is_error();
            state.is_readable |= event.is_readable();
            state.waker.wake_by_ref();
        }
    }

    /// Registers a socket, and waits until it is connected.
    pub(super) async fn open<S>(self, socket: S) -> io::Result<Stream<S>>
    where
        S: Source,
        for<'a> SockRef<'a>: From<&'a S>,
    {
        let state = Readiness {
            waker: Waker::noop().clone(),
            has_event: false,
            is_readable: true,
            has_closed: false,
        };
        let token = self.states().insert(state);
        let mut stream = Stream {
            socket,
            sockets: self,
            token,
        };

        // Events are edge-triggered, so permanent write interest does not cause a busy loop.
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registry = &stream.sockets.0.registry;
        registry.register(&mut stream.socket, Token(token), interest)?;

        let connecting = &mut stream;
        poll_fn(move |cx| connecting.poll_connected(cx)).await?;
        Ok(stream)
    }
}

impl Transport for Sockets {
    fn resolve(&self, host: String, port: u16) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let look_up = self.0.look_up;
        Box::pin(on_a_thread(move || look_up(&host, port)))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let sockets = self.clone();
        Box::pin(async move {
            let socket = TcpStream::connect(address)?;
            Ok(open_tcp(sockets, socket).await?.boxed())
        })
    }

    #[cfg(unix)]
    fn connect_unix(&self, path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let sockets = self.clone();
        Box::pin(async move {
            let socket = mio::net::UnixStream::connect(path)?;
            Ok(sockets.open(socket).await?.boxed())
        })
    }

    #[cfg(not(unix))]
    fn connect_unix(&self, _path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let error = "Unix sockets are not supported on this platform; use a redis:// URL";
        Box::pin(async move { Err(io::Error::new(ErrorKind::Unsupported, error)) })
    }
}

pub(super) async fn open_tcp(sockets: Sockets, socket: TcpStream) -> io::Result<Stream<TcpStream>> {
    let stream = sockets.open(socket).await?;
    tune(&stream.socket);
    Ok(stream)
}

/// A registered socket.
pub(super) struct Stream<S> {
    socket: S,
    sockets: Sockets,
    token: usize,
}

impl<S> Stream<S>
where
    for<'a> SockRef<'a>: From<&'a S>,
{
    pub(super) fn boxed(self) -> Box<dyn Socket>
    where
        S: Read + Write + Send + 'static,
    {
        Box::new(self)
    }

    fn update(&self, update: impl FnOnce(&mut Readiness)) {
        if let Some(state) = self.sockets.states().get_mut(self.token) {
            update(state);
        }
    }

    fn poll_connected(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        let mut may_check = PEER_PROVES_CONNECTION;
        self.update(|state| {
            state.waker.clone_from(cx.waker());
            may_check |= state.has_event;
        });
        if !may_check {
            return Poll::Pending;
        }

        let socket = SockRef::from(&self.socket);
        let peer = match socket.take_error()? {
            Some(error) => Err(error),
            None => socket.peer_addr(),
        };
        match peer {
            Err(error) if error.kind() == ErrorKind::NotConnected => Poll::Pending,
            connected => Poll::Ready(connected.map(drop)),
        }
    }
}

impl<S: Read + Write + Send> Socket for Stream<S>
where
    for<'a> SockRef<'a>: From<&'a S>,
{
    // Only the reader reads and dispatches events, so no event can arrive between the read and the
    // update.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut may_read = true;
        self.update(|state| {
            state.waker.clone_from(cx.waker());
            may_read = state.is_readable || state.has_closed;
        });
        if !may_read {
            return Poll::Pending;
        }

        let read = unless_blocked(self.socket.read(buffer));
        let is_short = matches!(read, Poll::Ready(Ok(length)) if length < buffer.len());
        if read.is_pending() || (is_short && SHORT_READ_DRAINS) {
            self.update(|state| state.is_readable = false);
        }
        read
    }

    // The waker is already registered, because the driver reads from every new connection at once.
    fn poll_write(&mut self, _cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = unless_blocked(self.socket.write(bytes));
        if matches!(written, Poll::Ready(Err(_))) {
            // Unread input may explain the failure.
            self.update(|state| state.is_readable = true);
        }
        written
    }

    fn see_off(&mut self) -> bool {
        see_off(&self.socket)
    }

    fn system_socket(&self) -> Option<SockRef<'_>> {
        Some(SockRef::from(&self.socket))
    }
}

impl<S> Drop for Stream<S> {
    fn drop(&mut self) {
        self.sockets.states().try_remove(self.token);
    }
}

fn unless_blocked(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::pin::pin;

    #[test]
    fn connections_are_tuned() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut poll = mio::Poll::new().unwrap();
        let mut events = Events::with_capacity(1);
        let sockets = Sockets::new(
            poll.registry().try_clone().unwrap(),
            redlock_adapter::dial::resolve,
        );

        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut opening = pin!(open_tcp(sockets, socket));
        let mut cx = Context::from_waker(Waker::noop());
        let stream = loop {
            match opening.as_mut().poll(&mut cx) {
                Poll::Ready(stream) => break stream.unwrap(),
                Poll::Pending => poll.poll(&mut events, None).unwrap(),
            }
        };

        assert!(redlock_adapter::sockets::is_tuned(&stream.socket));
    }
}

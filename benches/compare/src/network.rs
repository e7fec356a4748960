//! A latency proxy with one loopback port per server. One thread delivers all bytes in order, after
//! a fixed delay.
//!
//! `redlock_test::Proxy` would change the results. It adds jitter and wakes two threads for each
//! read, and those threads compete with the measured clients and servers. It also does not count
//! commands.

use mio::net::{TcpListener, TcpStream};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::time::Instant;

/// Runs until the process exits.
pub(crate) struct Network {
    pub(crate) ports: Vec<u16>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The one-way latency in nanoseconds.
    latency: AtomicU64,
    /// The number of commands that clients have sent.
    commands: AtomicU64,
}

impl Network {
    pub(crate) fn start(servers: &[u16]) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let mut relay = Relay::open(servers, shared.clone())?;
        let ports = relay
            .routes
            .iter()
            .map(|route| Ok(route.listener.local_addr()?.port()));
        let ports = ports.collect::<io::Result<_>>()?;

        std::thread::spawn(move || {
            relay
                .serve()
                .inspect_err(|error| eprintln!("the latency proxy failed: {error}"))
        });
        Ok(Self { ports, shared })
    }

    /// Sets the one-way latency to every server. Call this while no bytes are in flight.
    pub(crate) fn set_latency(&self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.shared.latency.store(nanos, Ordering::Relaxed);
    }

    /// Returns the number of commands sent to all servers, without those that scripts call.
    pub(crate) fn commands(&self) -> f64 {
        self.shared.commands.load(Ordering::Relaxed) as f64
    }
}

/// The state of the proxy thread.
struct Relay {
    poll: Poll,
    timer: OwnedFd,
    routes: Vec<Route>,
    /// The sockets in pairs: to a client, then to its server.
    ends: Vec<Option<End>>,
    shared: Arc<Shared>,
}

struct Route {
    listener: TcpListener,
    server: u16,
    /// The due time, destination and bytes of each read. An empty read closes the connection.
    in_flight: VecDeque<(Instant, usize, Vec<u8>)>,
}

struct End {
    stream: TcpStream,
    route: usize,
}

const TIMER: Token = Token(usize::MAX - 1);

impl Relay {
    fn open(servers: &[u16], shared: Arc<Shared>) -> io::Result<Self> {
        let poll = Poll::new()?;
        let mut routes = Vec::new();
        for (index, server) in servers.iter().enumerate() {
            let mut listener = TcpListener::bind(([127, 0, 0, 1], 0).into())?;
            poll.registry()
                .register(&mut listener, Token(index), Interest::READABLE)?;
            routes.push(Route {
                listener,
                server: *server,
                in_flight: VecDeque::new(),
            });
        }

        // The poll timeout has a resolution of only one millisecond.
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK)?;
        poll.registry()
            .register(&mut SourceFd(&timer.as_raw_fd()), TIMER, Interest::READABLE)?;
        Ok(Self {
            poll,
            timer,
            routes,
            ends: Vec::new(),
            shared,
        })
    }

    fn serve(&mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(1024);
        loop {
            match self.poll.poll(&mut events, None) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            }

            for event in &events {
                match event.token() {
                    TIMER => {}
                    Token(route) if route < self.routes.len() => self.accept(route)?,
                    Token(end) => self.take(end - self.routes.len()),
                }
            }
            self.deliver()?;
        }
    }

    fn accept(&mut self, route: usize) -> io::Result<()> {
        while let Ok((client, _)) = self.routes[route].listener.accept() {
            let server = std::net::TcpStream::connect(("127.0.0.1", self.routes[route].server))?;
            server.set_nonblocking(true)?;
            for mut stream in [client, TcpStream::from_std(server)] {
                stream.set_nodelay(true)?;
                let token = Token(self.routes.len() + self.ends.len());
                self.poll
                    .registry()
                    .register(&mut stream, token, Interest::READABLE)?;
                self.ends.push(Some(End { stream, route }));
            }
        }
        Ok(())
    }

    /// Reads all available bytes from a socket.
    fn take(&mut self, end: usize) {
        let Some(End { stream, route }) = &mut self.ends[end] else {
            return;
        };
        let latency = Duration::from_nanos(self.shared.latency.load(Ordering::Relaxed));
        let mut buffer = [0; 16 * 1024];
        loop {
            let length = match stream.read(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => 0,
            };

            let bytes = buffer[..length].to_vec();
            if end.is_multiple_of(2) {
                // Only the array header of a command starts with `*`.
                let commands = bytes
                    .split(|byte| *byte == b'\n')
                    .filter(|line| line.starts_with(b"*"));
                self.shared
                    .commands
                    .fetch_add(commands.count() as u64, Ordering::Relaxed);
            }

            self.routes[*route]
                .in_flight
                .push_back((Instant::now() + latency, end ^ 1, bytes));
            if length == 0 {
                return;
            }
        }
    }

    /// Writes the bytes that are due, and sets the timer for the next ones.
    fn deliver(&mut self) -> io::Result<()> {
        let now = Instant::now();
        for route in &mut self.routes {
            while let Some((_, end, bytes)) = route.in_flight.pop_front_if(|(at, ..)| *at <= now) {
                let Some(End { stream, .. }) = &mut self.ends[end] else {
                    continue;
                };
                // The socket buffer is larger than anything that a lock client has in flight.
                if bytes.is_empty()
                    || !stream
                        .write(&bytes)
                        .is_ok_and(|written| written == bytes.len())
                {
                    self.ends[end] = None;
                    self.ends[end ^ 1] = None;
                }
            }
        }

        let next = self
            .routes
            .iter()
            .filter_map(|route| Some(route.in_flight.front()?.0))
            .min();
        if let Some(next) = next {
            // Zero would disarm the timer.
            let left = next
                .saturating_duration_since(Instant::now())
                .max(Duration::from_nanos(1));
            let it_value = Timespec::try_from(left).map_err(io::Error::other)?;
            let once = Itimerspec {
                it_interval: Timespec::default(),
                it_value,
            };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
        }
        Ok(())
    }
}

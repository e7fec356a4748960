//! A network between clients and servers that takes its time: a door on loopback for each server, and one thread that delivers
//! what came in after so long, in the order in which it came.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use mio::net::{TcpListener, TcpStream};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::Arc;
use std::time::Instant;

/// It lasts as long as the program.
pub(crate) struct Network {
    pub(crate) ports: Vec<u16>,
    told: Arc<Told>,
}

#[derive(Default)]
struct Told {
    /// For each server, how long bytes take one way, in nanoseconds.
    distances: Vec<AtomicU64>,
    /// What clients have sent.
    commands: AtomicU64,
}

impl Network {
    pub(crate) fn start(servers: &[u16]) -> io::Result<Self> {
        let distances = servers.iter().map(|_| AtomicU64::new(0)).collect();
        let told = Arc::new(Told { distances, ..Told::default() });
        let mut road = Road::open(servers, told.clone())?;
        let ports = road.doors.iter().map(|door| Ok(door.listener.local_addr()?.port()));
        let ports = ports.collect::<io::Result<_>>()?;
        std::thread::spawn(move || {
            road.serve().inspect_err(|error| eprintln!("the latency proxy failed: {error}"))
        });
        Ok(Self { ports, told })
    }

    /// For connections that are made from now on, and while nothing is under way.
    pub(crate) fn set_distances(&self, distances: impl IntoIterator<Item = Duration>) {
        for (told, distance) in self.told.distances.iter().zip(distances) {
            told.store(u64::try_from(distance.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    /// How many commands have come in so far, to all servers together. What scripts call is not counted.
    pub(crate) fn commands(&self) -> f64 {
        self.told.commands.load(Ordering::Relaxed) as f64
    }
}

/// What the thread has.
struct Road {
    poll: Poll,
    timer: OwnedFd,
    doors: Vec<Door>,
    /// Connections: a client's end, then the end that leads to the server.
    ends: Vec<Option<End>>,
    told: Arc<Told>,
}

struct Door {
    listener: TcpListener,
    server: u16,
    /// When it arrives, at which end, and what; nothing where the other end was closed.
    under_way: VecDeque<(Instant, usize, Vec<u8>)>,
}

struct End {
    stream: TcpStream,
    door: usize,
}

const TIMER: Token = Token(usize::MAX - 1);

impl Road {
    fn open(servers: &[u16], told: Arc<Told>) -> io::Result<Self> {
        let poll = Poll::new()?;
        let mut doors = Vec::new();
        for (index, server) in servers.iter().enumerate() {
            let mut listener = TcpListener::bind(([127, 0, 0, 1], 0).into())?;
            poll.registry().register(&mut listener, Token(index), Interest::READABLE)?;
            doors.push(Door { listener, server: *server, under_way: VecDeque::new() });
        }
        // Without it the thread would wake up at whole milliseconds only.
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK)?;
        poll.registry().register(&mut SourceFd(&timer.as_raw_fd()), TIMER, Interest::READABLE)?;
        Ok(Self { poll, timer, doors, ends: Vec::new(), told })
    }

    fn serve(&mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(1024);
        loop {
            self.poll.poll(&mut events, None)?;
            for event in &events {
                match event.token() {
                    TIMER => {}
                    Token(door) if door < self.doors.len() => self.accept(door)?,
                    Token(end) => self.take(end - self.doors.len()),
                }
            }
            self.deliver()?;
        }
    }

    fn accept(&mut self, door: usize) -> io::Result<()> {
        while let Ok((client, _)) = self.doors[door].listener.accept() {
            let server = std::net::TcpStream::connect(("127.0.0.1", self.doors[door].server))?;
            server.set_nonblocking(true)?;
            for mut stream in [client, TcpStream::from_std(server)] {
                stream.set_nodelay(true)?;
                let token = Token(self.doors.len() + self.ends.len());
                self.poll.registry().register(&mut stream, token, Interest::READABLE)?;
                self.ends.push(Some(End { stream, door }));
            }
        }
        Ok(())
    }

    /// Takes all that has come in at this end.
    fn take(&mut self, end: usize) {
        let Some(End { stream, door }) = &mut self.ends[end] else { return };
        let distance = Duration::from_nanos(self.told.distances[*door].load(Ordering::Relaxed));
        let mut buffer = [0; 16 * 1024];
        loop {
            let length = match stream.read(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => 0,
            };
            let bytes = buffer[..length].to_vec();
            if end.is_multiple_of(2) {
                // Each begins with a line of its own, `*` and a number: no other line of theirs does.
                let commands = bytes.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"*"));
                self.told.commands.fetch_add(commands.count() as u64, Ordering::Relaxed);
            }
            self.doors[*door].under_way.push_back((Instant::now() + distance, end ^ 1, bytes));
            if length == 0 {
                return;
            }
        }
    }

    /// Hands over what has arrived, and sets the timer for what comes next.
    fn deliver(&mut self) -> io::Result<()> {
        let now = Instant::now();
        for door in &mut self.doors {
            while door.under_way.front().is_some_and(|(at, ..)| *at <= now) {
                let Some((_, end, bytes)) = door.under_way.pop_front() else { break };
                let Some(End { stream, .. }) = &mut self.ends[end] else { continue };
                // The system has room for more than a client of locks ever has under way.
                if bytes.is_empty() || !stream.write(&bytes).is_ok_and(|written| written == bytes.len()) {
                    (self.ends[end], self.ends[end ^ 1]) = (None, None);
                }
            }
        }
        let next = self.doors.iter().filter_map(|door| Some(door.under_way.front()?.0)).min();
        if let Some(next) = next {
            // Zero would stop it.
            let left = next.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
            let it_value = Timespec::try_from(left).map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
        }
        Ok(())
    }
}

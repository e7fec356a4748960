//! Stands between clients and a server, and does what networks do: takes its time, cuts at any byte, falls silent, and delivers
//! what a connection held after its client has lost it.
//!
//! Each place at which a client may be has a door of its own, so that a server can be near for one and far for the next. What is
//! under way is held up as a whole: many messages travel at a time, and arrive in the order in which they were sent.

use crate::clock;
use alloc::sync::Arc;
use core::net::SocketAddr;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _, future};
use redlock_blocking::Instant;
use redlock_proof::simulate::Dice;
use smol::{Async, Task, Timer, channel};
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// How often a silent one looks whether it may speak again.
const LOOK: Duration = Duration::from_millis(2);
/// How long a connection to the server may take.
const CONNECT: Duration = Duration::from_secs(2);

/// A proxy of one server.
#[derive(Debug)]
pub(crate) struct Proxy {
    doors: Vec<Door>,
    road: Arc<Road>,
}

/// Where the client of one place comes in.
#[derive(Debug)]
struct Door {
    addr: SocketAddr,
    distance: Arc<AtomicU64>,
    _serving: Task<()>,
}

/// A way through it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// From the client to the server.
    Up,
    /// From the server to the client.
    Down,
}

/// The connection that carries this byte is cut there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    pub(crate) way: Way,
    /// After so many more bytes, those of all connections together.
    pub(crate) after: usize,
    /// What is behind the cut, on its way up, arrives so much later, when its client has long got another connection; or
    /// never.
    pub(crate) late: Option<Duration>,
}

/// What all doors lead to.
#[derive(Debug)]
struct Road {
    server: Mutex<SocketAddr>,
    is_closed: AtomicBool,
    /// The longest that bytes are held up beside the distance, in microseconds, each way; and until when.
    delay: AtomicU64,
    delays: Until,
    is_silent_up: Until,
    is_silent_down: Until,
    cut: Mutex<Option<Cut>>,
}

/// Something that is so until then.
#[derive(Debug, Default)]
struct Until(AtomicU64);

impl Until {
    fn set(&self, until: Instant) {
        self.0.store(until.as_nanos(), Ordering::SeqCst);
    }

    fn is_so(&self) -> bool {
        clock::now().as_nanos() < self.0.load(Ordering::SeqCst)
    }
}

/// How a way through a connection ended.
enum End {
    /// A side has closed; all that came before that was delivered.
    Closed,
    /// It was cut, and this is to be delivered so much later.
    Cut(Option<(Duration, Vec<u8>)>),
}

impl Proxy {
    /// Starts one, with so many doors.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn start(server: SocketAddr, places: usize, seed: u64) -> io::Result<Self> {
        let road = Arc::new(Road {
            server: Mutex::new(server),
            is_closed: AtomicBool::new(false),
            delay: AtomicU64::new(0),
            delays: Until::default(),
            is_silent_up: Until::default(),
            is_silent_down: Until::default(),
            cut: Mutex::new(None),
        });
        let mut dice = Dice::seeded(seed);
        let doors = (0..places).map(|_| Door::open(&road, dice.seed())).collect::<io::Result<_>>()?;
        Ok(Self { doors, road })
    }

    /// Where the client of this place finds the server.
    pub(crate) fn addr(&self, place: usize) -> Option<SocketAddr> {
        self.doors.get(place).map(|door| door.addr)
    }

    /// How long bytes take between the client of this place and the server, one way.
    pub(crate) fn set_distance(&self, place: usize, distance: Duration) {
        if let Some(door) = self.doors.get(place) {
            door.distance.store(micros(distance), Ordering::SeqCst);
        }
    }

    /// New connections lead to this server.
    pub(crate) fn lead_to(&self, server: SocketAddr) {
        *lock(&self.road.server) = server;
    }

    /// Whether nobody gets through to the server any more. It is for one that is dead: what is connected stays so.
    pub(crate) fn close(&self, is_closed: bool) {
        self.road.is_closed.store(is_closed, Ordering::SeqCst);
    }

    /// All bytes are held up by up to so much more, until then.
    pub(crate) fn delay(&self, most: Duration, until: Instant) {
        self.road.delay.store(micros(most), Ordering::SeqCst);
        self.road.delays.set(until);
    }

    /// Nothing passes this way until then: what comes is held.
    pub(crate) fn silence(&self, way: Way, until: Instant) {
        self.road.silent(way).set(until);
    }

    /// One connection is cut soon.
    pub(crate) fn cut(&self, cut: Cut) {
        *lock(&self.road.cut) = Some(cut);
    }

    /// Whether everything passes, and takes no longer than the distance is.
    pub(crate) fn is_well(&self) -> bool {
        let road = &self.road;
        ![&road.delays, &road.is_silent_up, &road.is_silent_down].into_iter().any(Until::is_so)
    }

    /// Makes it well.
    pub(crate) fn mend(&self) {
        self.delay(Duration::ZERO, Instant::ZERO);
        self.silence(Way::Up, Instant::ZERO);
        self.silence(Way::Down, Instant::ZERO);
        *lock(&self.road.cut) = None;
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Door {
    fn open(road: &Arc<Road>, seed: u64) -> io::Result<Self> {
        let listener = Async::<TcpListener>::bind(([127, 0, 0, 1], 0))?;
        let addr = listener.get_ref().local_addr()?;
        let distance = Arc::new(AtomicU64::new(0));
        let (road, far) = (Arc::clone(road), Arc::clone(&distance));
        let serving = smol::spawn(async move {
            let mut dice = Dice::seeded(seed);
            loop {
                match listener.accept().await {
                    Ok((client, _)) if !road.is_closed.load(Ordering::SeqCst) => {
                        let (road, far, seed) = (Arc::clone(&road), Arc::clone(&far), dice.seed());
                        smol::spawn(async move { road.connect(client, &far, seed).await }).detach();
                    }
                    Ok(_) => {}
                    // Too many files, for a moment.
                    Err(_) => drop(Timer::after(LOOK).await),
                }
            }
        });
        Ok(Self { addr, distance, _serving: serving })
    }
}

impl Road {
    const fn silent(&self, way: Way) -> &Until {
        match way {
            Way::Up => &self.is_silent_up,
            Way::Down => &self.is_silent_down,
        }
    }

    /// The whole life of a connection. One that cannot be had is a broken one, as in any network.
    async fn connect(&self, client: Async<TcpStream>, distance: &AtomicU64, seed: u64) {
        let server = *lock(&self.server);
        let gives_up = async {
            Timer::after(CONNECT).await;
            Err(io::ErrorKind::TimedOut.into())
        };
        let Ok(server) = future::or(Async::<TcpStream>::connect(server), gives_up).await else { return };
        let _slower = (client.get_ref().set_nodelay(true), server.get_ref().set_nodelay(true));
        let mut dice = Dice::seeded(seed);
        let up = self.carry(Way::Up, &client, &server, distance, dice.seed());
        let down = self.carry(Way::Down, &server, &client, distance, dice.seed());
        let (late, rest) = match future::or(up, down).await {
            End::Closed => (Duration::ZERO, Vec::new()),
            End::Cut(Some(late)) => late,
            End::Cut(None) => return,
        };
        let _gone = client.get_ref().shutdown(Shutdown::Both);
        drop(client);
        // Nobody hears what the server says; it goes on listening to what its client sent.
        let says = async {
            Timer::after(late).await;
            let _gone = (&server).write_all(&rest).await;
            let _gone = server.get_ref().shutdown(Shutdown::Write);
        };
        let hears = async {
            let mut buffer = [0; 1024];
            while let Ok(1..) = (&server).read(&mut buffer).await {}
        };
        future::zip(says, hears).await;
    }

    /// Carries one way's bytes until a side closes or the connection is cut.
    async fn carry(
        &self,
        way: Way,
        mut from: &Async<TcpStream>,
        mut to: &Async<TcpStream>,
        distance: &AtomicU64,
        seed: u64,
    ) -> End {
        let (sender, under_way) = channel::unbounded::<(Instant, Vec<u8>)>();
        let leave = async {
            let mut dice = Dice::seeded(seed);
            let mut buffer = vec![0; 16 * 1024];
            let mut last = Instant::ZERO;
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                let distance = distance.load(Ordering::SeqCst);
                let jitter = dice.below(distance / 4 + 1);
                let most = if self.delays.is_so() { self.delay.load(Ordering::SeqCst) } else { 0 };
                let delay = dice.below(most + 1);
                let arrives = clock::now().saturating_add(Duration::from_micros(distance + jitter + delay));
                // Nobody overtakes.
                last = last.max(arrives);
                let bytes = buffer.get(..length).unwrap_or_default().to_vec();
                if sender.send((last, bytes)).await.is_err() {
                    break;
                }
            }
            // What is under way arrives all the same.
            sender.close();
            future::pending().await
        };
        let arrive = async {
            while let Ok((at, bytes)) = under_way.recv().await {
                let left = at.saturating_duration_since(clock::now());
                if !left.is_zero() {
                    Timer::after(left).await;
                }
                while self.silent(way).is_so() {
                    Timer::after(LOOK).await;
                }
                let (passing, cut) = self.passing(way, bytes.len());
                let (now, behind) = bytes.split_at_checked(passing).unwrap_or((&bytes, &[]));
                let is_broken = to.write_all(now).await.is_err();
                if let Some(late) = cut {
                    return End::Cut(late.filter(|_| way == Way::Up).map(|late| {
                        let mut rest = behind.to_vec();
                        while let Ok((_, bytes)) = under_way.try_recv() {
                            rest.extend(bytes);
                        }
                        (late, rest)
                    }));
                }
                if is_broken {
                    break;
                }
            }
            End::Closed
        };
        future::or(arrive, leave).await
    }

    /// How many of so many bytes pass, and what the cut behind them is like, if there is one.
    fn passing(&self, way: Way, length: usize) -> (usize, Option<Option<Duration>>) {
        let mut slot = lock(&self.cut);
        match &mut *slot {
            Some(cut) if cut.way == way => {
                if cut.after >= length {
                    cut.after -= length;
                    return (length, None);
                }
                let (after, late) = (cut.after, cut.late);
                *slot = None;
                (after, Some(late))
            }
            Some(_) | None => (length, None),
        }
    }
}

#[cfg(test)]
mod tests;

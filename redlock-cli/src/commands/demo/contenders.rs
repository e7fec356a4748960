//! The competing clients, each with its own connections and thread.

use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redlock_blocking::{Guard, Redlock};
use redlock_sim::TcpNode;

use super::checker::Section;
use super::script::TTL;
use crate::clock;

pub(crate) const NAMES: [&str; 4] = ["A", "B", "C", "D"];

const RESOURCE: &str = "demo";
/// The timeout of each acquisition.
const WAIT: Duration = Duration::from_millis(400);
/// How often the critical section checks that the lock is still held.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a client stays in the critical section, in milliseconds.
const WORK_INSIDE_MS: RangeInclusive<u64> = 4..=12;
/// How long a client works between two acquisitions, in milliseconds.
const WORK_OUTSIDE_MS: RangeInclusive<u64> = 0..=5;

/// Acquisition results for one or more clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// Successful acquisitions.
    pub(crate) grants: u64,
    /// Timeouts while another client held the lock.
    pub(crate) busy: u64,
    /// Failures for lack of a quorum.
    pub(crate) refused: u64,
}

impl Tally {
    /// Returns the increase since `earlier`.
    pub(crate) const fn since(self, earlier: Self) -> Self {
        Self {
            grants: self.grants - earlier.grants,
            busy: self.busy - earlier.busy,
            refused: self.refused - earlier.refused,
        }
    }
}

/// A client's current state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum State {
    #[default]
    Waiting,
    Holding,
    NoQuorum,
}

/// What the display shows about one client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Score {
    pub(crate) tally: Tally,
    pub(crate) state: State,
}

/// State shared by the clients and the display.
#[derive(Debug, Default)]
pub(crate) struct Scoreboard {
    is_over: AtomicBool,
    scores: Mutex<[Score; NAMES.len()]>,
}

impl Scoreboard {
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    pub(crate) fn scores(&self) -> [Score; NAMES.len()] {
        *self.scores.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn total(&self) -> Tally {
        let mut total = Tally::default();
        for Score { tally, .. } in self.scores() {
            total.grants += tally.grants;
            total.busy += tally.busy;
            total.refused += tally.refused;
        }
        total
    }

    /// Updates a client's state and counters.
    fn update(&self, contender: usize, state: State, count: impl FnOnce(&mut Tally)) {
        let mut scores = self.scores.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(score) = scores.get_mut(contender) {
            score.state = state;
            count(&mut score.tally);
        }
    }
}

/// Starts the clients. Each thread returns its critical sections. With `unsafe_quorum`, each client
/// uses a different subset of the nodes with a majority of that size.
pub(crate) fn start(
    nodes: &[TcpNode],
    unsafe_quorum: Option<u8>,
    scoreboard: &Arc<Scoreboard>,
) -> io::Result<Vec<JoinHandle<Vec<Section>>>> {
    let known = unsafe_quorum.map_or(nodes.len(), |quorum| usize::from(quorum) * 2 - 1);

    let mut threads = Vec::new();
    for (number, name) in NAMES.into_iter().enumerate() {
        let nodes = nodes.iter().cycle().skip(number).take(known);
        // A node either keeps its data, or delays its restart until its locks have expired.
        let redlock = Redlock::builder()
            .nodes(nodes.map(|node| format!("redis://{}?guard=off", node.addr())))
            .default_ttl(TTL)
            .node_timeout(Duration::from_millis(150))
            .retry_delay(Duration::from_millis(2), Duration::from_millis(20))
            .connect_lazy()
            .map_err(io::Error::other)?;

        let scoreboard = Arc::clone(scoreboard);
        let thread = thread::Builder::new()
            .name("redlock-contender".into())
            .spawn(move || contend(number, name, &redlock, &scoreboard))?;
        threads.push(thread);
    }
    Ok(threads)
}

fn contend(
    number: usize,
    name: &'static str,
    redlock: &Redlock,
    scoreboard: &Scoreboard,
) -> Vec<Section> {
    let mut sections = Vec::new();
    while !scoreboard.is_over.load(Ordering::SeqCst) {
        match redlock.acquire(RESOURCE).ttl(TTL).wait(WAIT).lock() {
            Ok(guard) => {
                scoreboard.update(number, State::Holding, |tally| tally.grants += 1);
                if let Some(section) = run_section(name, &guard) {
                    sections.push(section);
                }
                scoreboard.update(number, State::Waiting, |_| {});
                drop(guard.release());
            }
            Err(error) if error.kind.is_contended() => {
                scoreboard.update(number, State::Waiting, |tally| tally.busy += 1);
            }
            Err(_) => scoreboard.update(number, State::NoQuorum, |tally| tally.refused += 1),
        }

        thread::sleep(jitter(WORK_OUTSIDE_MS));
    }
    sections
}

/// Runs the critical section and returns the interval during which the lock was certainly held.
fn run_section(name: &'static str, guard: &Guard) -> Option<Section> {
    let enter = clock::now();
    let end = enter.saturating_add(jitter(WORK_INSIDE_MS));

    // Read the clock before each check. At a later time, the lock might already have expired.
    let mut leave = None;
    let mut now = enter;
    while guard.is_held() {
        leave = Some(now);
        if now >= end {
            break;
        }
        thread::sleep(POLL_INTERVAL);
        now = clock::now();
    }

    Some(Section {
        name,
        enter,
        leave: leave?,
    })
}

/// Returns a roughly random delay in the given range of milliseconds.
fn jitter(range: RangeInclusive<u64>) -> Duration {
    let choices = range.end() - range.start() + 1;
    Duration::from_millis(range.start() + clock::now().as_nanos() % choices)
}

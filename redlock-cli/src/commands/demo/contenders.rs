//! Those who want the lock: each a client of its own, on a thread of its own.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use redlock_blocking::{Guard, Redlock};
use redlock_sim::TcpNode;

use super::checker::Visit;
use super::script::TTL;
use crate::clock;

pub(crate) const NAMES: [&str; 4] = ["ann", "ben", "cat", "dan"];

const RESOURCE: &str = "demo";
/// How long to wait for the lock, before it counts as busy or refused.
const WAIT: Duration = Duration::from_millis(400);
/// How often to look, in the critical section, whether the lock is still held.
const LOOK: Duration = Duration::from_millis(1);

/// What one contender has had so far, or several.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// Times in the critical section.
    pub(crate) grants: u64,
    /// Times that others held the lock until the wait was over.
    pub(crate) busy: u64,
    /// Times that no quorum of nodes was to be had.
    pub(crate) refused: u64,
}

impl Tally {
    /// What came since `earlier`.
    pub(crate) const fn since(self, earlier: Self) -> Self {
        Self {
            grants: self.grants - earlier.grants,
            busy: self.busy - earlier.busy,
            refused: self.refused - earlier.refused,
        }
    }
}

/// What a contender is at.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Doing {
    #[default]
    Waiting,
    Inside,
    Refused,
}

/// What contenders and display share.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    is_over: AtomicBool,
    scores: Mutex<[(Tally, Doing); NAMES.len()]>,
}

impl Arena {
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    pub(crate) fn scores(&self) -> [(Tally, Doing); NAMES.len()] {
        *self.scores.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn total(&self) -> Tally {
        self.scores().iter().fold(Tally::default(), |sum, (tally, _)| Tally {
            grants: sum.grants + tally.grants,
            busy: sum.busy + tally.busy,
            refused: sum.refused + tally.refused,
        })
    }

    /// Notes what a contender does now, and what it has had by that.
    fn note(&self, contender: usize, doing: Doing, count: impl FnOnce(&mut Tally)) {
        let mut scores = self.scores.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((tally, now)) = scores.get_mut(contender) {
            *now = doing;
            count(tally);
        }
    }
}

/// Starts them all. With an `unsafe_quorum` each is told of other nodes, and of so few that their majority is that. In the end
/// each tells of its visits.
///
/// # Errors
///
/// Those of the system, which has no more threads or sockets.
pub(crate) fn start(
    nodes: &[TcpNode],
    unsafe_quorum: Option<u8>,
    arena: &Arc<Arena>,
) -> io::Result<Vec<JoinHandle<Vec<Visit>>>> {
    let known = unsafe_quorum.map_or(nodes.len(), |quorum| usize::from(quorum) * 2 - 1);
    let contender = |(number, name)| {
        let nodes = nodes.iter().cycle().skip(number).take(known);
        let redlock = Redlock::builder()
            .nodes(nodes.map(|node| format!("redis://{}", node.addr())))
            .default_ttl(TTL)
            .node_timeout(Duration::from_millis(150))
            .retry_delay(Duration::from_millis(2), Duration::from_millis(20))
            .connect_lazy()
            .map_err(io::Error::other)?;
        let arena = Arc::clone(arena);
        thread::Builder::new()
            .name("redlock-contender".into())
            .spawn(move || contend(number, name, &redlock, &arena))
    };
    NAMES.into_iter().enumerate().map(contender).collect()
}

fn contend(number: usize, name: &'static str, redlock: &Redlock, arena: &Arena) -> Vec<Visit> {
    let mut visits = Vec::new();
    while !arena.is_over.load(Ordering::SeqCst) {
        match redlock.acquire(RESOURCE).ttl(TTL).wait(WAIT).lock() {
            Ok(guard) => {
                arena.note(number, Doing::Inside, |tally| tally.grants += 1);
                visits.extend(visit(name, &guard));
                arena.note(number, Doing::Waiting, |_| {});
                drop(guard.release());
            }
            Err(error) if error.kind.is_contended() => {
                arena.note(number, Doing::Waiting, |tally| tally.busy += 1);
            }
            Err(_) => arena.note(number, Doing::Refused, |tally| tally.refused += 1),
        }
        // Whoever had it lets others have a turn.
        thread::sleep(some_millis(0, 5));
    }
    visits
}

/// The critical section. What is written down is only what is certain: from an instant after the grant to the last one
/// after which the lock was still seen to be held.
fn visit(name: &'static str, guard: &Guard) -> Option<Visit> {
    let enter = clock::now();
    let end = enter.saturating_add(some_millis(4, 12));
    let mut leave = None;
    let mut now = enter;
    while guard.is_held() {
        leave = Some(now);
        if now >= end {
            break;
        }
        thread::sleep(LOOK);
        now = clock::now();
    }
    Some(Visit { name, enter, leave: leave? })
}

/// As random as waiting times have to be.
fn some_millis(least: u64, most: u64) -> Duration {
    Duration::from_millis(least + clock::now().as_nanos() % (most - least + 1))
}

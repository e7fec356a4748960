//! A script lists the jobs and faults of a run before it starts.
//!
//! A scenario only [draws](draw) a script. The [runner] executes it, and checks all [rules]. Their
//! preconditions come from the [recorded faults](health) and the [servers' data](stored), so no
//! rule knows which scenario drew the script.

pub(super) mod draw;
mod health;
mod job;
mod print;
mod rules;
mod runner;
#[cfg(test)]
mod saved;
mod stored;
mod timing;

pub(super) use self::runner::run;
use super::Topology;
use redlock_sim::{Condition, ConnectionFault, Link, Notifications};
use std::ops::Range;
use std::time::Duration;

/// Longer than all jobs of a run together.
const FOR_EVER: Duration = Duration::from_secs(600);

/// The node timeout of a script with short timeouts.
const SHORT_NODE_TIMEOUT: Duration = Duration::from_millis(60);

/// How many callers of a small semaphore a client lets search. It parks the others (R30).
const SEARCHERS: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct Script {
    site: SitePlan,
    /// All jobs compete for one lock of this type.
    kind: Kind,
    ttl: Duration,
    jobs: Vec<JobSpec>,
    faults: Vec<FaultSpec>,
    /// What the run adds to the coverage table.
    features: Vec<&'static str>,
}

#[derive(Clone, Debug)]
struct SitePlan {
    topology: Topology,
    nodes: usize,
    /// Selects the server versions, the tokens, the jitter and the steps of a failover.
    seed: u64,
    /// Whether the seed may add `replicas=N` to the URLs.
    may_acknowledge: bool,
    /// Whether clients use a short node timeout and short retry delays instead of the defaults.
    has_short_timeouts: bool,
    clients: Vec<ClientSpec>,
}

#[derive(Clone, Debug)]
struct ClientSpec {
    /// One for each node.
    links: Vec<Link>,
    polls: bool,
    /// Whether it starts with its first job, so that the job meets its handshakes.
    starts_late: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Exclusive,
    /// Readers compete with writers.
    Shared,
    /// Locks on all keys compete with locks on one of them.
    MultiKey {
        keys: usize,
    },
    /// The first `taken` slots belong to other programs throughout. `free` slots follow them.
    Semaphore {
        taken: usize,
        free: usize,
    },
    Election,
}

impl Kind {
    /// Returns the names that a job can get.
    fn names(self) -> Vec<String> {
        match self {
            Self::Exclusive | Self::Shared | Self::Election => vec!["job".into()],
            Self::MultiKey { keys } => {
                let mut names = vec!["job".into()];
                names.extend((2..=keys).map(|key| format!("{{job}}{key}")));
                names
            }
            Self::Semaphore { taken, free } => (taken..taken + free).map(slot_name).collect(),
        }
    }

    /// Returns the names that belong to other programs.
    fn taken_names(self) -> Vec<String> {
        (0..self.taken_count()).map(slot_name).collect()
    }

    const fn taken_count(self) -> usize {
        if let Self::Semaphore { taken, .. } = self {
            taken
        } else {
            0
        }
    }

    /// Returns how many holders it takes to make a writer wait.
    const fn capacity(self) -> usize {
        if let Self::Semaphore { free, .. } = self {
            free
        } else {
            1
        }
    }

    const fn is_semaphore(self) -> bool {
        matches!(self, Self::Semaphore { .. })
    }

    const fn is_multi_key(self) -> bool {
        matches!(self, Self::MultiKey { .. })
    }

    const fn has_one_key(self) -> bool {
        matches!(self, Self::Exclusive | Self::Shared | Self::Election)
    }
}

fn slot_name(slot: usize) -> String {
    format!("slot:{slot}")
}

/// A point in a job's life. A job that skips a phase passes it when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Just before it calls `acquire`.
    Arrival,
    Grant,
    /// Just before it releases, transfers or cancels.
    Finish,
    /// It no longer wants the lock.
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    /// This long after the start of the run.
    At(Duration),
    After {
        job: usize,
        phase: Phase,
        delay: Duration,
    },
}

impl Moment {
    const fn after(job: usize, phase: Phase, delay: Duration) -> Self {
        Self::After { job, phase, delay }
    }

    fn plus(self, more: Duration) -> Self {
        match self {
            Self::At(at) => Self::At(at + more),
            Self::After { job, phase, delay } => Self::after(job, phase, delay + more),
        }
    }
}

#[derive(Clone, Debug)]
struct JobSpec {
    client: usize,
    start: Moment,
    is_reader: bool,
    /// The index of the only name that it wants of a multi-key lock, or of the first slot that it
    /// tries.
    name: Option<usize>,
    is_fenced: bool,
    watches_loss: bool,
    at_least: Duration,
    max_hold: Duration,
    wait: Duration,
    hold: Duration,
    /// Whether it extends its lock after `hold`.
    extends: bool,
    /// When it finishes at the latest. If it is still waiting then, it cancels its acquire, closes
    /// or crashes.
    stop: Option<Moment>,
    end: End,
}

impl JobSpec {
    /// Returns a job that waits as long as it takes, and releases its lock at once.
    const fn new(client: usize, start: Moment) -> Self {
        Self {
            client,
            start,
            is_reader: false,
            name: None,
            is_fenced: false,
            watches_loss: false,
            at_least: Duration::ZERO,
            max_hold: FOR_EVER,
            wait: FOR_EVER,
            hold: Duration::ZERO,
            extends: false,
            stop: None,
            end: End::Release,
        }
    }
}

/// How a job gives up its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Release,
    /// Its process exits as soon as the release is sent.
    Exit,
    Close,
    Crash,
    /// It detaches the lock. After `gap`, the client `to` adopts, holds and releases it.
    Adoption {
        to: usize,
        gap: Duration,
    },
    /// It detaches the lock. After `gap`, the client `to` extends and releases it by token.
    Token {
        to: usize,
        gap: Duration,
    },
}

#[derive(Clone, Debug)]
struct FaultSpec {
    fault: Fault,
    /// A node has one fault at a time, so the runner skips those that already have one.
    nodes: Vec<usize>,
    start: Moment,
    /// [`FOR_EVER`] for a lasting fault.
    span: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Fault {
    /// The servers stop, and start again with their data.
    Stopped(Servers),
    Hung(Servers),
    Erring(Servers, Condition),
    /// An ACL rule takes these commands away.
    Denied(&'static [&'static str]),
    /// The servers close all connections at this interval.
    Flapping(Duration),
    /// The server stops, and starts again without its data. To keep the algorithm's assumptions,
    /// the runner skips this unless no lock can depend on the node.
    Emptied,
    /// The node has the first key for a client that has gone, as soon as that key is free.
    StrayKey,
    /// The node has this one-way latency.
    Slow(Duration),
    /// The packets of these clients are delayed until the fault ends.
    Partitioned(Range<usize>),
    /// The connections of these clients are reset, and new ones are refused.
    Refused(Range<usize>),
    /// The connections of these clients break once.
    Broken(Range<usize>, ConnectionFault),
    /// On one replicated node, a slot migrates or a failover loses no write.
    Change,
    Notifications(Notifications),
    /// Scripts fail at a command, possibly after they have written.
    FailingScripts {
        command: &'static str,
        error: &'static str,
    },
    /// A key of the first job's lock is evicted.
    Vanish {
        key: usize,
    },
}

/// The servers of a node that a fault affects. Sentinels start no failover because of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Servers {
    /// All except the Sentinels.
    All,
    /// The primary that has the first key.
    Primary,
    /// A Sentinel or a replica that the node can do without.
    Spare,
    /// Every replica. With `replicas=N`, the node then grants nothing.
    Replicas,
}

//! The bounds of a model: which actions and faults are possible, and how often.

use super::faults::Fault;
use super::properties::Met;
use super::state::{NODES, Up, instant, span, ttl};
use core::time::Duration;
use redlock_core::Drift;
use redlock_core::internals::machine::{Answer, OnFree, Quorum, Terms, WaitTerms};

/// What one client may do. All times are ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    pub(super) attempts: u8,
    pub(super) start_from: u8,
    pub(super) start_until: u8,
    /// Not before the other has asked for an extension.
    pub(super) start_after_extend: bool,
    /// Its attempts adopt the lock that was detached: they set a key only where that one's token is.
    pub(super) adopts: bool,
    /// Whether it uses a plain `SET` even if the model has a queue.
    pub(super) polls: bool,
    pub(super) abandons: bool,
    pub(super) releases: bool,
    /// The ttls that it may extend to.
    pub(super) extends: &'static [u8],
    pub(super) extends_at_most: u8,
    /// One after the other, else any of them each time.
    pub(super) extends_in_order: bool,
    pub(super) extend_until: u8,
    /// How often it looks at a key of its own, to see whether it is there.
    pub(super) looks_at_most: u8,
    pub(super) max_hold: Option<u8>,
}

impl Plan {
    pub(super) const NOTHING: Self = Self {
        attempts: 0,
        start_from: 0,
        start_until: 0,
        start_after_extend: false,
        adopts: false,
        polls: false,
        abandons: false,
        releases: false,
        extends: &[],
        extends_at_most: 0,
        extends_in_order: false,
        extend_until: u8::MAX,
        looks_at_most: 0,
        max_hold: None,
    };
}

/// What a counter that was forgotten starts again from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// A clock that has reached what the counter was: the least that has to be assumed.
    Own,
    /// A clock that is ahead of every number of every node and of every fence.
    Ahead,
    /// A clock that has reached the largest fence that was granted, and may be behind one that is about to be.
    Granted,
    /// A clock that is far behind: what has to be assumed not to happen.
    Behind,
}

/// A model: a name and its bounds. All times are ticks.
#[derive(Clone, Debug)]
pub struct Model {
    pub(super) name: &'static str,
    pub(super) clients: [Plan; 2],
    /// If set, the lock is a read-write lock, and `clients` are the first reader and the writer.
    pub(super) second_reader: Option<Plan>,
    /// How many of the nodes are configured.
    pub(super) nodes: u8,
    pub(super) ttl: u8,
    /// For how long a lock is on all nodes that somebody has detached before; 0 for none.
    pub(super) detached: u8,
    pub(super) node_timeout: u8,
    /// Time stands still then; everything else goes on.
    pub(super) horizon: u8,
    /// How often a connection of each client breaks, at which nodes, and what it is told then.
    pub(super) breaks: [u8; 2],
    pub(super) break_at: [bool; NODES],
    pub(super) break_to: &'static [Up],
    /// Whether connections on which nothing is under way break too.
    pub(super) idle_breaks: bool,
    /// Whether an attempt to connect may fail.
    pub(super) gives_up: bool,
    pub(super) errors: &'static [Answer],
    pub(super) errors_at_most: u8,
    /// Whether the lock is a fenced one.
    pub(super) fenced: bool,
    /// What counters that were never there start from: the clocks of the nodes.
    pub(super) starts: &'static [u8],
    /// And what those start from that were forgotten.
    pub(super) starts_again: &'static [Start],
    /// Whether a counter that a node loses is there again as it was long before, not gone.
    pub(super) snapshots: bool,
    /// How many units of the clocks begin, to which counters are raised. A node's clock may be one behind.
    pub(super) units: u8,
    /// The lifetime of a queue entry, or 0 if attempts do not queue. Waiters refresh after a quarter of it.
    pub(super) entry_lifetime: u8,
    /// What a join does if the key is free.
    pub(super) on_free: OnFree,
    /// How many notifications may arrive that do not match the server's state.
    pub(super) stale_hints: u8,
    /// Whether keys may be gone at any time, as if every clock were wrong. Then a release is taken for done as soon as it
    /// is asked for: whatever one does to a key happens without it, and a claim that has ended grants nothing.
    pub(super) expires: bool,
    /// How often a server forgets its keys.
    pub(super) forgets: u8,
    pub(super) forget_at: [bool; NODES],
    pub(super) restarts: u8,
    pub(super) restart_at: [bool; NODES],
    /// Whether a server that restarted without its keys stays away for the longest ttl before it answers anybody.
    pub(super) stays_away: bool,
    /// Whether what follows a vote that a server gives against its word is left out, and counted.
    pub(super) excuses: bool,
    /// Two nodes that are one server; the second is the later one.
    pub(super) alias: Option<(usize, usize)>,
    /// Whether a client may find that out.
    pub(super) voids: bool,
    /// Whether answers to a claim that has ended are read at once, and a release that can never do anything is executed at
    /// once. A bound, not a reduction: a connection that breaks in between has the release sent again, and these models do
    /// not look at that.
    pub(super) ended_at_once: bool,
    /// Whether the support of every node is compared with its server.
    pub(super) checks_support: bool,
    /// Whether states that differ by names alone are taken for one.
    pub(super) renames: bool,
    pub(super) fault: Option<Fault>,
    pub(super) sometimes: &'static [Met],
}

pub(super) const FIRST: [bool; NODES] = [true, false, false];
pub(super) const ALL: [bool; NODES] = [true; NODES];

impl Model {
    pub(super) const NOTHING: Self = Self {
        name: "",
        clients: [Plan::NOTHING; 2],
        second_reader: None,
        nodes: 3,
        ttl: 3,
        detached: 0,
        node_timeout: 1,
        horizon: 3,
        breaks: [0, 0],
        break_at: ALL,
        break_to: &[Up::Connecting],
        idle_breaks: false,
        gives_up: false,
        errors: &[],
        errors_at_most: 0,
        fenced: false,
        starts: &[0],
        starts_again: &[Start::Own],
        snapshots: false,
        units: 0,
        entry_lifetime: 0,
        on_free: OnFree::Grant,
        stale_hints: 0,
        expires: false,
        forgets: 0,
        forget_at: FIRST,
        restarts: 0,
        restart_at: FIRST,
        stays_away: false,
        excuses: true,
        alias: None,
        voids: false,
        ended_at_once: true,
        checks_support: true,
        renames: true,
        fault: None,
        sometimes: &[],
    };

    /// Returns the model's name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the events that must be reachable.
    #[must_use]
    pub const fn sometimes(&self) -> &'static [Met] {
        self.sometimes
    }

    /// Injects a fault.
    #[must_use]
    pub fn with(self, fault: Fault) -> Self {
        Self { fault: Some(fault), ..self }
    }

    /// Disables all client actions.
    #[must_use]
    pub fn idle(self) -> Self {
        Self { clients: [Plan::NOTHING; 2], ..self }
    }

    /// Removes the injected fault.
    #[must_use]
    pub fn sound(self) -> Self {
        Self { fault: None, ..self }
    }

    /// Disables the symmetry reduction, which merges states that differ only in client or node names.
    #[must_use]
    pub fn without_renaming(self) -> Self {
        Self { renames: false, ..self }
    }

    pub(super) fn terms(&self, client: usize) -> Terms {
        let nodes = self.nodes;
        Terms {
            quorum: match self.fault {
                Some(Fault::HalfQuorum) => Quorum::of(nodes, nodes / 2),
                Some(_) | None => Quorum::majority(nodes),
            },
            drift: Drift::DEFAULT,
            ttl: self.set_ttl(),
            at_least: Duration::ZERO,
            node_timeout: self.node_timeout(),
            attempt_timeout: self.node_timeout(),
            awaits_all: self.clients[client].adopts,
            max_hold: self.clients[client].max_hold.map(span),
            expiring_lead: None,
            jitter: 0,
            fenced: self.fenced,
            wait: (self.has_queue() && !self.clients[client].polls).then(|| {
                let lifetime = ttl(self.entry_lifetime);
                Box::new(WaitTerms { give_up_at: instant(u8::MAX), lifetime, poll_delay: span(1), splits: 0 })
            }),
        }
    }

    pub(super) const fn has_queue(&self) -> bool {
        self.entry_lifetime > 0
    }

    pub(super) const fn set_ttl(&self) -> Duration {
        ttl(self.ttl)
    }

    pub(super) const fn node_timeout(&self) -> Duration {
        span(self.node_timeout)
    }

    /// The longest ttl that is sent.
    pub(super) fn longest(&self) -> u8 {
        let extends = self.clients.iter().flat_map(|plan| plan.extends).copied();
        extends.max().unwrap_or(0).max(self.ttl)
    }

    pub(super) fn server_of(&self, node: usize) -> usize {
        match self.alias {
            Some((first, second)) if node == second => first,
            Some(_) | None => node,
        }
    }

    /// Whether anybody looks at keys.
    pub(super) fn looks(&self) -> bool {
        self.clients.iter().any(|plan| plan.looks_at_most > 0)
    }

    pub(super) fn is_one_token(&self) -> bool {
        self.fault == Some(Fault::OneToken)
    }

    /// Whether all nodes may do the same.
    pub(super) fn nodes_are_alike(&self) -> bool {
        let alike = |at: [bool; NODES]| at == [at[0]; NODES];
        let faults = (self.breaks == [0, 0] || alike(self.break_at))
            && (self.forgets == 0 || alike(self.forget_at))
            && (self.restarts == 0 || alike(self.restart_at));
        self.renames && faults && self.alias.is_none() && usize::from(self.nodes) == NODES
    }

    /// Whether both clients may do the same.
    pub(super) fn clients_are_alike(&self) -> bool {
        self.renames && self.clients[0] == self.clients[1] && self.breaks[0] == self.breaks[1]
    }
}

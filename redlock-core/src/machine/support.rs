//! Belief, node by node (R14): until when one node's key is sure to protect the lock.
//!
//! A node's *support* is start + ttl − drift of the newest SET or extension that it confirmed, lowered
//!
//! - (a) to the deadline of every extension sent to it since, answered or not: it may have shortened the key;
//! - (b) to start of the confirmed one + ttl − drift of every earlier extension that was sent on another connection and
//!   never answered: servers execute what a gone client sent, so it may still run, after the confirmed one. Nor does an answer
//!   that leaves open whether it ran say that it will not: a proxy answers for servers that are slow.
//!
//! (a) is lifted by an error that means "not applied", and by a newer confirmation. (b) is never lifted while the lock
//! lives. "The token is not there" makes the support nothing.

use crate::time::{Instant, nanos};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::num::NonZeroU64;
use core::time::Duration;

/// Until when one node supports a lock. Small, since there is one for every node of every lock that is held.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Support {
    /// The SET or the extension that the node confirmed last.
    confirmed: Option<Term>,
    /// Extensions sent on the connection that stands and not answered, in order: so they are answered.
    live: Vec<Term>,
    /// What was left of broken connections, and of answers that say nothing; none while nothing was.
    stuck: Option<Box<Stuck>>,
}

/// For how long a SET or an extension is good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Term {
    start: Instant,
    validity: Validity,
}

/// How long a key counts from its start, in nanoseconds.
type Validity = NonZeroU64;

impl Term {
    fn new(start: Instant, validity: Duration) -> Self {
        Self { start, validity: Validity::new(nanos(validity)).unwrap_or(Validity::MIN) }
    }

    const fn until(&self) -> Instant {
        self.start.saturating_add_nanos(self.validity.get())
    }
}

/// Extensions of which it is not known whether they ran, or will.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stuck {
    /// The earliest deadline of those sent since the confirmed one: (a).
    until: Option<Instant>,
    /// The shortest validity of them.
    validity: Validity,
    /// The shortest validity of those among them that were sent before the confirmed one: (b).
    before: Option<Validity>,
}

impl Support {
    /// The SET was confirmed.
    pub fn confirm_set(&mut self, start: Instant, validity: Duration) {
        self.confirmed.get_or_insert_with(|| Term::new(start, validity));
    }

    /// An extension is sent to the node.
    pub fn sent(&mut self, start: Instant, validity: Duration) {
        self.live.push(Term::new(start, validity));
    }

    /// The next extension is confirmed.
    pub fn confirm(&mut self) {
        let Some(next) = self.answered() else { return };
        self.confirmed = Some(next);
        if let Some(stuck) = &mut self.stuck {
            // What broke was sent before this one, on an older connection: from now on (b) holds for it.
            stuck.until = None;
            stuck.before = Some(stuck.validity);
        }
    }

    /// The next extension was not applied: it lowers nothing (a).
    pub fn not_applied(&mut self) {
        self.answered();
    }

    /// The next extension was answered, but may or may not have been applied.
    pub fn ambiguous(&mut self) {
        if let Some(next) = self.answered() {
            self.stick(next);
        }
    }

    /// The node said that the token is not there, in answer to the next extension.
    pub fn gone(&mut self) {
        self.confirmed = None;
        self.answered();
    }

    fn answered(&mut self) -> Option<Term> {
        if self.live.is_empty() { None } else { Some(self.live.remove(0)) }
    }

    /// Nothing that the node has said counts any more: it is an alias of another one, or a read found no token. What is
    /// unanswered on its connection was sent behind the read, and says for itself how it went.
    pub fn void(&mut self) {
        self.confirmed = None;
    }

    /// The connection broke: what was unanswered on it may still run.
    pub fn broken(&mut self) {
        for term in core::mem::take(&mut self.live) {
            self.stick(term);
        }
    }

    /// It may have run, or run later.
    fn stick(&mut self, term: Term) {
        let nothing = || Box::new(Stuck { until: None, validity: Validity::MAX, before: None });
        let stuck = self.stuck.get_or_insert_with(nothing);
        let until = term.until();
        stuck.until = Some(stuck.until.map_or(until, |other| other.min(until)));
        stuck.validity = stuck.validity.min(term.validity);
    }

    /// Whether this node supports the lock at all.
    pub const fn is_there(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Until when this node supports the lock; `None` if it does not.
    pub fn until(&self) -> Option<Instant> {
        let confirmed = self.confirmed?;
        let mut until = confirmed.until();
        if let Some(stuck) = &self.stuck {
            if let Some(validity) = stuck.before {
                until = until.min(confirmed.start.saturating_add_nanos(validity.get()));
            }
            if let Some(stuck) = stuck.until {
                until = until.min(stuck);
            }
        }
        for term in &self.live {
            until = until.min(term.until());
        }
        Some(until)
    }

    /// How many extensions that were sent to the node are unanswered on the connection that stands.
    pub fn unanswered(&self) -> usize {
        self.live.len()
    }
}

#[cfg(test)]
mod tests;

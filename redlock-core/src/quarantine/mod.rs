//! The rule of the restart guard: a server that may have lost locks grants no new one until those
//! have expired (R25, R37).
//!
//! Each link has a [`Quarantine`], with the date of the latest incident of each [`Cause`]. An
//! incident keeps the server from voting for a [period](Quarantine::period) that depends on the
//! lock. Errors, events and the status all come from [`Quarantine::running`].
//!
//! | Module | Question |
//! | --- | --- |
//! | [`evidence`] | Which incidents does a handshake show? |
//! | [`evictions`] | Has the server evicted keys since then? |
//! | [`wait`] | When can a quorum vote, and does an acquire wait for that? |

pub(crate) mod date;
pub(crate) mod evictions;
pub(crate) mod evidence;
pub(crate) mod wait;

use crate::address::Address;
use crate::config::Config;
use crate::error::NodeFault;
use crate::machine::Terms;
use crate::request::AcquireRequest;
use crate::time::{Drift, Instant};
use core::time::Duration;
use date::Date;
use evictions::Evictions;
use evidence::Identity;

/// For how long a server must have been up, unless the client has an explicit guard.
pub const MIN_AGE: Duration = Duration::from_secs(10);

/// Why a server may lack locks. Of two quarantines that end together, the later variant is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Its process has loaded data, and so has certainly restarted.
    Reload,
    /// Its process has started, perhaps for the first time.
    Start,
    Eviction,
    /// The client has seen it restart.
    Restart,
    /// It has replaced another primary, or has got slots that may lack writes.
    Promotion,
}

impl Cause {
    const ALL: [Self; 5] = [
        Self::Reload,
        Self::Start,
        Self::Eviction,
        Self::Restart,
        Self::Promotion,
    ];
}

/// The latest occurrence of one cause.
#[derive(Clone, Copy, Debug)]
struct Incident {
    date: Date,
    /// Whether only the link's first handshake has shown it. It may then be older than any lock.
    is_found: bool,
    /// Whether the client cannot read or store its age, so that each new client counts again.
    is_undated: bool,
}

/// How the user has configured the guard of a node.
#[derive(Clone, Copy, Debug)]
enum Setting {
    /// With the longer of [`MIN_AGE`] and the default TTL.
    Default(Duration),
    Explicit(Duration),
    /// Only evictions count, unless the URL allows them.
    Off,
}

impl Setting {
    fn of(config: &Config, address: &Address) -> Self {
        match config.restart_guard() {
            _ if !config.has_restart_guard(address) => Self::Off,
            Some(period) => Self::Explicit(period),
            None => Self::Default(config.default_ttl().max(MIN_AGE)),
        }
    }
}

/// What decides the period for one lock.
#[derive(Clone, Copy, Debug)]
pub struct LockTerms {
    /// For how long a holder with the same terms may rely on its key without a reply.
    lease: Duration,
    at_least: Duration,
    drift: Drift,
    /// Whether the command needs the key of a detached lock, and so sets no new one.
    is_transfer: bool,
}

impl LockTerms {
    /// Returns the terms of a new lock without `at_least`.
    pub const fn new(ttl: Duration, drift: Drift) -> Self {
        Self {
            lease: ttl,
            at_least: Duration::ZERO,
            drift,
            is_transfer: false,
        }
    }

    /// Returns the terms of a lock with the default TTL.
    pub(crate) fn of_default(config: &Config) -> Self {
        Self::new(config.default_ttl(), config.drift())
    }

    /// Returns the terms of a command that needs the key of a detached lock.
    pub(crate) const fn of_transfer(drift: Drift) -> Self {
        Self {
            is_transfer: true,
            ..Self::new(Duration::ZERO, drift)
        }
    }

    pub(crate) fn of_request(request: &AcquireRequest, config: &Config) -> Self {
        let ttl = request.ttl.unwrap_or_else(|| config.default_ttl());
        let terms = Self::new(ttl, config.drift());
        terms.with(request.at_least, request.max_hold, request.is_adoption())
    }

    #[inline]
    pub(crate) fn of_claim(claim: &Terms) -> Self {
        Self::new(claim.ttl, claim.drift).with(claim.at_least, claim.max_hold, claim.adopts)
    }

    /// Adds a lock's options. An adopter's `at_least` says nothing about the lost holders of its key.
    #[inline]
    pub(crate) fn with(self, at_least: Duration, max_hold: Option<Duration>, adopts: bool) -> Self {
        let own_lease = Terms::lease_of(self.lease, at_least, max_hold);
        Self {
            lease: if adopts { self.lease } else { own_lease },
            at_least,
            is_transfer: adopts,
            ..self
        }
    }
}

/// A quarantine that has not ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Running {
    pub(crate) cause: Cause,
    incident: Incident,
    is_explicit: bool,
    /// It is `None` if the quarantine cannot end.
    pub(crate) left: Option<Duration>,
}

impl Running {
    /// Returns whether every acquire waits for this, because the server may just be new.
    pub(crate) fn is_first_start(self) -> bool {
        self.cause == Cause::Start && !self.is_explicit
    }

    /// Returns the time left, in which an endless quarantine ranks last.
    pub(crate) fn rank(&self) -> Duration {
        self.left.unwrap_or(Duration::MAX)
    }

    pub(crate) fn fault(self) -> NodeFault {
        let Some(left) = self.left else {
            return NodeFault::UnknownIdentity;
        };

        match (self.cause, self.incident.is_undated) {
            (Cause::Start | Cause::Reload, _) if self.is_explicit => {
                NodeFault::Quarantined { left }
            }
            (Cause::Start, _) => NodeFault::JustStarted { left },
            (Cause::Reload, _) => NodeFault::Restarted { left },
            (Cause::Eviction, false) => NodeFault::Evicted { left },
            (Cause::Eviction, true) => NodeFault::UndatedEviction { left },
            (Cause::Promotion, true) => NodeFault::UndatedPromotion { left },
            (Cause::Promotion | Cause::Restart, _) => NodeFault::Quarantined { left },
        }
    }
}

/// What a client knows about the locks that the server of one link may lack.
#[derive(Clone, Debug, Default)]
pub struct Quarantine {
    /// It is `None` before the link's first handshake.
    setting: Option<Setting>,
    /// One for each of [`Cause::ALL`].
    incidents: [Option<Incident>; Cause::ALL.len()],
    identity: Identity,
    pub(crate) evictions: Evictions,
}

impl Quarantine {
    /// Returns for how long after an incident the server gives no vote for a lock with these terms.
    #[inline]
    fn period(&self, cause: Cause, terms: LockTerms) -> Duration {
        // The lost lock's lease is unknown, so it is taken to be this lock's, or a default one.
        let lease = match self.setting {
            Some(Setting::Default(least) | Setting::Explicit(least)) => terms.lease.max(least),
            Some(Setting::Off) | None => terms.lease,
        };

        match cause {
            // A replica or a snapshot can also bring back a token that was released or adopted.
            Cause::Restart | Cause::Promotion => lease,
            Cause::Start | Cause::Reload if self.is_explicit() => lease,

            // A transfer needs its lock's key. An eviction cannot bring that back, and after an
            // unseen start the key keeps a holder from restoring its own.
            Cause::Start | Cause::Reload | Cause::Eviction if terms.is_transfer => Duration::ZERO,

            // No client can tell a first start from an empty restart. A whole lease would refuse
            // long locks on every new server, so holders restore their keys in this time instead.
            Cause::Start => MIN_AGE,
            Cause::Reload => lease,
            // A cache evicts often. Each time, a job whose key it took would otherwise run again.
            Cause::Eviction => lease.max(terms.at_least),
        }
    }

    /// Returns the quarantine that ends last among those that apply to a command sent at `sent`.
    #[inline]
    pub(crate) fn running(&self, terms: LockTerms, sent: Instant) -> Option<Running> {
        let mut longest: Option<Running> = None;
        for (cause, incident) in Cause::ALL.into_iter().zip(&self.incidents) {
            let Some(incident) = incident else { continue };

            // A server without an uptime may have started at any time.
            let is_endless = cause == Cause::Start && incident.is_undated;
            let left = (incident.date).left(self.period(cause, terms), terms.drift, sent);
            if left.is_none() && !is_endless {
                continue;
            }

            let running = Running {
                cause,
                incident: *incident,
                is_explicit: self.is_explicit(),
                left: left.filter(|_| !is_endless),
            };
            if longest.is_none_or(|it| running.rank() >= it.rank()) {
                longest = Some(running);
            }
        }
        longest
    }

    /// Returns why a command that is sent at `sent` is no vote for a lock with these terms.
    #[inline]
    pub fn fault(&self, terms: LockTerms, sent: Instant) -> Option<NodeFault> {
        self.running(terms, sent).map(Running::fault)
    }

    /// Returns whether an attempt that starts at `start` must not be sent. Other clients would take
    /// its key for a holder's. An adoption sets no new key, and still extends its lock.
    #[inline]
    pub(crate) fn skips(&self, terms: LockTerms, start: Instant) -> bool {
        !terms.is_transfer && self.running(terms, start).is_some()
    }

    #[inline]
    const fn is_explicit(&self) -> bool {
        matches!(self.setting, Some(Setting::Explicit(_)))
    }

    #[expect(clippy::indexing_slicing, reason = "there is one for each cause")]
    const fn incident(&mut self, cause: Cause) -> &mut Option<Incident> {
        &mut self.incidents[cause as usize]
    }

    /// Records an incident. No report can make an earlier one count as older than it did.
    fn record(&mut self, cause: Cause, mut incident: Incident) {
        let known = self.incident(cause);
        if let Some(known) = known {
            incident.date = incident.date.or_later(known.date);
            incident.is_found &= known.is_found;
        }
        *known = Some(incident);
    }
}

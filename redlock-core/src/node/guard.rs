//! Decides from a server's age as the primary when it may grant new locks (R25).

use super::evictions::Evictions;
use super::handshake::Greeting;
use super::quarantine::{Quarantine, Takeover, least_uptime};
use crate::address::Address;
use crate::config::Config;
use crate::error::NodeFault;
use crate::machine::Terms;
use crate::time::{Drift, Instant};
use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

/// For how long a server must have been up, unless the client has an explicit guard.
pub const MIN_AGE: Duration = Duration::from_secs(10);

/// For how long a cluster's primary that is cut off can accept writes after its replica's promotion.
const CUT_OFF_WRITES: Duration = Duration::from_millis(3_500);

/// How much two uptimes of one process can disagree about its start.
const START_TOLERANCE: Duration = Duration::from_secs(2);

/// What a client knows about a server besides its handshake. The default is that of a new client.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// From when to when the previous connection to this address was ready.
    pub(crate) was_ready: Option<Range<Instant>>,
    /// Whether the run ID differs from that of the previous connection.
    pub(crate) has_new_run_id: bool,
    /// Whether the address can lead to any member of a cluster.
    pub(crate) may_be_any_member: bool,
    /// How long ago the Sentinels have promoted the server.
    pub by_sentinels: Option<Duration>,
}

/// What decides for how long a server is guarded for one lock.
#[derive(Clone, Copy, Debug)]
pub struct LockTerms {
    pub ttl: Duration,
    pub at_least: Duration,
    pub drift: Drift,
    /// Whether the command needs the key of a detached lock, and so sets no new one.
    pub is_transfer: bool,
}

impl LockTerms {
    /// Returns the terms of a new lock without `at_least`.
    pub const fn new(ttl: Duration, drift: Drift) -> Self {
        Self {
            ttl,
            at_least: Duration::ZERO,
            drift,
            is_transfer: false,
        }
    }

    pub(crate) const fn of(claim: &Terms) -> Self {
        Self {
            ttl: claim.ttl,
            at_least: claim.at_least,
            drift: claim.drift,
            is_transfer: claim.adopts,
        }
    }
}

/// What a client knows about the writes that the server of one link may lack.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    /// The quarantine for the configured guard, or for the default TTL.
    pub(crate) quarantine: Option<Quarantine>,
    /// The latest promotion, or restart that the client has seen.
    pub(crate) takeover: Option<Takeover>,
    /// Whether the user's permissions have kept the client from dating that promotion.
    is_undated: bool,
    /// From the handshake until the server reaches [`MIN_AGE`], if the client has not seen it restart.
    pub(crate) while_new: Option<Range<Instant>>,
    /// The start of the server's process.
    started: Option<Takeover>,
    /// The server's replication ID, which changes at every promotion.
    replication_id: Option<String>,
    pub(crate) evictions: Evictions,
}

impl Guard {
    /// Learns from a handshake with the server at `address`. Returns whether that has shown a
    /// restart or a promotion.
    pub fn on_handshake(
        &mut self,
        config: &Config,
        address: &Address,
        greeting: &Greeting,
        history: &History,
        now: Instant,
    ) -> bool {
        match &greeting.info {
            Some(info) if info.may_evict().is_some() && !address.allows_eviction() => {
                self.evictions.on_info(info, now);
            }
            Some(_) | None => self.evictions.stop(),
        }
        if !config.has_restart_guard() {
            return false;
        }

        let uptime = greeting.info.as_ref().and_then(|info| info.uptime_secs);
        let started = uptime.map(|secs| Takeover {
            seen_at: now,
            age: least_uptime(secs),
        });
        let earlier_start = self.started;
        self.started = started.or(earlier_start);

        // Without a run ID, only the time of its start tells one process from another.
        let has_other_start = (earlier_start.zip(started))
            .is_some_and(|(old, new)| old.after(new).max(new.after(old)) > START_TOLERANCE);
        let is_new_process =
            history.has_new_run_id || (greeting.run_id().is_none() && has_other_start);

        let previous = history.was_ready.as_ref().filter(|_| is_new_process);
        let age = started.map_or(Duration::ZERO, |it| it.age);
        let was_up_at = |time| age > now.saturating_duration_since(time);

        // An idle client can notice the end of its connection long after the server's restart.
        let has_restarted = previous.is_some_and(|period| !was_up_at(period.start));
        // A server that ran beside the previous one has replaced it, whatever it says of its past.
        // Only the slot map shows that of a cluster member.
        let has_replaced =
            previous.is_some_and(|period| was_up_at(period.end)) && !history.may_be_any_member;

        // A durable server keeps its locks in a restart, but its replica may still lack some.
        let mut restart = None;
        if !address.is_durable() {
            restart = has_restarted.then_some(Takeover { seen_at: now, age });
            // A process keeps its first quarantine, because a clock step changes its uptime.
            let is_unknown = earlier_start.is_none() || is_new_process;
            match config.restart_guard() {
                Some(max_ttl) if self.quarantine.is_none() => {
                    self.quarantine = Quarantine::new(max_ttl, uptime, config.drift(), now);
                }
                // No client can tell a first start from an empty restart.
                None if is_unknown && !has_restarted => {
                    if let Some(Quarantine::Until(end)) =
                        started.and_then(|it| it.quarantine(MIN_AGE, config.drift()))
                    {
                        self.while_new = Some(now..end);
                    }
                }
                Some(_) | None => {}
            }
        }

        let mut promotion = self.read_promotion(greeting, history, now);
        if has_replaced {
            promotion = Some(Takeover::at(now));
        }
        if greeting.masters.is_some() {
            promotion = promotion.map(allow_for_cut_off_primary);
        }

        // The link forgets its quarantine with its process, so the known takeover applies again.
        for takeover in [self.takeover, restart, promotion].into_iter().flatten() {
            self.start(takeover, config);
        }
        restart.is_some() || promotion.is_some()
    }

    /// Returns the server's promotion, unless the client has seen it on an earlier connection.
    fn read_promotion(
        &mut self,
        greeting: &Greeting,
        history: &History,
        now: Instant,
    ) -> Option<Takeover> {
        let info = greeting.info.as_ref();
        let id = info.and_then(|info| info.replication_id.clone());
        if id.is_some() && id == self.replication_id {
            return None;
        }
        self.replication_id = id;

        // A Sentinel that has missed a failover and its reversal reports too high an age, so the
        // Sentinels are the last resort. They also know of promotions that the server has forgotten.
        let is_promoted = greeting.is_promoted();
        let age = if is_promoted {
            greeting.primary_for.or(history.by_sentinels)
        } else {
            greeting.primary_for.max(history.by_sentinels)
        };

        // A promotion of unknown age may have happened just now.
        self.is_undated = is_promoted && age.is_none();
        let age = age.or_else(|| is_promoted.then_some(Duration::ZERO))?;
        Some(Takeover { seen_at: now, age })
    }

    /// Records a takeover, from which the server grants no new lock for the guard's period.
    pub(crate) fn start(&mut self, takeover: Takeover, config: &Config) {
        let later = self.takeover.filter(|it| !it.after(takeover).is_zero());
        self.takeover = later.or(Some(takeover));

        let default_period = config.default_ttl().max(MIN_AGE);
        let period = config.restart_guard().unwrap_or(default_period);
        self.quarantine = self.for_ttl(period, config.drift());
    }

    #[inline]
    fn for_ttl(&self, ttl: Duration, drift: Drift) -> Option<Quarantine> {
        let own = self.takeover.and_then(|it| it.quarantine(ttl, drift));
        self.quarantine.max(own)
    }

    /// Returns why a command that is sent at `sent` is no vote for a lock with these terms. Of
    /// several reasons, this is the one that lasts longest.
    #[inline]
    pub fn fault(&self, terms: LockTerms, sent: Instant) -> Option<NodeFault> {
        // The condition is a shortcut: most servers have none of these.
        let has_no_takeover = self.quarantine.is_none() && self.takeover.is_none();
        if has_no_takeover && !self.is_new_at(sent) && !self.evictions.has_any() {
            return None;
        }
        self.longest_fault(terms, sent)
    }

    fn longest_fault(&self, terms: LockTerms, sent: Instant) -> Option<NodeFault> {
        let quarantine = self.for_ttl(terms.ttl, terms.drift);
        let quarantined = match quarantine.and_then(|it| it.fault(sent)) {
            Some(NodeFault::Quarantined { left }) if self.is_undated => {
                Some(NodeFault::UndatedPromotion { left })
            }
            fault => fault,
        };

        // An eviction cannot bring back the key of a detached lock. Nor does the delay for new
        // servers apply, because that key keeps a holder from restoring its own.
        if terms.is_transfer {
            return quarantined;
        }

        let while_new = self.while_new.as_ref();
        let new_for = while_new.and_then(|period| Quarantine::Until(period.end).left(sent));
        let just_started = new_for.map(|left| NodeFault::JustStarted { left });
        let first_ttl = terms.ttl.max(terms.at_least);
        let evicted = self.evictions.fault(first_ttl, terms.drift, sent);

        let faults = [just_started, evicted, quarantined].into_iter().flatten();
        faults.max_by_key(|fault| fault.time_left().unwrap_or(Duration::MAX))
    }

    /// Returns whether an attempt that starts at `start` must not be sent. Other clients would take
    /// its key for a holder's. An adoption sets no new key, and still extends its lock.
    #[inline]
    pub(crate) fn skips(&self, terms: LockTerms, start: Instant) -> bool {
        !terms.is_transfer && self.fault(terms, start).is_some()
    }

    /// Returns whether acquires are postponed at `time`, because the server has just started.
    #[inline]
    pub(crate) fn is_new_at(&self, time: Instant) -> bool {
        self.while_new.as_ref().is_some_and(|it| time < it.end)
    }
}

/// Returns when a cluster's replaced primary has accepted its last write.
pub(crate) const fn allow_for_cut_off_primary(promotion: Takeover) -> Takeover {
    promotion.delayed(CUT_OFF_WRITES)
}

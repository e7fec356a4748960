//! Finds the starts, restarts and promotions that a handshake or a cluster shows (R25).

use super::date::{Date, least_uptime};
use super::{Cause, Incident, Quarantine, Setting};
use crate::address::Address;
use crate::config::Config;
use crate::time::Instant;
use crate::wire::greeting::Greeting;
use crate::wire::handshake::Info;
use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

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

/// What the link's server has last reported about itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Identity {
    started: Option<Date>,
    run_id: Option<String>,
    /// It changes at every promotion.
    replication_id: Option<String>,
}

impl Quarantine {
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
        let setting = Setting::of(config, address);
        let is_first = self.setting.replace(setting).is_none();

        let uptime = greeting.info.as_ref().and_then(|info| info.uptime_secs);
        let started = uptime.map(|secs| Date {
            seen_at: now,
            age: least_uptime(secs),
        });
        let earlier_start = self.identity.started;
        self.identity.started = started.or(earlier_start);

        // Without a run ID, only the time of its start tells one process from another.
        let has_other_start = (earlier_start.zip(started))
            .is_some_and(|(old, new)| old.after(new).max(new.after(old)) > START_TOLERANCE);
        let is_new_process =
            history.has_new_run_id || (greeting.run_id().is_none() && has_other_start);

        self.read_evictions(address, greeting, is_new_process, now);
        if matches!(setting, Setting::Off) {
            return false;
        }

        let previous = history.was_ready.as_ref().filter(|_| is_new_process);
        let start = started.unwrap_or_else(|| Date::at(now));
        let was_up_at = |time| start.age > now.saturating_duration_since(time);

        // An idle client can notice the end of its connection long after the server's restart.
        let has_restarted = previous.is_some_and(|period| !was_up_at(period.start));
        // A server that ran beside the previous one has replaced it, whatever it says of its past.
        // Only the slot map shows that of a cluster member.
        let has_replaced =
            previous.is_some_and(|period| was_up_at(period.end)) && !history.may_be_any_member;

        // A durable server keeps its locks in a restart, but its replica may still lack some.
        let can_forget = !address.is_durable();
        if can_forget {
            self.read_start(greeting, started, is_first, now);
        }
        if can_forget && has_restarted {
            self.record(Cause::Restart, Incident::seen(start));
        }

        let mut promotion = self.read_promotion(greeting, history, is_first, now);
        if has_replaced {
            promotion = Some(Incident::seen(Date::at(now)));
        }
        if let Some(mut promotion) = promotion {
            if greeting.masters.is_some() {
                promotion.date = allow_for_cut_off_primary(promotion.date);
            }
            self.record(Cause::Promotion, promotion);
        }

        (can_forget && has_restarted) || promotion.is_some()
    }

    /// Records the start of the server's process, in place of that of an earlier one.
    fn read_start(
        &mut self,
        greeting: &Greeting,
        started: Option<Date>,
        is_first: bool,
        now: Instant,
    ) {
        let run_id = greeting.run_id().map(String::from);
        let is_same_process = run_id.is_some() && run_id == self.identity.run_id;
        self.identity.run_id = run_id;

        // A process keeps its first date, because a clock step changes its uptime.
        let is_dated = self.incident(Cause::Start).is_some_and(|it| !it.is_undated);
        if is_same_process && is_dated {
            return;
        }

        // By default, a proxy that reports no uptime is used without a guard.
        let undated = self.is_explicit().then(|| Date::at(now));
        let start = started.or(undated).map(|date| Incident {
            date,
            is_found: is_first,
            is_undated: started.is_none(),
        });
        let has_loaded = greeting.info.as_ref().is_some_and(Info::has_loaded_data);

        *self.incident(Cause::Start) = start;
        *self.incident(Cause::Reload) = start.filter(|_| has_loaded);
    }

    /// Returns the server's promotion, unless the client has seen it on an earlier connection.
    fn read_promotion(
        &mut self,
        greeting: &Greeting,
        history: &History,
        is_first: bool,
        now: Instant,
    ) -> Option<Incident> {
        let info = greeting.info.as_ref();
        let id = info.and_then(|info| info.replication_id.clone());
        if id.is_some() && id == self.identity.replication_id {
            return None;
        }
        self.identity.replication_id = id;

        // A Sentinel that has missed a failover and its reversal reports too high an age, so the
        // Sentinels are the last resort. They also know of promotions that the server has forgotten.
        let age = if greeting.is_promoted() {
            greeting.primary_for.or(history.by_sentinels)
        } else {
            Some(greeting.primary_for.max(history.by_sentinels)?)
        };
        Some(Incident::new(age, is_first, now))
    }

    /// Records that a cluster member has got slots which may lack the writes before `date`.
    pub(crate) fn on_new_slots(&mut self, date: Date) {
        self.record(Cause::Promotion, Incident::seen(date));
    }

    /// Returns the date of the latest restart or promotion, which moves with the server's slots.
    pub(crate) fn latest_takeover(&self) -> Option<Date> {
        let [.., restart, promotion] = self.incidents;
        let dates = restart.into_iter().chain(promotion).map(|it| it.date);
        dates.reduce(Date::or_later)
    }
}

impl Incident {
    /// Returns one that is at least as old as `age`. Without an age, it may have happened just now.
    pub(super) fn new(age: Option<Duration>, is_found: bool, now: Instant) -> Self {
        Self {
            date: Date {
                seen_at: now,
                age: age.unwrap_or_default(),
            },
            is_found,
            is_undated: age.is_none(),
        }
    }

    /// Returns one that has happened while the client knew the server.
    pub(super) const fn seen(date: Date) -> Self {
        Self {
            date,
            is_found: false,
            is_undated: false,
        }
    }
}

/// Returns when a cluster's replaced primary has accepted its last write.
pub(crate) const fn allow_for_cut_off_primary(promotion: Date) -> Date {
    promotion.delayed(CUT_OFF_WRITES)
}

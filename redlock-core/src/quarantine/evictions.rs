//! Follows a server's eviction policy and its count of evicted keys (R37).

use super::date::Date;
use super::{Cause, Incident, Quarantine};
use crate::address::Address;
use crate::time::Instant;
use crate::wire::greeting::Greeting;
use crate::wire::handshake::Info;
use core::time::Duration;

/// How often a client asks for the eviction policy and the count.
const POLICY_INTERVAL: Duration = Duration::from_secs(10);

/// What a client knows about the evictions of one link's server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evictions {
    /// Whether the server counts evictions, and its settings do not rule them out.
    pub(crate) is_possible: bool,
    /// The latest count of evicted keys that the current process has reported.
    pub(crate) count: Option<i64>,
    /// When to ask for the policy again. It is `None` if the server reports no count.
    policy_due: Option<Instant>,
}

impl Evictions {
    /// Learns from the `memory` section of `INFO`.
    pub(crate) fn on_policy(&mut self, info: &Info, now: Instant) {
        self.is_possible = info.allows_eviction();
        self.policy_due = Some(now.saturating_add(POLICY_INTERVAL));
    }

    /// Learns from the `stats` section. Returns whether keys may have been evicted since the last one.
    /// With `is_marked`, another client has stored the date of an eviction.
    fn on_count(&mut self, info: &Info, is_marked: bool) -> bool {
        let count = info.evicted_keys;
        let before = self.count;
        self.count = count.or(before);

        // Any change may hide an eviction, because the count can be reset. A later policy brings no
        // lock back, so it ends no guard that a rise or a stored date has started.
        let has_risen = before.is_some() && count > before;
        let has_changed = count != before.or(Some(0));
        has_risen || (has_changed && (self.is_possible || is_marked))
    }

    /// Returns when to ask even without an attempt. Otherwise the next one would find an old eviction,
    /// and count from then.
    #[inline]
    pub(crate) fn idle_due(&self) -> Option<Instant> {
        self.policy_due.filter(|_| self.is_possible)
    }

    /// Returns whether to ask for the policy now, and schedules the next request if so.
    #[inline]
    pub(crate) fn take_policy_request(&mut self, now: Instant) -> bool {
        let is_due = self.policy_due.is_some_and(|due| now >= due);
        if is_due {
            self.policy_due = Some(now.saturating_add(POLICY_INTERVAL));
        }
        is_due
    }
}

impl Quarantine {
    /// Learns the policy and the count from a handshake.
    pub(super) fn read_evictions(
        &mut self,
        address: &Address,
        greeting: &Greeting,
        is_new_process: bool,
        now: Instant,
    ) {
        // Each process counts from zero. A comparison with another's count would invent an eviction
        // if the two differ, and miss one if they are equal.
        let is_first = self.evictions.count.is_none();
        if is_new_process {
            self.evictions.count = None;
        }

        let counting = greeting
            .info
            .as_ref()
            .filter(|it| it.evicted_keys.is_some());
        let Some(info) = counting.filter(|_| !address.allows_eviction()) else {
            self.evictions.is_possible = false;
            self.evictions.policy_due = None;
            return;
        };

        self.evictions.on_policy(info, now);
        if self.evictions.on_count(info, greeting.has_eviction_mark) {
            // An eviction is undated only if new clients would count again for lack of its key.
            let needs_key = info.evicted_keys != Some(0)
                && (self.evictions.is_possible || greeting.has_eviction_mark);
            let age = greeting
                .evicted_ago
                .or_else(|| (!needs_key).then_some(Duration::ZERO));
            self.record(Cause::Eviction, Incident::new(age, is_first, now));
        }
    }

    /// Learns from the `stats` section of `INFO`. Returns whether that has shown an eviction.
    pub(crate) fn on_eviction_count(&mut self, info: &Info, now: Instant) -> bool {
        let has_evicted = self.evictions.on_count(info, false);
        if has_evicted {
            self.record(Cause::Eviction, Incident::seen(Date::at(now)));
        }
        has_evicted
    }
}

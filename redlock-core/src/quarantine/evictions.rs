//! Follows a server's eviction policy and its count of evicted keys (R37).

use super::date::Date;
use super::evidence::History;
use super::{Cause, Incident, Quarantine};
use crate::address::Address;
use crate::node::handshake::Greeting;
use crate::time::Instant;
use crate::wire::handshake::Info;
use core::time::Duration;

/// How often a client asks for the eviction policy and the count.
const POLICY_INTERVAL: Duration = Duration::from_secs(10);

/// What a client knows about the evictions of one link's server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evictions {
    /// Whether the server counts evictions, and its settings do not rule them out.
    pub(crate) is_possible: bool,
    /// The latest count of evicted keys.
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
    fn on_count(&mut self, info: &Info, is_same_process: bool) -> bool {
        let count = info.evicted_keys;
        let before = self.count;
        self.count = count.or(before);

        // Any change may hide an eviction, because the count can be reset. A rise proves one, even if
        // the policy has changed since, but only if one process has reported both counts.
        let has_risen = is_same_process && before.is_some() && count > before;
        has_risen || (self.is_possible && count != before.or(Some(0)))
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
        history: &History,
        now: Instant,
    ) {
        let counting = greeting
            .info
            .as_ref()
            .filter(|it| it.evicted_keys.is_some());
        let Some(info) = counting.filter(|_| !address.allows_eviction()) else {
            self.evictions.is_possible = false;
            self.evictions.policy_due = None;
            return;
        };

        let is_first = self.evictions.count.is_none();
        self.evictions.on_policy(info, now);
        if self.evictions.on_count(info, !history.has_new_run_id) {
            // A count that has returned to zero needs no key, and is not undated for lack of one.
            let was_reset = info.evicted_keys == Some(0);
            let age = greeting
                .evicted_ago
                .or_else(|| was_reset.then_some(Duration::ZERO));
            self.record(Cause::Eviction, Incident::new(age, is_first, now));
        }
    }

    /// Learns from the `stats` section of `INFO`. Returns whether that has shown an eviction.
    pub(crate) fn on_eviction_count(&mut self, info: &Info, now: Instant) -> bool {
        let has_evicted = self.evictions.on_count(info, true);
        if has_evicted {
            self.record(Cause::Eviction, Incident::seen(Date::at(now)));
        }
        has_evicted
    }
}

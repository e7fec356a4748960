//! Keeps a server that has evicted keys from granting the locks that it may have lost (R37).

use super::quarantine::Takeover;
use crate::error::NodeFault;
use crate::time::{Drift, Instant};
use crate::wire::handshake::Info;
use core::time::Duration;

/// How often a client that acquires locks asks for the eviction policy.
const POLICY_INTERVAL: Duration = Duration::from_secs(10);

/// What a client knows about the evictions of one link's server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evictions {
    /// Whether the server has a memory limit, and a policy other than `noeviction`.
    pub(crate) is_possible: bool,
    /// The latest count of evicted keys.
    count: i64,
    /// When the client first saw that count, if it may include a lock.
    changed_at: Option<Instant>,
    /// When to ask for the policy again. It is `None` if the server reports none.
    policy_due: Option<Instant>,
}

impl Evictions {
    /// Learns from a reply to `INFO`, which may have only the section with the count.
    pub(crate) fn on_info(&mut self, info: &Info, now: Instant) {
        let was_possible = self.is_possible;
        if let Some(may_evict) = info.may_evict() {
            self.is_possible = may_evict;
            self.policy_due = Some(now.saturating_add(POLICY_INTERVAL));
        }

        // Any change may hide an eviction, because the count can be reset. So may a first count
        // above zero, whose age is unknown.
        if info.evicted_keys != Some(self.count) && (was_possible || self.is_possible) {
            self.changed_at = Some(now);
        }
        self.count = info.evicted_keys.unwrap_or(self.count);
    }

    /// Stops watching, because the server reports no policy or its URL allows evictions.
    pub(crate) const fn stop(&mut self) {
        self.is_possible = false;
        self.policy_due = None;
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

    #[inline]
    pub(super) const fn has_any(&self) -> bool {
        self.changed_at.is_some()
    }

    /// Returns why a command that is sent at `sent` cannot grant a lock whose key gets this TTL.
    pub(crate) fn fault(&self, ttl: Duration, drift: Drift, sent: Instant) -> Option<NodeFault> {
        let quarantine = Takeover::at(self.changed_at?).quarantine(ttl, drift)?;
        quarantine
            .left(sent)
            .map(|left| NodeFault::Evicted { left })
    }
}

//! An acquire that waits in the local queue.
//!
//! If its wait ends there, it sends no command. It shares the evidence of the attempt ahead of it,
//! and is *overdue* while that attempt has too few replies (R35).

use super::{Acquisition, Phase, Services, is_held_here};
use crate::client::claims::{Entry, Purpose};
use crate::error::NodeReport;
use crate::event::Event;
use crate::ids::LockId;
use crate::invariant::Invariant as _;
use crate::machine::{Evidence, GRACE};
use crate::time::Instant;
use alloc::vec::Vec;
use bytes::Bytes;

impl Acquisition {
    /// Returns the key in whose local queue the acquire waits.
    fn local_key(&self) -> Option<&Bytes> {
        if !matches!(self.phase, Phase::Queued | Phase::Overdue(_)) {
            return None;
        }
        self.queue_key().or_else(|| self.shared_key())
    }

    /// Starts to wait behind the holder or the earlier acquires of this client.
    pub(super) fn wait_in_queue(&mut self, services: &mut Services) -> Option<Event> {
        // A delay or a late timer may have used up the whole wait (R10).
        if services.cx.now >= self.retries.wait_end() {
            return self.time_out_in_queue(services);
        }

        if is_held_here(services, self.local_key()?) {
            services.cx.outputs.notice(Event::HeldHere {
                operation: self.public_id,
            });
        }
        None
    }

    pub(super) fn time_out_in_queue(&mut self, services: &mut Services) -> Option<Event> {
        if let Some(event) = self.fail_with_shared_cause(services, false) {
            return Some(event);
        }

        // Neither a late timer nor a fairness pause may use up the time for the replies.
        let start = services.cx.now.max(services.queues.pause_end());
        self.retries.admitted(start);
        let node_timeout = services.cx.config.node_timeout_for(self.ttl);
        self.phase = Phase::Overdue(self.retries.wait_end().saturating_add(node_timeout));

        let key = self.local_key().invariant("a queued acquire has a key")?;
        services.queues.overdue.insert(key, self.id);
        None
    }

    /// Ends an overdue acquire if the cause is now known.
    pub(in crate::client) fn on_evidence(&mut self, services: &mut Services) -> Option<Event> {
        self.fail_with_shared_cause(services, false)
    }

    /// Ends an overdue acquire with the evidence of the cancelled attempt `lock`.
    ///
    /// Each grant of a semaphore cancels its caller's attempts for the other slots. The attempt
    /// ahead can therefore be replaced again and again before its replies arrive.
    pub(in crate::client) fn on_late_majority(
        &mut self,
        services: &mut Services,
        lock: LockId,
    ) -> Option<Event> {
        // Other attempts never lead the local queue. An adoption is refused even by a free key.
        let attempt = services.claims.get(lock)?;
        if !matches!(attempt.attempt.purpose, Purpose::Lock | Purpose::Part) {
            return None;
        }

        let evidence = Evidence {
            has_rival: true,
            ..attempt.claim.evidence()
        };
        let kind = self.timeout_kind(evidence.cause(services.cx.quorum())?);
        let mut error = self.error(services, kind);
        let reports = attempt.attempt_reports(&services.nodes, services.cx.now);
        error.nodes = self.name_busy_resource(services, reports);

        self.leave_queues(services);
        Some(self.failed(error))
    }

    /// Ends an acquire that may be overdue only `until` now.
    pub(super) fn time_out_overdue(
        &mut self,
        services: &mut Services,
        until: Instant,
    ) -> Option<Event> {
        // After a pause, the replies may have arrived without being read (R10).
        let now = services.cx.now;
        if now >= until.saturating_add(GRACE) {
            self.phase = Phase::Overdue(now.saturating_add(GRACE));
            return None;
        }

        // Silence shows an outage only if the nodes have had a whole node timeout to reply.
        let attempt = self
            .local_key()
            .and_then(|key| attempt_ahead(services, key));
        let is_final = attempt.is_some_and(|it| it.claim.start() <= self.retries.wait_end());
        self.fail_with_shared_cause(services, is_final)
            .or_else(|| Some(self.time_out_in_backlog(services)))
    }

    /// Stops waiting for the evidence of other attempts.
    #[inline]
    pub(super) fn leave_overdue(&self, services: &mut Services) {
        if matches!(self.phase, Phase::Overdue(_))
            && let Some(key) = self.local_key()
        {
            services.queues.overdue.remove(key, self.id);
        }
    }

    fn fail_with_shared_cause(&mut self, services: &mut Services, is_final: bool) -> Option<Event> {
        let mut evidence = evidence_ahead(services, self.local_key()?);
        evidence.is_held_here |= self.is_excluded_here(services);
        evidence.is_final |= is_final;

        let kind = self.timeout_kind(evidence.cause(services.cx.quorum())?);
        Some(self.fail(services, kind))
    }

    /// For an acquire in the local queue, returns what the holder or the attempt ahead of it knows
    /// of each node.
    pub(super) fn reports_ahead(&self, services: &Services) -> Option<Vec<NodeReport>> {
        let key = self.local_key()?;
        let now = services.cx.now;

        let holder = services.queues.holder(key);
        if let Some(holder) = holder.and_then(|lock| services.claims.get(lock)) {
            return Some(holder.holder_reports(&services.nodes, now));
        }
        if let Some(attempt) = attempt_ahead(services, key) {
            return Some(attempt.attempt_reports(&services.nodes, now));
        }
        Some(services.queues.last_failure(key)?.reports.clone())
    }
}

/// Returns what an acquire at the end of the local queue of `key` knows about that key.
pub(in crate::client) fn evidence_ahead(services: &Services, key: &[u8]) -> Evidence {
    // An earlier failure may be outdated, so it counts only between attempts.
    let evidence = match attempt_ahead(services, key) {
        Some(attempt) => Some(attempt.claim.evidence()),
        None => services.queues.last_failure(key).map(|it| it.evidence),
    };

    Evidence {
        is_held_here: services.queues.holder(key).is_some(),
        // Each node that has answered has the key or the queue entry of that attempt or its rival.
        has_rival: true,
        ..evidence.unwrap_or_default()
    }
}

fn attempt_ahead<'a>(services: &'a Services, key: &[u8]) -> Option<&'a Entry> {
    services.claims.get(services.queues.attempt(key)?)
}

//! Delivers a granted lock, after an extension if less than `min_validity` is left (R6).

use super::{Acquisition, Phase, Services, Strategy};
use crate::client::context::Context;
use crate::client::operations::Extend;
use crate::error::{AcquireErrorKind, ExtendError};
use crate::event::Event;
use crate::ids::{Fence, LockId};
use crate::invariant::Invariant as _;
use crate::machine::{NextStep, RoundLoss};
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::string::String;

impl Acquisition {
    #[inline]
    pub(super) fn deliver_or_extend(
        &mut self,
        services: &mut Services,
        lock: LockId,
    ) -> Option<Event> {
        if self.min_validity.is_zero() || self.has_validity(services, lock) {
            return self.deliver(services, lock);
        }
        self.start_extending(services, lock)
    }

    #[cold]
    fn start_extending(&mut self, services: &mut Services, lock: LockId) -> Option<Event> {
        if matches!(self.strategy, Strategy::Adopt(_)) {
            // An extension could shorten the detached lock, and the adoption may yet fail (R32).
            return self.start_over(services, lock, None);
        }

        let mut extend = Box::new(Extend::new(lock, self.ttl, Some(self.retries.clone())));
        services.claims.set_hidden(lock, true);
        if let Err(refused) = extend.send(Some(self.id), services) {
            let failure = ExtendError::new(refused.into_kind(), String::new());
            return self.start_over(services, lock, Some(failure));
        }

        self.phase = Phase::Extending(extend);
        None
    }

    /// Passes an input to the extension, which returns its error if it gives up.
    pub(in crate::client) fn update_extension(
        &mut self,
        services: &mut Services,
        input: impl FnOnce(&mut Extend, &mut Services) -> Option<ExtendError>,
    ) -> Option<Event> {
        let Phase::Extending(extend) = &mut self.phase else {
            return None;
        };

        let failure = input(extend, services)?;
        let lock = extend.lock();

        // An earlier renewal must not deliver a grant during a Sentinel failover (R23).
        if services.nodes.paused_until().is_some() {
            return self.start_over(services, lock, Some(failure));
        }
        self.finish_extending(services, lock, Some(failure))
    }

    /// Delivers the lock if it has enough validity. Even after a `failure`, a renewal may have
    /// provided enough validity.
    pub(super) fn finish_extending(
        &mut self,
        services: &mut Services,
        lock: LockId,
        failure: Option<ExtendError>,
    ) -> Option<Event> {
        if self.has_validity(services, lock) {
            services.claims.set_hidden(lock, false);
            return self.deliver(services, lock);
        }
        self.start_over(services, lock, failure)
    }

    /// Gives up a grant with too little validity, and treats it as a failed attempt (R9).
    fn start_over(
        &mut self,
        services: &mut Services,
        lock: LockId,
        failure: Option<ExtendError>,
    ) -> Option<Event> {
        let kind = AcquireErrorKind::below_min_validity(failure.as_ref());
        self.abandon(services, lock);
        if let Some(failure) = failure
            && !failure.nodes.is_empty()
        {
            self.reports = failure.nodes;
        }

        let at = match self.next_start(&mut services.cx) {
            Some(at) if !matches!(kind, AcquireErrorKind::LimitReached(_)) => at,
            _ => return Some(self.fail(services, kind)),
        };

        let loss = if kind == AcquireErrorKind::NoQuorum {
            RoundLoss::NoQuorum
        } else {
            RoundLoss::TooSlow
        };
        self.note_retry(services, loss);
        self.last_loss = Some(loss);

        // The grant has taken the acquire out of its local queue.
        if matches!(self.strategy, Strategy::Direct) && self.keys.len() == 1 {
            self.strategy = Strategy::Queued;
        }
        self.phase = Phase::Delayed(at);
        if at > services.cx.now {
            None
        } else {
            self.enter_queue(services)
        }
    }

    /// Returns when to try again for `min_validity`, if at all.
    fn next_start(&self, cx: &mut Context) -> Option<Instant> {
        if matches!(self.strategy, Strategy::Adopt(_)) {
            // One immediate repeat takes the place of the extension.
            let node_timeout = cx.config.node_timeout_for(self.ttl);
            let has_time = self.retries.may_attempt(node_timeout, cx.now);
            if self.retries.attempts() == 1 && has_time {
                return Some(cx.now);
            }
        }

        match self.retries.lost(cx.rng.next_u32(), cx.now) {
            NextStep::Retry { at } => Some(at),
            NextStep::GiveUp | NextStep::WaitOver => None,
        }
    }

    fn has_validity(&self, services: &Services, lock: LockId) -> bool {
        let until = services.cx.now.saturating_add(self.min_validity);
        let entry = services.claims.get(lock);
        entry.is_some_and(|entry| entry.claim.is_held() && entry.claim.deadline() >= until)
    }

    #[inline]
    fn deliver(&self, services: &mut Services, lock: LockId) -> Option<Event> {
        let Services {
            cx, nodes, claims, ..
        } = services;
        let entry = claims
            .get(lock)
            .invariant("a claim outlives the events about it")?;

        let deadline = entry.claim.deadline();
        let fence = entry.claim.fence().map(Fence);
        debug_assert!(
            fence.is_some() == self.fenced,
            "a grant is fenced if its request is"
        );

        if self.watch_loss {
            claims.watch(cx, nodes, lock);
        }
        Some(Event::Acquired {
            operation: self.public_id,
            lock,
            deadline,
            fence,
        })
    }
}

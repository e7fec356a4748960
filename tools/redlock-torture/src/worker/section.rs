//! The critical section, as it is written down: only what is certain.

use super::adapter::Held;
use super::plan::Plan;
use super::{Actor, Work};
use crate::clock;
use crate::record::{Grant, Loss, What};
use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, Ordering};
use redlock_blocking::{Instant, LostReason};

/// Where somebody is who holds the lock, and writes down for how long he knows that he does.
pub(super) struct Section<'g, G: Held> {
    work: Arc<Work>,
    grant: Grant,
    guard: &'g G,
    /// The last instant after which it was seen to be held.
    seen: Instant,
    /// What the record says it is held until.
    promised: Instant,
    /// Whether its callback was told of a loss.
    is_told: Arc<AtomicBool>,
    is_over: bool,
}

impl<'g, G: Held> Section<'g, G> {
    /// Goes in, and writes so.
    pub(super) fn enter(actor: &mut Actor, plan: &Plan, guard: &'g G) -> Self {
        Self::enter_since(actor, plan, guard, clock::now())
    }

    /// Enters with a lock that has excluded all others since `at`.
    pub(super) fn enter_since(actor: &mut Actor, plan: &Plan, guard: &'g G, at: Instant) -> Self {
        actor.grants += 1;
        let work = Arc::clone(&actor.work);
        let grant = actor.grant();
        let is_held = guard.is_held();
        let until = guard.valid_until();
        let what = What::Enter {
            grant,
            flavour: work.orders.flavour,
            resources: plan.ask.resources.clone(),
            // One that is lost by now is believed in by nobody: it has no interval.
            until: if is_held { until } else { until.min(at) },
            fence: guard.fence(),
            is_shared: plan.ask.is_shared,
            style: format!("{:?}", plan.style),
        };
        work.recorder.write(at, what);
        let is_told = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&is_told);
        guard.on_lost(move |_| told.store(true, Ordering::SeqCst));
        let mut section = Self { work, grant, guard, seen: at, promised: until, is_told, is_over: false };
        if !is_held {
            section.lose();
        }
        section
    }

    /// Looks whether the lock is still held.
    pub(super) fn look(&mut self) -> bool {
        if self.is_over {
            return false;
        }
        let is_told = self.is_told.load(Ordering::SeqCst);
        let before = self.guard.valid_until();
        let now = clock::now();
        let is_held = self.guard.is_held();
        let after = self.guard.valid_until();
        if !is_held {
            self.lose();
            return false;
        }
        if is_told {
            self.broken("is_held() returned true after the loss callback ran");
        }
        if before == after && now >= before {
            self.broken("is_held() returned true after the deadline");
        }
        self.seen = now;
        if after > self.promised {
            self.promise(after);
        }
        true
    }

    /// Nothing is promised beyond now, since the deadline is about to be moved down.
    pub(super) fn withdraw(&mut self) {
        if self.look() {
            self.promise(self.seen);
        }
    }

    fn promise(&mut self, until: Instant) {
        self.promised = until;
        self.work.recorder.write(self.seen, What::Until { grant: self.grant, until });
    }

    /// Goes out, before the lock is given back.
    pub(super) fn leave(&mut self) {
        if self.look() {
            self.is_over = true;
            self.work.recorder.write(self.seen, What::Leave { grant: self.grant });
        }
    }

    fn lose(&mut self) {
        self.is_over = true;
        let until = self.guard.valid_until();
        let reason = match self.guard.lost_reason() {
            Some(LostReason::Closed) => Loss::Closed,
            Some(LostReason::TokenGone) if self.work.orders.is_forgetful => Loss::Closed,
            Some(LostReason::TokenGone | LostReason::DuplicateNode) => Loss::Gone,
            Some(_) => Loss::Expired,
            None => {
                self.broken("the lock is not held, but has no loss reason");
                Loss::Expired
            }
        };
        let until = if reason == Loss::Expired { until } else { self.seen };
        self.work.recorder.write(self.seen, What::Lost { grant: self.grant, until, reason });
        if reason == Loss::Expired && clock::now() < until {
            self.broken("expired before its deadline");
        }
        if self.guard.is_held() || !self.guard.remaining().is_zero() {
            self.broken("held again after it was lost");
        }
    }

    fn broken(&self, text: &str) {
        self.work.broken(format!("{:?}: {text}", self.grant));
    }
}

impl<G: Held> Drop for Section<'_, G> {
    /// A body that is dropped, because its lock is lost or because nobody waits for it any more.
    fn drop(&mut self) {
        self.leave();
    }
}

//! More callers wait for a semaphore than a client lets search, so that it parks some (R30).
//!
//! Each must get a slot, unless it is cancelled or has a short wait.

use super::Burst;
use crate::simulate::oracle::OperationKind;
use redlock_core::{AcquireErrorKind, AcquireRequest, Event, Instant, LockId, OperationId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many callers of a small semaphore a client lets search.
const SEARCHERS: usize = 32;

/// The most slots that stay busy throughout. Each adds commands to every search.
const MAX_HELD: usize = 3;

/// Enough for all jobs, even if they share one slot.
const LONG_WAIT: Duration = Duration::from_secs(300);

const MAX_SHORT_WAIT: Duration = Duration::from_millis(300);
const MAX_JOB: Duration = Duration::from_millis(30);

struct Caller {
    is_parked: bool,
    has_short_wait: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Cancel(OperationId),
    Release(LockId),
}

#[derive(Default)]
struct Crowd {
    callers: BTreeMap<(usize, OperationId), Caller>,
    /// What each client is to do, by time.
    plan: BTreeSet<(Instant, usize, Action)>,
}

impl Burst<'_> {
    /// Lets crowds and single callers wait for `slots`, of which the first `held` belong to others.
    pub(super) fn wait_in_crowds(&mut self, slots: &[String], held: usize) -> Option<()> {
        let first = held.saturating_sub(MAX_HELD);
        for slot in &slots[first..held] {
            self.occupy(slot);
        }
        let slots = &slots[first..];

        let mut crowd = Crowd::default();
        let crowds = self.dice.pick(&[1, 1, 2]);
        for client in 0..self.clients {
            let parked = 1 + self.dice.index(2 * slots.len() + 4);
            let callers = if client < crowds {
                SEARCHERS + parked
            } else {
                1
            };
            for position in 0..callers {
                self.add_caller(&mut crowd, client, slots, position >= SEARCHERS)?;
            }
        }

        self.serve(&mut crowd);
        Some(())
    }

    fn add_caller(
        &mut self,
        crowd: &mut Crowd,
        client: usize,
        slots: &[String],
        is_parked: bool,
    ) -> Option<()> {
        let mut names = slots.to_vec();
        if self.dice.chance(20) {
            names.rotate_left(self.dice.index(slots.len()));
        }
        let has_short_wait = self.dice.chance(15);
        let wait = if has_short_wait {
            Duration::from_millis(1) + self.dice.up_to(MAX_SHORT_WAIT)
        } else {
            LONG_WAIT
        };
        let mut request = AcquireRequest::all(names, self.world.entropy())
            .ttl(self.ttl)
            .wait(wait);
        if self.dice.chance(25) {
            request = request.fenced();
        }

        // A search that overruns the wait takes as long as one without a wait.
        let until = self.after_node_timeouts(9)?.saturating_add(wait);
        let operation = self
            .oracle
            .acquire_any(&mut self.world, client, request, until)?;
        let caller = Caller {
            is_parked,
            has_short_wait,
        };
        crowd.callers.insert((client, operation), caller);

        if self.dice.chance(15) {
            let delay = self.dice.up_to(MAX_SHORT_WAIT);
            let at = self.world.now().saturating_add(delay);
            crowd.plan.insert((at, client, Action::Cancel(operation)));
        }
        Some(())
    }

    /// Runs until every caller has its result.
    fn serve(&mut self, crowd: &mut Crowd) {
        while !crowd.callers.is_empty() && self.oracle.violations.is_empty() {
            let next = crowd.plan.first().map_or(Instant::MAX, |(at, ..)| *at);
            if !self.world.step_until(next) {
                self.world.run_until(next);
                self.act(crowd);
            }

            for (client, event) in self.oracle.observe(&mut self.world, self.timeline) {
                self.on_result(crowd, client, &event);
            }
        }
    }

    fn act(&mut self, crowd: &mut Crowd) {
        let Some((_, client, action)) = crowd.plan.pop_first() else {
            let text = "progress: a caller of a semaphore waits, and nothing is scheduled";
            return self.oracle.violations.push(text.into());
        };

        match action {
            Action::Cancel(operation) => {
                self.world
                    .with_client(client, |engine, now| engine.cancel(operation, now));
            }
            Action::Release(lock) => {
                if let Some(operation) = self.world.release(client, lock) {
                    self.oracle
                        .started(client, operation, OperationKind::Release, Instant::MAX);
                }
            }
        }
    }

    fn on_result(&mut self, crowd: &mut Crowd, client: usize, event: &Event) {
        let (Event::Acquired { operation, .. } | Event::AcquireFailed { operation, .. }) = event
        else {
            return;
        };
        let Some(caller) = crowd.callers.remove(&(client, *operation)) else {
            return;
        };

        let mut feature = "crowd: parked caller granted";
        if let Event::Acquired { lock, .. } = event {
            let end = self.world.now().saturating_add(self.dice.up_to(MAX_JOB));
            crowd.plan.insert((end, client, Action::Release(*lock)));
        } else if let Event::AcquireFailed { error, .. } = event {
            if error.kind == AcquireErrorKind::Cancelled {
                feature = "crowd: parked caller cancelled";
            } else if caller.has_short_wait && error.is_contended() {
                feature = "crowd: parked caller timed out";
            } else {
                let text = format!("progress: a caller of client {client} failed: {error:#}");
                return self.oracle.violations.push(text);
            }
        }

        if caller.is_parked {
            self.oracle.coverage.hit(feature);
        }
    }
}

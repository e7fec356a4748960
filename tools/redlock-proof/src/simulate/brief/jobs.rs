//! The work of a run: when each job asks for the lock, and when it no longer wants it.

use super::plan::{Kind, Phase, REFRESH, START};
use super::rules::Grant;
use super::{Action, CLIENTS, FOR_EVER, Run};
use crate::simulate::oracle::OperationKind;
use crate::simulate::{Breakage, Lane};
use redlock_core::election::Candidate;
use redlock_core::{AcquireRequest, Event, Instant, LockId, OperationId};
use std::time::Duration;

/// The longest time for which a job still wants the lock after the fault.
const LINGER: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Planned,
    Waiting(OperationId),
    Holding(LockId),
    Releasing,
    Over,
}

#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) stage: Stage,
    pub(super) is_reader: bool,
    pub(super) grant: Option<Grant>,
    /// Since when its client no longer wants the lock.
    pub(super) finished_at: Option<Instant>,
    wait: Duration,
    /// How long it holds the lock, unless it is finished earlier.
    hold: Duration,
}

/// When a job acts, from the start of the run.
#[derive(Clone, Copy)]
struct Times {
    arrival: Duration,
    wait: Duration,
    hold: Duration,
    finish: Duration,
}

impl Run<'_> {
    pub(super) fn schedule_jobs(&mut self) {
        let phase = self.plan.phase;
        if phase != Phase::Attempt {
            let times = self.draw_holder();
            self.add_job(times);
        }

        if phase != Phase::Release {
            for _ in 0..1 + self.dice.index(CLIENTS - 1) {
                let times = self.draw_contender();
                self.add_job(times);
            }
        }
    }

    fn draw_holder(&mut self) -> Times {
        let work = match self.plan.phase {
            Phase::Attempt | Phase::Release | Phase::Handover => Duration::ZERO,
            Phase::Join | Phase::Refresh | Phase::Leave => self.plan.span + LINGER,
            // A renewal or a reconnect follows the loss in only some runs.
            Phase::Work => self.dice.pick(&[Duration::ZERO, START, REFRESH]),
        };
        Times {
            arrival: START,
            wait: FOR_EVER,
            hold: FOR_EVER,
            finish: self.plan.event + self.dice.up_to(work),
        }
    }

    fn draw_contender(&mut self) -> Times {
        let event = self.plan.event;
        let early = START + START / 3;
        let arrival = match self.plan.phase {
            Phase::Attempt | Phase::Release | Phase::Join => event,
            Phase::Handover | Phase::Leave => early,
            Phase::Refresh => event - REFRESH - self.plan.latency,
            Phase::Work if self.dice.chance(25) => early,
            Phase::Work => event - START / 2 + self.dice.up_to(START / 3),
        };

        let longest_hold = Duration::from_millis(self.dice.pick(&[0, 20, 500]));
        let mut times = Times {
            arrival,
            wait: FOR_EVER,
            hold: self.dice.up_to(longest_hold),
            finish: event + self.dice.up_to(self.plan.span + LINGER),
        };

        let has_short_wait = self.dice.chance(50);
        match self.plan.phase {
            Phase::Attempt | Phase::Work if has_short_wait => times.wait = Duration::ZERO,
            Phase::Leave if has_short_wait => times.wait = event - arrival,
            Phase::Leave => times.finish = event,
            Phase::Attempt
            | Phase::Release
            | Phase::Handover
            | Phase::Join
            | Phase::Refresh
            | Phase::Work => {}
        }
        times
    }

    fn add_job(&mut self, times: Times) {
        let index = self.jobs.len();
        self.jobs.push(Job {
            stage: Stage::Planned,
            is_reader: self.plan.kind == Kind::Shared && self.dice.chance(50),
            grant: None,
            finished_at: None,
            wait: times.wait,
            hold: times.hold,
        });
        self.schedule(times.arrival, Action::Arrive(index));
        self.schedule(times.finish, Action::Finish(index));
    }

    pub(super) fn arrive(&mut self, index: usize) -> Option<()> {
        self.add_clients(index + 1);

        let entropy = self.world.entropy();
        let request = self.request(index, entropy)?.wait(self.jobs[index].wait);
        let operation = if self.plan.kind == Kind::Semaphore {
            self.oracle
                .acquire_any(&mut self.world, index, request, Instant::MAX)?
        } else {
            self.oracle
                .acquire(&mut self.world, index, request, entropy, Instant::MAX)?
        };
        self.enter(index, Stage::Waiting(operation));
        Some(())
    }

    fn request(&mut self, index: usize, entropy: [u8; 16]) -> Option<AcquireRequest> {
        let mut names = self.plan.kind.names().to_vec();
        if self.plan.kind == Kind::MultiKey && index > 0 && self.dice.chance(60) {
            names = vec![self.dice.pick(&names)];
        }

        let mut request = AcquireRequest::all(names, entropy)
            .ttl(self.plan.ttl)
            .auto_renew(FOR_EVER);
        if self.jobs[index].is_reader {
            return Some(request.shared());
        }
        if self.plan.is_fenced {
            request = request.fenced();
        }
        if self.plan.kind == Kind::Election {
            let mut candidate = Candidate::new(self.world.client(index)?.config());
            return candidate.campaign(request, self.world.now());
        }
        Some(request.at_least(self.plan.at_least))
    }

    fn enter(&mut self, index: usize, stage: Stage) {
        let job = &mut self.jobs[index];
        job.stage = stage;
        if matches!(stage, Stage::Releasing | Stage::Over) {
            job.finished_at.get_or_insert_with(|| self.world.now());
        }
        self.note(Lane::Client(index), || format!("job: {stage:?}"));
    }

    pub(super) fn finish(&mut self, index: usize) {
        match self.jobs[index].stage {
            Stage::Waiting(operation) => {
                self.world
                    .with_client(index, |engine, now| engine.cancel(operation, now));
                self.enter(index, Stage::Over);
            }
            Stage::Holding(lock) => self.release(index, lock),
            Stage::Planned | Stage::Releasing | Stage::Over => {}
        }
    }

    fn release(&mut self, index: usize, lock: LockId) {
        self.record_quorums();
        let operation = self.world.release(index, lock);
        self.oracle.released(index, lock);
        let Some(operation) = operation else {
            return self.enter(index, Stage::Over);
        };

        self.oracle
            .started(index, operation, OperationKind::Release, Instant::MAX);
        self.enter(index, Stage::Releasing);
        if index == 0 && self.breakage == Some(Breakage::MisleadingServers) {
            self.mislead(index);
        }
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the general oracle checks the other events"
    )]
    pub(super) fn on_event(&mut self, index: usize, event: &Event) {
        match event {
            Event::Acquired { lock, .. } => {
                self.record_grant(index, *lock);
                self.enter(index, Stage::Holding(*lock));
                if self.jobs[index].hold < FOR_EVER {
                    self.schedule(self.jobs[index].hold, Action::Finish(index));
                }
            }
            Event::Released { outcome, .. } => {
                self.check_release(index, *outcome);
                self.enter(index, Stage::Over);
            }
            Event::AcquireFailed { .. } | Event::Lost { .. } => self.enter(index, Stage::Over),
            _ => {}
        }
    }
}

//! The work of a run: what each job asks for, and what it does with its lock.

use super::rules::LONG_FREE;
use super::{Action, Run};
use crate::simulate::oracle::{Mark, OperationKind};
use crate::simulate::{Dice, Lane};
use redlock_core::election::Candidate;
use redlock_core::{
    AcquireError, AcquireRequest, Client, Event, Instant, LockId, OperationId, ReleaseOutcome,
};
use std::time::Duration;

/// Longer than all jobs of a run together.
const WAIT: Duration = Duration::from_secs(300);

const LONGEST_SHORT_WAIT: Duration = Duration::from_secs(2);
const AT_LEAST: Duration = Duration::from_millis(150);

/// Long enough for a rival to join the queues.
const JOIN_TIME: Duration = Duration::from_millis(500);

/// The lock type of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Exclusive,
    /// Readers compete with writers.
    Shared,
    /// Locks on two keys compete with locks on the first.
    MultiKey,
    Semaphore {
        slots: usize,
    },
    Election,
}

impl Kind {
    pub(super) fn draw(dice: &mut Dice<'_>) -> Self {
        match dice.below(10) {
            0..=2 => Self::Exclusive,
            3 | 4 => Self::Shared,
            5 | 6 => Self::MultiKey,
            7 | 8 => Self::Semaphore {
                slots: dice.pick(&[2, 5, 7]),
            },
            _ => Self::Election,
        }
    }

    pub(super) fn names(self) -> Vec<String> {
        match self {
            Self::Exclusive | Self::Shared | Self::Election => vec!["job".into()],
            Self::MultiKey => vec!["job".into(), "{job}2".into()],
            Self::Semaphore { slots } => (0..slots).map(|slot| format!("slot:{slot}")).collect(),
        }
    }

    /// Returns how many holders it takes to make a writer wait.
    pub(super) const fn capacity(self) -> usize {
        if let Self::Semaphore { slots } = self {
            slots
        } else {
            1
        }
    }

    pub(super) const fn feature(self) -> &'static str {
        match self {
            Self::Exclusive => "lasting fault: exclusive",
            Self::Shared => "lasting fault: shared",
            Self::MultiKey => "lasting fault: multi-key",
            Self::Semaphore { .. } => "lasting fault: semaphore",
            Self::Election => "lasting fault: election",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// An ordinary job, which `left` more of its client follow.
    Turn { left: usize },
    /// Closes its client while it holds the lock and the next client waits.
    Closing,
    /// Holds the lock as a majority becomes faulty, and then releases it.
    HolderInOutage,
    /// Waits behind that holder, until long after its keys have expired.
    WaiterInOutage,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Waiting,
    Holding(LockId),
    Extending(LockId),
    Adopting,
    ExtendingByToken(String),
    ReleasingByToken,
    Closing,
    Over,
}

#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) client: usize,
    pub(super) role: Role,
    pub(super) mark: Mark,
    pub(super) stage: Stage,
    /// When its stage began.
    pub(super) since: Instant,
    /// When the servers last showed a reason for it to wait.
    pub(super) blocked_at: Instant,
    /// The keys of its lock, once it has one.
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) is_reader: bool,
    pub(super) may_time_out: bool,
    /// Whether the healthy nodes had its lock as it sent the release.
    was_intact: bool,
    /// Its latest operation.
    operation: OperationId,
}

impl Run<'_> {
    pub(super) fn arrive(&mut self, client: usize, role: Role) -> Option<()> {
        let wait = match role {
            Role::Turn { .. } if self.dice.chance(self.plan.short_waits) => {
                self.dice.up_to(LONGEST_SHORT_WAIT)
            }
            Role::WaiterInOutage => JOIN_TIME * 2 + self.plan.ttl + LONG_FREE,
            Role::Turn { .. } | Role::Closing | Role::HolderInOutage => WAIT,
        };
        let entropy = self.world.entropy();
        let request = self.request(client, entropy)?.wait(wait);
        let is_reader = request.is_shared();

        let operation = if matches!(self.plan.kind, Kind::Semaphore { .. }) {
            self.oracle
                .acquire_any(&mut self.world, client, request, Instant::MAX)?
        } else {
            self.oracle
                .acquire(&mut self.world, client, request, entropy, Instant::MAX)?
        };

        let now = self.world.now();
        self.jobs.push(Job {
            client,
            role,
            mark: Mark::new(entropy),
            stage: Stage::Waiting,
            since: now,
            blocked_at: now,
            keys: Vec::new(),
            is_reader,
            may_time_out: wait < WAIT,
            was_intact: false,
            operation,
        });
        self.enter(self.jobs.len() - 1, Stage::Waiting);
        Some(())
    }

    fn request(&mut self, client: usize, entropy: [u8; 16]) -> Option<AcquireRequest> {
        let mut names = self.plan.kind.names();
        if self.plan.kind == Kind::MultiKey && self.dice.chance(25) {
            names.truncate(1);
        }

        let mut request = AcquireRequest::all(names, entropy)
            .ttl(self.plan.ttl)
            .auto_renew(WAIT);
        if self.plan.kind == Kind::Shared && self.dice.chance(60) {
            return Some(request.shared());
        }
        if self.dice.chance(self.plan.fenced) {
            request = request.fenced();
        }
        if self.plan.kind == Kind::Election {
            let mut candidate = Candidate::new(self.world.client(client)?.config());
            return candidate.campaign(request, self.world.now());
        }
        if self.dice.chance(10) {
            request = request.at_least(AT_LEAST);
        }
        Some(request)
    }

    fn enter(&mut self, index: usize, stage: Stage) {
        let job = &mut self.jobs[index];
        job.stage = stage;
        job.since = self.world.now();
        self.timeline.note(job.since, Lane::Client(job.client), || {
            format!(
                "job {index} {:?}, {:?}: {:?}",
                job.mark, job.role, job.stage
            )
        });
    }

    fn end(&mut self, index: usize) {
        self.enter(index, Stage::Over);

        let Job { client, role, .. } = self.jobs[index];
        if let Role::Turn { left: left @ 1.. } = role {
            let role = Role::Turn { left: left - 1 };
            let delay = Duration::from_millis(self.dice.pick(&[0, 7, 100]));
            self.schedule(delay, Action::Arrive { client, role });
        }
    }

    fn on_granted(&mut self, index: usize, lock: LockId) -> Option<()> {
        let Job { client, role, .. } = self.jobs[index];
        let view = self.world.client(client)?.lock(lock)?;
        self.jobs[index].keys = view.keys().iter().map(|key| key.to_vec()).collect();
        self.check_grant(index);
        self.enter(index, Stage::Holding(lock));

        match role {
            Role::Turn { .. } => {
                let hold = self.draw_hold();
                let action = if self.dice.chance(25) {
                    Action::Extend(index)
                } else {
                    Action::Finish(index)
                };
                self.schedule(hold, action);
            }
            Role::Closing => {
                self.arrive(client + 1, Role::Turn { left: 0 });
                let hold = self.dice.up_to(JOIN_TIME);
                self.schedule(hold, Action::Finish(index));
            }
            Role::HolderInOutage => {
                self.arrive(client + 1, Role::WaiterInOutage);
                let delay = self.dice.up_to(JOIN_TIME);
                self.schedule_outage(delay);
                self.schedule(JOIN_TIME, Action::Finish(index));
            }
            Role::WaiterInOutage => self.finish(index),
        }
        Some(())
    }

    fn draw_hold(&mut self) -> Duration {
        // This lock survives only through its renewals.
        if self.dice.chance(2) {
            return self.plan.ttl + JOIN_TIME;
        }
        let longest = Duration::from_millis(self.dice.pick(&[0, 20, 300]));
        self.dice.up_to(longest)
    }

    pub(super) fn extend(&mut self, index: usize) {
        let Stage::Holding(lock) = self.jobs[index].stage else {
            return;
        };
        if !self.is_on_healthy_nodes(index) {
            return self.finish(index);
        }

        let client = self.jobs[index].client;
        let ttl = self.plan.ttl;
        let started = self
            .world
            .with_client(client, |engine, now| engine.extend(lock, ttl, now));
        let Some(Ok(operation)) = started else {
            return self.violate("survival", format!("job {index} got {started:?}"));
        };

        self.track(index, operation, OperationKind::Extend);
        self.enter(index, Stage::Extending(lock));
    }

    /// Records an operation that must end within one node timeout.
    fn track(&mut self, index: usize, operation: OperationId, kind: OperationKind) {
        let client = self.jobs[index].client;
        let until = self.world.now().saturating_add(self.node_timeout());
        self.oracle.started(client, operation, kind, until);
        self.jobs[index].operation = operation;
    }

    pub(super) fn finish(&mut self, index: usize) {
        let Job {
            client,
            role,
            is_reader,
            stage: Stage::Holding(lock),
            ..
        } = self.jobs[index]
        else {
            return;
        };

        if role == Role::Closing {
            self.world.with_client(client, Client::close);
            self.oracle.crashed(client);
            return self.enter(index, Stage::Closing);
        }

        let may_transfer = !is_reader && matches!(role, Role::Turn { .. });
        if may_transfer && self.dice.chance(self.plan.transfers) && self.is_on_healthy_nodes(index)
        {
            if self.transfer(index, lock).is_none() {
                self.violate("survival", format!("job {index} cannot transfer its lock"));
            }
            return;
        }

        self.jobs[index].was_intact = self.is_on_healthy_nodes(index);
        if let Some(operation) = self.world.release(client, lock) {
            self.track(index, operation, OperationKind::Release);
        }
        self.oracle.released(client, lock);
        self.end(index);
    }

    /// Moves a job to a client that adopts its lock, or that extends and releases it by token.
    fn transfer(&mut self, index: usize, lock: LockId) -> Option<()> {
        let holder = self.jobs[index].client;
        let token = self.oracle.detach(&mut self.world, holder, lock)?;

        // Client 0 may have closed.
        let client = 1 + self.dice.index(self.plan.clients - 1);
        self.jobs[index].client = client;
        if self.dice.chance(30) {
            self.use_token(index, &token, Some(self.plan.ttl))?;
            self.enter(index, Stage::ExtendingByToken(token));
            return Some(());
        }

        let options = |request: AcquireRequest| request.wait(WAIT).auto_renew(WAIT);
        let (operation, mark) =
            self.oracle
                .adopt(&mut self.world, client, &token, Instant::MAX, options)?;
        self.jobs[index].operation = operation;
        self.jobs[index].mark = mark;
        self.enter(index, Stage::Adopting);
        Some(())
    }

    fn use_token(&mut self, index: usize, token: &str, ttl: Option<Duration>) -> Option<()> {
        let job = &mut self.jobs[index];
        job.operation = self
            .oracle
            .use_token(&mut self.world, job.client, token, ttl, WAIT)?;
        Some(())
    }

    fn on_failed(&mut self, index: usize, error: &AcquireError) {
        self.check_failure(index, error);
        self.end(index);
    }

    pub(super) fn on_event(&mut self, client: usize, event: &Event) {
        let is_concerned = |job: &Job| job.client == client && concerns(event, job);
        let Some(index) = self.jobs.iter().position(is_concerned) else {
            return;
        };

        match (event, self.jobs[index].stage.clone()) {
            (Event::Acquired { lock, .. }, _) => _ = self.on_granted(index, *lock),
            (Event::AcquireFailed { error, .. }, Stage::Waiting) => self.on_failed(index, error),
            (Event::Extended { .. }, Stage::Extending(lock)) => {
                self.enter(index, Stage::Holding(lock));
                self.finish(index);
            }
            (Event::ExtendedByToken { result: Ok(_), .. }, Stage::ExtendingByToken(token)) => {
                self.use_token(index, &token, None);
                self.enter(index, Stage::ReleasingByToken);
            }
            (Event::ReleasedByToken { result: Ok(_), .. } | Event::Closed, _) => self.end(index),
            (Event::Released { .. }, _) => {
                self.violate("false-loss", format!("job {index} got {event:?}"));
            }
            _ => self.violate("survival", format!("job {index} got {event:?}")),
        }
    }
}

/// Returns whether an event of the job's client ends the job's stage, or breaks a rule.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the general oracle checks the other events"
)]
fn concerns(event: &Event, job: &Job) -> bool {
    match event {
        Event::Acquired { operation, .. }
        | Event::AcquireFailed { operation, .. }
        | Event::Extended { operation, .. }
        | Event::ExtendFailed { operation, .. }
        | Event::ExtendedByToken { operation, .. }
        | Event::ReleasedByToken { operation, .. } => *operation == job.operation,
        Event::Lost { lock, .. } => {
            [Stage::Holding(*lock), Stage::Extending(*lock)].contains(&job.stage)
        }
        Event::Released {
            operation,
            outcome: ReleaseOutcome::NotMine,
            ..
        } => job.was_intact && *operation == job.operation,
        Event::Closed => job.stage == Stage::Closing,
        _ => false,
    }
}

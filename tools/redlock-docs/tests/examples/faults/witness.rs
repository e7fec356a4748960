//! The work that every example guards, and the record of when it ran.

use super::stand_ins;
use anyhow::{Result, ensure};
use redlock_sim::ManualClock;
use std::mem::DropGuard;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio_util::task::TaskTracker;

#[derive(Clone)]
pub(super) enum Clock {
    Tokio { start: tokio::time::Instant },
    Manual(ManualClock),
}

impl Clock {
    pub(super) fn now(&self) -> Duration {
        match self {
            Self::Tokio { start } => start.elapsed(),
            Self::Manual(clock) => Duration::from_millis(clock.now().as_millis()),
        }
    }
}

/// How each step of a process behaves.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    duration: Duration,
    /// Whether dropping the step's future stops it.
    yields: bool,
    times_out: bool,
}

impl Plan {
    pub(super) const fn yielding(duration: Duration) -> Self {
        Self {
            duration,
            yields: true,
            times_out: false,
        }
    }

    pub(super) const fn blocking(duration: Duration) -> Self {
        Self {
            yields: false,
            ..Self::yielding(duration)
        }
    }

    pub(super) const fn timing_out(duration: Duration) -> Self {
        Self {
            times_out: true,
            ..Self::yielding(duration)
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Step {
    process: usize,
    fence: Option<u64>,
    pub(super) start: Duration,
    end: Duration,
    was_stopped: bool,
}

impl Step {
    /// Returns whether a store that has seen this step's token rejects the other's.
    pub(super) fn fences_off(&self, earlier: &Self) -> bool {
        earlier.fence.is_some() && self.fence > earlier.fence
    }
}

#[derive(Clone)]
pub(super) struct Witness {
    pub(super) clock: Clock,
    steps: Arc<Mutex<Vec<Step>>>,
}

impl Witness {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            steps: Arc::default(),
        }
    }

    fn steps(&self) -> MutexGuard<'_, Vec<Step>> {
        self.steps.lock().unwrap()
    }

    pub(super) fn first_step(&self, process: usize) -> Option<Step> {
        let steps = self.steps();
        steps.iter().find(|step| step.process == process).copied()
    }

    pub(super) fn was_stopped(&self, process: usize) -> bool {
        let steps = self.steps();
        steps
            .iter()
            .any(|step| step.process == process && step.was_stopped)
    }

    pub(super) fn is_working(&self, process: usize) -> bool {
        let now = self.clock.now();
        let steps = self.steps();
        steps
            .iter()
            .any(|step| step.process == process && now < step.end)
    }

    /// Ends the running step of a process.
    pub(super) fn stop(&self, process: usize) {
        let now = self.clock.now();
        for step in self.steps().iter_mut() {
            if step.process == process && now < step.end {
                step.end = now;
                step.was_stopped = true;
            }
        }
    }

    pub(super) fn check_at_most(&self, capacity: usize) -> Result<()> {
        let steps = self.steps();
        for now in steps.iter().map(|step| step.start) {
            let is_running = |step: &&Step| (step.start..step.end).contains(&now);
            let running = steps.iter().filter(is_running).count();
            ensure!(running <= capacity, "{running} steps overlap at {now:?}");
        }
        Ok(())
    }
}

/// The reader's work in one process.
#[derive(Clone)]
pub(super) struct Work {
    pub(super) witness: Witness,
    pub(super) process: usize,
    pub(super) plan: Plan,
    /// The tracker that the process's shutdown waits for.
    pub(super) tasks: TaskTracker,
}

impl Work {
    /// Runs one async step.
    pub(super) async fn run(self, fence: Option<u64>) -> Result<()> {
        let result = self.record(fence);
        let duration = self.plan.duration;
        let _stop = DropGuard::new(self, |work| {
            if work.plan.yields {
                work.witness.stop(work.process);
            }
        });

        tokio::time::sleep(duration).await;
        result
    }

    /// Runs one blocking step.
    pub(super) fn block(&self, fence: Option<u64>) -> Result<()> {
        let result = self.record(fence);
        match &self.witness.clock {
            Clock::Tokio { .. } => stand_ins::block_for(self.plan.duration),
            Clock::Manual(clock) => clock.sleep(self.plan.duration),
        }
        result
    }

    /// Records a step that starts now, and returns the result that it will have.
    fn record(&self, fence: Option<u64>) -> Result<()> {
        let start = self.witness.clock.now();
        self.witness.steps().push(Step {
            process: self.process,
            fence,
            start,
            end: start + self.plan.duration,
            was_stopped: false,
        });

        ensure!(!self.plan.times_out, "the request timed out");
        Ok(())
    }
}

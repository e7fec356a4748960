//! The rules that every script must satisfy, besides those of the oracle. The crate's README lists
//! them with their preconditions.
//!
//! A precondition comes from the script, the recorded faults or the servers' data. It never comes
//! from the engine's events, with which an engine could excuse its own mistake.

mod cleanup;
mod holder;
mod order;
mod progress;
mod verdict;

pub(super) use self::order::Position;
use super::job::{Job, Stage};
use super::runner::Run;
use super::stored::Item;
use crate::simulate::Rule;
use redlock_core::Instant;
use std::fmt::Display;
use std::time::Duration;

/// What the rules remember between steps.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// Since when the lock has had room for a waiter, without any grant.
    free_since: Instant,
    /// When the latest lock that was released within its `at_least` period expires.
    kept_until: Option<Instant>,
    traffic: progress::Traffic,
    streak: Option<progress::Streak>,
    openings: Vec<order::Opening>,
    tries: Option<verdict::Tries>,
}

impl Run<'_> {
    pub(super) fn violate(&mut self, rule: Rule, what: impl Display) {
        let now = self.world.now();
        let kind = self.script.kind;
        let text = format!("{what}, at {now:?} ({kind:?})");
        self.oracle.violations.add(rule, text);
    }

    fn elapsed(&self, since: Instant) -> Duration {
        self.world.now().saturating_duration_since(since)
    }

    fn owner_index(&self, item: Item) -> Option<usize> {
        self.owners.get(&item.token?.mark()).copied()
    }

    /// Returns the job that has stored an item.
    pub(super) fn owner(&self, item: Item) -> Option<&Job> {
        Some(&self.jobs[self.owner_index(item)?])
    }

    fn has_polling_client(&self) -> bool {
        self.script.site.clients.iter().any(|client| client.polls)
    }

    /// Checks the time since the last step. Call it before the step's results are recorded.
    pub(super) fn check_elapsed_time(&mut self) {
        self.check_idle_time();
        self.check_durations();
        self.check_traffic();
        self.check_cleanup();
    }

    /// Call after each step, once the stored data is up to date.
    pub(super) fn record_state(&mut self) {
        self.record_intact_locks();
        self.record_positions();
    }

    /// Checks the grant of a job that is still waiting.
    pub(super) fn check_grant(&mut self, index: usize, deadline: Instant) {
        self.check_exclusion(index);
        self.check_periods(index, deadline);
        self.check_order(index);
        self.record_unknown_waiters(index);
        self.record_progress();
        self.count_winner();
        self.count_parked(index, "crowd: parked caller granted");
    }

    /// Call when a job no longer wants the lock.
    pub(super) fn on_end(&mut self, index: usize) {
        self.check_streak(index);
        self.record_minimum_duration(index);
        self.record_missed_turn(index);
    }

    pub(super) fn check_end(&mut self) {
        if let Some(index) = self.jobs.iter().position(|job| job.stage != Stage::Over) {
            self.violate(Rule::Interface, format!("job {index} never ends"));
        }
    }
}

fn before(at: Instant, span: Duration) -> Instant {
    let since_start = at.saturating_duration_since(Instant::ZERO);
    Instant::ZERO.saturating_add(since_start.saturating_sub(span))
}

//! When a lock must be free again, and what a release may report.
//!
//! The rules use the servers' data, and the calls and results of the jobs.

use super::Run;
use super::jobs::{Job, Stage};
use super::plan::{Kind, Phase};
use super::stored::client_of;
use crate::simulate::oracle::MARKER;
use redlock_core::{Instant, LockId, ReleaseOutcome};
use std::fmt::Display;
use std::time::Duration;

/// How long a client may keep others out after the fault and its own job have ended.
const CLEANUP_TIME: Duration = Duration::from_secs(1);

/// The longest node timeout. A key with a shorter TTL may expire before its release arrives.
const RELEASE_MILLIS: i64 = 1_000;

/// What has happened to a job's lock between its grant and its release.
#[derive(Clone, Debug)]
pub(super) struct Grant {
    pub(super) keys: Vec<Vec<u8>>,
    /// The client's value that a quorum had at the grant.
    pub(super) value: Option<Vec<u8>>,
    /// Whether a quorum has had all its keys throughout.
    pub(super) is_intact: bool,
    /// When another client was last granted one of its names.
    overtaken_at: Option<Instant>,
}

impl Run<'_> {
    pub(super) fn violate(&mut self, rule: &str, what: impl Display) {
        let now = self.world.now();
        let text = format!(
            "{rule}: {what} at {now:?}, after a brief fault ({:?})",
            self.plan
        );
        self.oracle.violations.push(text);
    }

    /// Returns from when nothing of the job may keep others out, or `None` during the job or a
    /// fault.
    pub(super) fn cleanup_deadline(&self, job: &Job) -> Option<Instant> {
        let since = job.finished_at?.max(self.healed_at?);
        // A hung server counts the rest of `at_least` from when it runs the release.
        Some(since.saturating_add(self.plan.at_least + CLEANUP_TIME))
    }

    pub(super) fn check_cleanup(&mut self) {
        let now = self.world.now();
        let is_due = |job: &Job| self.cleanup_deadline(job).is_some_and(|at| now >= at);
        if let Some(leftovers) = self.find_leftovers(is_due) {
            self.violate("cleanup", format!("{leftovers:?} keep others out"));
        }
    }

    /// Describes what the idle clients have left, if the other nodes are too few for a quorum.
    pub(super) fn find_leftovers(&self, is_idle: impl Fn(&Job) -> bool) -> Option<Vec<String>> {
        // A node refuses a multi-key lock if any of its keys is taken. Slots are separate locks.
        let keys_per_lock = if self.plan.kind == Kind::Semaphore {
            1
        } else {
            self.keys.len()
        };

        for keys in self.keys.chunks(keys_per_lock) {
            let on_node = |node| {
                keys.iter()
                    .find_map(|key| self.leftover(node, key, &is_idle))
            };
            let leftovers: Vec<String> = (0..self.site.len()).filter_map(on_node).collect();
            if self.site.len() - leftovers.len() < self.quorum() {
                return Some(leftovers);
            }
        }
        None
    }

    fn leftover(&self, node: usize, key: &[u8], is_idle: impl Fn(&Job) -> bool) -> Option<String> {
        let is_left = |value: &&Vec<u8>| {
            let job = client_of(value).and_then(|client| self.jobs.get(client));
            job.is_some_and(&is_idle) && !self.is_stranded(value)
        };
        let describe =
            |what: &str, value: &[u8]| format!("{what} {} on node {node}", value.escape_ascii());

        let holders = self.holders(node, key);
        if let Some(value) = holders.iter().find(is_left) {
            return Some(describe("key", value));
        }
        if let Some(value) = self.waiters(node, key).iter().find(is_left) {
            return Some(describe("entry", value));
        }

        // A marker without leases names no client, but refuses all others.
        let readers = || self.jobs.iter().filter(|job| job.is_reader);
        let are_readers_idle = readers().next().is_some() && readers().all(&is_idle);
        let is_left_marker = are_readers_idle
            && holders.is_empty()
            && self.value(node, key).as_deref() == Some(MARKER);
        is_left_marker.then(|| describe("marker", MARKER))
    }

    /// Records the queue entries of the clients whose commands a migrating slot has refused.
    pub(super) fn record_stranded_entries(&mut self) {
        for client in 0..self.oracle.clients() {
            if self.oracle.refused_at(client).is_none() {
                continue;
            }

            for node in (0..self.site.len()).filter(|it| self.site.is_cluster(&self.world, *it)) {
                for key in &self.keys {
                    for value in self.waiters(node, key) {
                        if client_of(&value) == Some(client) {
                            self.stranded.insert(value, self.world.now());
                        }
                    }
                }
            }
        }
    }

    /// Returns whether the value is such an entry, or a reservation that one has just got. Its
    /// client has the usual time to return the reservation.
    fn is_stranded(&self, value: &[u8]) -> bool {
        let seen_at = self.stranded.get(value);
        seen_at.is_some_and(|at| self.world.now() < at.saturating_add(CLEANUP_TIME))
    }

    pub(super) fn record_grant(&mut self, index: usize, lock: LockId) {
        let Some(view) = self.world.client(index).and_then(|it| it.lock(lock)) else {
            return;
        };
        let keys: Vec<Vec<u8>> = view.keys().iter().map(|key| key.to_vec()).collect();

        let is_reader = self.jobs[index].is_reader;
        for other in &mut self.jobs {
            if let Stage::Holding(_) = other.stage
                && !(is_reader && other.is_reader)
                && let Some(grant) = &mut other.grant
                && grant.keys.iter().any(|key| keys.contains(key))
            {
                grant.overtaken_at = Some(self.world.now());
            }
        }

        // A node may still have the value of an earlier attempt.
        let value = (0..self.site.len())
            .flat_map(|node| self.holders(node, &keys[0]))
            .find(|value| client_of(value) == Some(index) && self.is_on_quorum(&keys, value));
        self.jobs[index].grant = Some(Grant {
            is_intact: value.is_some(),
            overtaken_at: None,
            keys,
            value,
        });
    }

    /// Records which held locks are no longer on a quorum.
    pub(super) fn record_quorums(&mut self) {
        for index in 0..self.jobs.len() {
            let job = &self.jobs[index];
            if let Stage::Holding(_) = job.stage
                && let Some(grant) = &job.grant
                && let Some(value) = &grant.value
                && !self.is_on_quorum(&grant.keys, value)
                && let Some(grant) = &mut self.jobs[index].grant
            {
                grant.is_intact = false;
            }
        }
    }

    fn is_on_quorum(&self, keys: &[Vec<u8>], value: &[u8]) -> bool {
        let has_key = |node: usize, key: &[u8]| {
            self.pttl(node, key) > Some(RELEASE_MILLIS)
                && self.holders(node, key).iter().any(|it| it == value)
        };
        let has_lock = |node: &usize| keys.iter().all(|key| has_key(*node, key));
        (0..self.site.len()).filter(has_lock).count() >= self.quorum()
    }

    pub(super) fn check_release(&mut self, index: usize, outcome: ReleaseOutcome) {
        let Some(grant) = self.jobs[index].grant.clone() else {
            return;
        };
        // The adapters return `Ok` for every other outcome.
        let reports_loss = outcome == ReleaseOutcome::NotMine;

        if grant.is_intact {
            if self.healed_at.is_none() {
                self.oracle.coverage.hit("intact lock released in a fault");
            }
            if reports_loss {
                let what = format!("client {index} got {outcome:?} for a lock on a quorum");
                self.violate("false-loss", what);
            }
        }

        // In the other phases, a fault may keep a node that had the lock from answering.
        if self.plan.phase == Phase::Work && self.must_report_loss(&grant) {
            self.count_loss(&grant);
            if !reports_loss {
                let what = format!("client {index} got {outcome:?} after another client's grant");
                self.violate("hidden-loss", what);
            }
        }
    }

    /// Returns whether another client was granted one of the names, and the servers still show it.
    /// A later repair can give the lock a quorum again, which then confirms renewals too.
    fn must_report_loss(&self, grant: &Grant) -> bool {
        let (Some(since), Some(value)) = (grant.overtaken_at, &grant.value) else {
            return false;
        };
        !self.was_set_since(value, since)
    }

    fn count_loss(&mut self, grant: &Grant) {
        let coverage = &mut self.oracle.coverage;
        coverage.hit("release after another grant");
        if grant.keys.len() > 1 {
            coverage.hit("multi-key release after another grant");
        }
        if !self.absent.is_empty() {
            coverage.hit("key lost on a bare majority");
        }
    }
}

//! What a healthy majority must provide, and when a lock may be reported as busy.
//!
//! The rules use the servers' data, the traffic and the results that callers get.

use super::Run;
use super::jobs::{Job, Role, Stage};
use crate::simulate::oracle::{MARKER, Mark, readers};
use redlock_core::{AcquireError, Instant};
use redlock_sim::Server;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

/// How long a job may wait while the lock has room for it, without any job getting a grant.
const MAX_IDLE: Duration = Duration::from_secs(4);

/// The same if clients poll. Only random delays resolve their split votes, and each split can wait
/// a node timeout for a slow or hung node.
const MAX_IDLE_WITH_POLLING: Duration = Duration::from_secs(20);

/// How many commands may be sent between two grants, for each task, key and node.
const MAX_COMMANDS: usize = 250;

/// How many commands a client needs to replace a closed connection.
const HANDSHAKE_COMMANDS: usize = 6;

/// A lock that has been free for this long must not be reported as busy. The manual allows 2.5 s
/// for a lost notification, and 4 s for giving up hung connections.
pub(super) const LONG_FREE: Duration = Duration::from_millis(6_500);

/// What has happened since the last grant.
pub(super) struct Progress {
    /// Since when a job has been waiting although the lock has room for it.
    idle_since: Option<Instant>,
    /// How many commands the clients had sent at the last grant.
    commands: usize,
    /// How many times a server has forced a client to reconnect.
    pub(super) reconnects: usize,
}

impl Progress {
    pub(super) const START: Self = Self {
        idle_since: None,
        commands: 0,
        reconnects: 0,
    };
}

impl Run<'_> {
    pub(super) fn violate(&mut self, rule: &str, what: impl Display) {
        let now = self.world.now();
        let text = format!(
            "{rule}: {what} at {now:?}, with lasting faults ({:?})",
            self.plan
        );
        self.oracle.violations.push(text);
    }

    pub(super) fn node_timeout(&self) -> Duration {
        let engine = self.world.client(0);
        engine.map_or(Duration::ZERO, |it| {
            it.config().node_timeout_for(self.plan.ttl)
        })
    }

    fn elapsed(&self, since: Instant) -> Duration {
        self.world.now().saturating_duration_since(since)
    }

    /// Checks the limits on time and commands. Call it before the events of a step are handled.
    pub(super) fn check_progress(&mut self) {
        let max_idle = if self.plan.polling > 0 {
            MAX_IDLE_WITH_POLLING
        } else {
            MAX_IDLE
        };
        if let Some(since) = self.progress.idle_since
            && self.elapsed(since) > max_idle
        {
            self.violate(
                "progress",
                format!("no grant of a free lock since {since:?}"),
            );
        }

        let is_late = |job: &Job| self.elapsed(job.since) > self.time_limit(&job.stage);
        if let Some(index) = self.jobs.iter().position(is_late) {
            let stage = self.jobs[index].stage.clone();
            self.violate("time", format!("job {index} is still in {stage:?}"));
        }

        let commands = self.oracle.commands - self.progress.commands;
        let for_locks = MAX_COMMANDS * self.tasks() * self.keys.len() * self.site.len();
        if commands > for_locks + HANDSHAKE_COMMANDS * self.progress.reconnects {
            self.violate("spin", format!("{commands} commands without a grant"));
        }
    }

    fn time_limit(&self, stage: &Stage) -> Duration {
        match stage {
            Stage::Extending(_) | Stage::Closing => self.node_timeout(),
            Stage::Adopting | Stage::ExtendingByToken(_) | Stage::ReleasingByToken => MAX_IDLE,
            Stage::Waiting | Stage::Holding(_) | Stage::Over => Duration::MAX,
        }
    }

    /// Records whether the waiting jobs have a reason to wait.
    pub(super) fn record_progress(&mut self) {
        let now = self.world.now();
        let needs_grant =
            |job: &Job| matches!(job.stage, Stage::Waiting) && job.role != Role::WaiterInOutage;
        let holders = self.jobs.iter().filter(|job| has_lock(job)).count();
        if holders < self.plan.kind.capacity() && self.jobs.iter().any(needs_grant) {
            self.progress.idle_since.get_or_insert(now);
        } else {
            self.progress.idle_since = None;
        }

        for index in 0..self.jobs.len() {
            let job = &self.jobs[index];
            if job.stage == Stage::Waiting && job.may_time_out && self.is_blocked(job) {
                self.jobs[index].blocked_at = now;
            }
        }
    }

    /// Returns whether another job's key or reservation, or a stray key, is in the job's way.
    fn is_blocked(&self, job: &Job) -> bool {
        // In an outage, a quorum may need any node.
        let matters =
            |node: &usize| job.role == Role::WaiterInOutage || self.healthy.contains(node);
        // The key of the job's own earlier attempt blocks it too, if the node denies its release.
        let can_release = |node: usize, key: &[u8]| {
            self.has_key(job, node, key) && !self.denying_releases.contains(&node)
        };
        let is_taken = |key: &&Vec<u8>| {
            let mut nodes = (0..self.site.len()).filter(matters);
            nodes.any(|node| self.value(node, key).is_some() && !can_release(node, key))
        };
        self.keys.iter().filter(is_taken).count() >= self.plan.kind.capacity()
    }

    /// Checks that a grant shares no key with a holder. The general oracle does not see slots.
    pub(super) fn check_grant(&mut self, index: usize) {
        let job = &self.jobs[index];
        let conflicts = |other: &Job| {
            matches!(other.stage, Stage::Holding(_) | Stage::Extending(_))
                && !(job.is_reader && other.is_reader)
                && other.keys.iter().any(|key| job.keys.contains(key))
        };
        if let Some(other) = self.jobs.iter().position(conflicts) {
            self.violate("two holders", format!("jobs {other} and {index}"));
        }

        self.progress = Progress {
            commands: self.oracle.commands,
            ..Progress::START
        };
    }

    pub(super) fn check_failure(&mut self, index: usize, error: &AcquireError) {
        let job = &self.jobs[index];
        if job.role == Role::WaiterInOutage {
            self.oracle.coverage.hit("wait ended by a lasting outage");
        }

        if !job.may_time_out {
            self.violate("progress", format!("job {index} got {error}"));
        } else if error.is_contended() && self.elapsed(job.blocked_at) > LONG_FREE {
            let since = job.blocked_at;
            self.violate(
                "busy",
                format!("free since {since:?}, but job {index} got {error}"),
            );
        }
    }

    /// Returns whether the healthy nodes have the job's lock. Its grant may have relied on a faulty
    /// node, and until the repair no healthy quorum can extend or transfer it.
    pub(super) fn is_on_healthy_nodes(&self, index: usize) -> bool {
        let job = &self.jobs[index];
        let has_keys = |node: &usize| job.keys.iter().all(|key| self.has_key(job, *node, key));

        // A node may still have keys of the job's earlier attempts, which have other values.
        let mut values = BTreeSet::new();
        for node in &self.healthy {
            values.extend(job.keys.iter().map(|key| self.value(*node, key)));
        }
        values.len() == 1 && self.healthy.iter().all(has_keys)
    }

    fn has_key(&self, job: &Job, node: usize, key: &[u8]) -> bool {
        let is_own = |value: &[u8]| Mark::of(value) == Some(job.mark);
        let Some(value) = self.value(node, key) else {
            return false;
        };
        if value != MARKER {
            return is_own(&value);
        }

        let leases = readers(key, self.site.is_cluster(&self.world, node));
        let mut leases = self.primary(node, key).members(&leases, self.world.now());
        leases.any(|(value, _)| is_own(value))
    }

    pub(super) fn value(&self, node: usize, key: &[u8]) -> Option<Vec<u8>> {
        self.primary(node, key).value(key, self.world.now())
    }

    fn primary(&self, node: usize, key: &[u8]) -> &Server {
        &self.world.servers()[self.site.primaries(&self.world, node, key)[0]]
    }
}

const fn has_lock(job: &Job) -> bool {
    !matches!(job.stage, Stage::Waiting | Stage::Over)
}

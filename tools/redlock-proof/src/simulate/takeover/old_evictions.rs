//! An old event refuses no lock, once a client has seen it and its guard has ended (R25, R37).
//!
//! The earlier clients end first, so that only one *witness* can date the eviction: an idle client,
//! or one that connects later. Neither a change of the policy nor a restart then starts the guard again.

use super::rivals::{FIRST_ATTEMPT, NOTICE};
use super::{LONG_AT_LEAST, Run};
use crate::simulate::oracle::Victims;
use crate::simulate::site::{EVICTION_DATE, MIN_GUARD, POLICY_INTERVAL, guard_time};
use crate::simulate::{Breakage, Rule};
use redlock_core::{AcquireRequest, Config, NodeId, OperationId};
use std::time::Duration;

/// How often a run looks whether what it waits for has happened.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time in which an idle client notices an eviction, and stores its date.
const IDLE_NOTICE: Duration = POLICY_INTERVAL.saturating_add(Duration::from_secs(1));

impl Run<'_> {
    pub(super) fn check_old_eviction(&mut self) -> Option<()> {
        for client in 0..self.oracle.clients() {
            self.end_client(client);
        }

        let mut idle = Some(self.connect_to_evicting_servers()?);
        if let Some(client) = idle.take_if(|_| self.dice.chance(50)) {
            self.end_client(client);
        }
        if self.breakage == Some(Breakage::DeniedDates) || self.dice.chance(25) {
            self.deny_dates();
        }

        self.evict(Victims::OtherData);
        self.witness(idle)?;
        if self.dice.chance(40) && self.evict(Victims::OnlyTheDate) {
            self.count("eviction: date evicted");
            self.witness(idle)?;
        }
        self.pass(guard_time(MIN_GUARD, false));

        if let Some(client) = idle {
            self.check_announcements(client, false, Duration::ZERO);
            self.expect_grant(client, Duration::ZERO, MIN_GUARD, FIRST_ATTEMPT)?;
        }
        self.count(if self.denies_dates {
            "eviction: date denied"
        } else {
            "eviction: dated"
        });
        self.check_new_client()?;

        match (self.dice.below(100), idle) {
            (0..30, _) => self.check_end_of_policy(),
            (30..70, Some(client)) => self.check_restart(client),
            _ => Some(()),
        }
    }

    /// Checks that servers which no longer evict grant a lock at once, with or without a date.
    fn check_end_of_policy(&mut self) -> Option<()> {
        self.end_policy();
        if self.denies_dates || self.dice.chance(50) {
            self.count("eviction: policy ended without a date");
            self.site.with_data_servers(&mut self.world, |server, now| {
                for key in server.keys(now) {
                    if key.ends_with(EVICTION_DATE.as_bytes()) {
                        server.remove(&key, now);
                    }
                }
            });
        } else {
            self.count("eviction: policy ended");
        }

        let client = self.add_client()?;
        self.expect_grant(client, FIRST_ATTEMPT, MIN_GUARD, FIRST_ATTEMPT)
    }

    /// Checks that a running client takes no restart for an eviction, whose guard would outlast the
    /// restart's for a job with a long `at_least`.
    fn check_restart(&mut self, client: usize) -> Option<()> {
        self.count("eviction: restart afterwards");
        self.pass(guard_time(LONG_AT_LEAST, false));
        self.restart_primaries();
        self.pass(NOTICE + self.site.longest_guard(&self.world, MIN_GUARD));

        let entropy = self.world.entropy();
        let request = AcquireRequest::new("{a}job", entropy)
            .at_least(LONG_AT_LEAST)
            .wait(FIRST_ATTEMPT);
        let operation = self.acquire(client, request, entropy)?;
        self.bystanders.insert((client, operation));
        self.expect_result(client, operation, FIRST_ATTEMPT)
    }

    /// Checks that a new client gets a free lock at once. If it cannot date an eviction, its wait
    /// must outlast one guard instead.
    pub(super) fn check_new_client(&mut self) -> Option<usize> {
        let client = self.add_client()?;
        if self.denies_dates && self.breakage != Some(Breakage::DeniedDates) {
            self.expect_grant_after_guard(client)?;
        } else {
            let at_least = self.dice.pick(&[Duration::ZERO, MIN_GUARD]);
            self.expect_grant(client, FIRST_ATTEMPT, at_least, FIRST_ATTEMPT)?;
        }
        Some(client)
    }

    /// Returns a client that has used the lock's servers since they have had a policy that evicts.
    fn connect_to_evicting_servers(&mut self) -> Option<usize> {
        let client = self.check_new_client()?;
        if !self.site.may_evict {
            // The oracle checks that these servers get no request in this time.
            self.count("idle client without evictions");
            self.pass(IDLE_NOTICE);

            self.site.allow_evictions(&mut self.world);
            self.expect_grant(client, FIRST_ATTEMPT, Duration::ZERO, FIRST_ATTEMPT)?;
        }
        Some(client)
    }

    /// Lets the `idle` client see the latest eviction, or else a new one.
    fn witness(&mut self, idle: Option<usize>) -> Option<()> {
        if let Some(client) = idle {
            self.count("eviction: idle client");
            let end = self.world.now().saturating_add(IDLE_NOTICE);
            self.check_announcements(client, true, IDLE_NOTICE);
            self.pass(end.saturating_duration_since(self.world.now()));
            return Some(());
        }

        self.count("eviction: new client");
        self.pass_up_to(MIN_GUARD * 3);
        let client = self.add_client()?;
        if self.dice.chance(50) {
            self.count("eviction: wait outlasted the guard");
            self.expect_grant_after_guard(client)?;
        } else {
            self.count("eviction: wait kept its limit");
            self.expect_end_of_wait(client)?;
        }
        self.end_client(client);
        Some(())
    }

    /// Checks that a chosen wait outlasts the guard that a new client finds.
    fn expect_grant_after_guard(&mut self, client: usize) -> Option<()> {
        let limit = FIRST_ATTEMPT + guard_time(MIN_GUARD, false);
        self.expect_grant(client, FIRST_ATTEMPT, Duration::ZERO, limit)
    }

    fn expect_grant(
        &mut self,
        client: usize,
        wait: Duration,
        at_least: Duration,
        limit: Duration,
    ) -> Option<()> {
        let operation = self.start_bystander(client, Some(wait), at_least)?;
        self.expect_result(client, operation, limit)
    }

    /// Checks that a bystander gets its lock within `limit`.
    fn expect_result(
        &mut self,
        client: usize,
        operation: OperationId,
        limit: Duration,
    ) -> Option<()> {
        let bystander = (client, operation);
        let is_granted = self.pass_until(limit, |run| !run.bystanders.contains(&bystander));
        if !self.oracle.violations.may_continue() {
            return None;
        }

        if !is_granted {
            let text = format!("client {client} has no free lock at {:?}", self.world.now());
            self.oracle.violations.add(Rule::OldEvent, text);
        }
        is_granted.then_some(())
    }

    /// Checks that an acquire with `at_least` does not outlast the guard. Another host's key could
    /// expire in that time, and the job would run twice.
    fn expect_end_of_wait(&mut self, client: usize) -> Option<()> {
        let (wait, at_least) = self
            .dice
            .pick(&[(Some(FIRST_ATTEMPT), MIN_GUARD), (None, LONG_AT_LEAST)]);
        let operation = self.start_bystander(client, wait, at_least)?;
        self.pass(wait.unwrap_or(Config::DEFAULT_WAIT) + FIRST_ATTEMPT);

        self.bystanders.remove(&(client, operation));
        if self.oracle.is_acquiring(client) && self.oracle.violations.may_continue() {
            let text = format!("client {client} still waits at {:?}", self.world.now());
            self.oracle.violations.add(Rule::Time, text);
        }
        Some(())
    }

    /// Checks that within `limit` the client's events show each guarded node as quarantined, or
    /// none.
    fn check_announcements(&mut self, client: usize, is_quarantined: bool, limit: Duration) {
        let is_announced = |run: &Self| {
            let nodes = (0..).map(NodeId::new).take(run.site.len());
            let mut guarded = nodes.filter(|it| !run.oracle.facts.unguarded.contains(&it.index()));
            guarded.all(|node| run.quarantined.contains(&(client, node)) == is_quarantined)
        };

        if !self.pass_until(limit, is_announced) && self.oracle.violations.may_continue() {
            let now = self.world.now();
            let text =
                format!("client {client} has not announced a quarantine or its end by {now:?}");
            self.oracle.violations.add(Rule::Truth, text);
        }
    }

    /// Passes up to `limit`, and returns whether the condition has become true.
    pub(super) fn pass_until(&mut self, limit: Duration, is_met: impl Fn(&Self) -> bool) -> bool {
        let end = self.world.now().saturating_add(limit);
        while !is_met(self) && self.world.now() < end {
            self.pass(POLL_INTERVAL);
        }
        is_met(self)
    }

    pub(super) fn end_client(&mut self, client: usize) {
        self.world.crash_client(client);
        self.oracle.crashed(client);
    }
}

//! Leader election in the general scenario: the core's candidates on top of complete clients.

use super::Rule;
use super::scenario::{PATIENCE, Run};
use super::timeline::Lane;
use redlock_core::election::{self, Stage};
use redlock_core::{AcquireRequest, Config, Instant, LockId, OperationId};

/// A client's candidate.
pub(super) struct Candidate {
    machine: election::Candidate,
    /// The acquire of its campaign.
    campaign: Option<OperationId>,
    /// The lock of its term, until the end of that term is processed.
    term: Option<LockId>,
    resigned: bool,
}

impl Candidate {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            machine: election::Candidate::new(config),
            campaign: None,
            term: None,
            resigned: false,
        }
    }
}

impl Run<'_> {
    /// Takes a candidate's next step: process a result, campaign, cancel or resign.
    pub(super) fn step_candidate(&mut self, client: usize) {
        match self.campaigns_or_leads(client) {
            Some(lock) if self.dice.chance(40) => {
                self.oracle.coverage.hit("a leader resigned");
                self.candidates[client].resigned = true;
                self.release(client, lock);
            }
            None if self.dice.chance(15) => self.cancel_campaign(client),
            Some(_) | None => {}
        }

        self.observe();
        self.check_leaders();
    }

    /// Processes a finished campaign, and starts another unless the candidate leads. Returns a
    /// leader's lock.
    fn campaigns_or_leads(&mut self, client: usize) -> Option<LockId> {
        let now = self.world.local_now(client);
        let held = self.oracle.held(client);
        if !self.oracle.is_acquiring(client) && self.candidates[client].campaign.take().is_some() {
            self.on_campaign_done(client, held, now);
        }

        let candidate = &mut self.candidates[client];
        if candidate.campaign.is_some() || (candidate.term.is_some() && candidate.term == held) {
            return candidate.term;
        }

        if candidate.term.take().is_some() {
            if !std::mem::take(&mut candidate.resigned) {
                self.oracle.coverage.hit("a leader lost the lock");
            }
            candidate.machine.ended(now);
        }
        self.campaign(client, now);
        None
    }

    fn on_campaign_done(&mut self, client: usize, held: Option<LockId>, now: Instant) {
        let held_still = held.filter(|lock| self.world.is_held(client, *lock));
        let view = held_still.and_then(|lock| self.world.client(client)?.lock(lock));
        let granted = view.map(|view| view.fence());
        let has_lost_writes = self.has_lost_writes();

        let candidate = &mut self.candidates[client];
        let again = candidate.machine.epoch().is_some();
        match granted.map(|fence| candidate.machine.elected(fence, now)) {
            Some(Ok(())) => {
                candidate.term = held;
                self.oracle
                    .coverage
                    .hit(if again { "elected again" } else { "elected" });
            }
            Some(Err(_)) if has_lost_writes => {
                if let Some(lock) = held {
                    self.release(client, lock);
                }
            }
            Some(Err(stale)) => self
                .oracle
                .violations
                .add(Rule::Fencing, format!("client {client} after {stale:?}")),
            None => {
                candidate.machine.failed(now);
                if let Some(lock) = held {
                    self.release(client, lock);
                }
            }
        }
    }

    fn campaign(&mut self, client: usize, now: Instant) {
        let entropy = self.world.entropy();
        let mut request = AcquireRequest::all(self.plan.names(), entropy).ttl(self.plan.ttl);
        if self.plan.is_fenced {
            request = request.fenced();
        }

        let Some(request) = self.candidates[client].machine.campaign(request, now) else {
            return self
                .oracle
                .violations
                .add(Rule::Interface, format!("client {client} may not campaign"));
        };

        let text = || format!("campaigns in {:?}", request.named_delay());
        self.note(Lane::Client(client), text);
        self.candidates[client].campaign =
            self.oracle
                .acquire(&mut self.world, client, request, entropy, Instant::MAX);
    }

    fn cancel_campaign(&mut self, client: usize) {
        let candidate = &mut self.candidates[client];
        if let Some(operation) = candidate.campaign.take() {
            candidate.machine.cancelled();
            self.oracle.coverage.hit("campaign cancelled");
            self.world
                .with_client(client, |engine, now| engine.cancel(operation, now));
        }
    }

    /// Returns whether both the election and its lock consider the candidate the leader.
    fn leads(&self, client: usize) -> bool {
        let candidate = &self.candidates[client];
        candidate.machine.stage() == Stage::Leading
            && candidate
                .term
                .is_some_and(|lock| self.world.is_held(client, lock))
    }

    /// Returns whether the oracle has excused a violation. It checks the locks behind the terms
    /// exactly.
    fn has_lost_writes(&self) -> bool {
        self.oracle.coverage.count("lost write excused") > 0
    }

    /// Checks that at most one candidate leads.
    pub(super) fn check_leaders(&mut self) {
        let leaders = (0..self.candidates.len())
            .filter(|client| self.leads(*client))
            .count();
        if leaders > 1 && !self.plan.is_deleting && !self.has_lost_writes() {
            self.oracle.violations.add(
                Rule::Exclusion,
                format!("{leaders} candidates lead at {:?}", self.world.now()),
            );
        }
    }

    /// Suspends most elections during recovery, because renewing a leader's lock takes many steps.
    pub(super) fn suspend_election(&mut self) {
        if !self.candidates.is_empty() && self.dice.chance(90) {
            for client in 0..self.candidates.len() {
                self.withdraw(client);
            }
        }
    }

    fn withdraw(&mut self, client: usize) {
        self.cancel_campaign(client);
        if let Some(lock) = self.oracle.held(client) {
            self.release(client, lock);
        }
    }

    /// Checks that a leader is elected after recovery, then ends the election.
    ///
    /// A client with a duplicate node withdraws. If that server has not reported its run ID, both
    /// addresses stay in use, and the client's requests through one block all requests through the
    /// other.
    pub(super) fn check_leader_elected(&mut self) {
        let end = self
            .world
            .now()
            .saturating_add(PATIENCE + election::Candidate::MAX_BACKOFF);
        let mut first = 0;
        if self.plan.is_aliased && !self.candidates.is_empty() {
            self.withdraw(0);
            first = 1;
        }

        let running: Vec<usize> = (first..self.candidates.len())
            .filter(|client| self.world.client(*client).is_some())
            .collect();
        while !running.is_empty()
            && self.oracle.violations.may_continue()
            && !running.iter().any(|client| self.leads(*client))
        {
            for client in &running {
                self.campaigns_or_leads(*client);
            }
            if self.world.now() >= end {
                self.oracle
                    .violations
                    .add(Rule::Liveness, "no leader was elected");
                break;
            }
            self.pass(self.plan.node_timeout);
        }

        for client in running {
            self.cancel_campaign(client);
        }
    }
}

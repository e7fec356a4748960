//! The clients that arrive after the loss. *Rivals* want the holder's lock, and *bystanders* a free
//! one.

use super::losses::Loss;
use super::{HOLDER, Holder, LONG_TTL, NAMES, Run};
use crate::simulate::site::MIN_GUARD;
use crate::simulate::{Rule, Topology};
use redlock_core::{AcquireRequest, Config, Instant, OperationId};
use redlock_sim::Belief;
use std::time::Duration;

/// The longest time from a server's return until every client has seen it: two backoffs (R23), and
/// a routine refresh of the slot map.
pub(super) const NOTICE: Duration = Duration::from_secs(16);

/// Longer than a run.
const FOR_EVER: Duration = Duration::from_secs(600);

/// The time for a new client's lookup, its handshakes and one attempt.
pub(super) const FIRST_ATTEMPT: Duration = Duration::from_secs(2);

/// A TTL below the least guard.
const SHORT_TTL: Duration = Duration::from_secs(5);

impl Run<'_> {
    /// Returns whether R25 keeps a client from the lock that starts after the loss.
    pub(super) fn covers_new_rivals(&self) -> bool {
        // Only the server or its Sentinels can tell a new client of a promotion.
        let has_sentinels = self.site.topology == Topology::Sentinel;
        if self.loss.is_promotion() && self.site.hides_history && !has_sentinels {
            return false;
        }

        // A new client waits only 10 s for a server that shows no loaded keys. A longer lock relies on
        // its holder, which restores the key.
        let has_restart = self.loss == Loss::Crash
            || (self.loss == Loss::Snapshot && self.site.imitation.is_some())
            || (self.loss == Loss::ForcedFailover && self.site.topology == Topology::Mixed);
        !has_restart || self.lease == Config::DEFAULT_TTL || self.holder == Holder::Running
    }

    /// Starts the acquires of the `idle` client and of new ones, mostly within the lock's lifetime.
    pub(super) fn let_rivals_arrive(&mut self, mut idle: Option<usize>) -> Option<()> {
        let mut new = 0;
        if self.covers_new_rivals() {
            new = self.dice.mostly(&[1, 1, 2, 3], &[8]);
        }

        while idle.is_some() || new > 0 {
            let longest = self
                .dice
                .pick(&[Duration::ZERO, self.lease / 4, self.lease]);
            self.pass_up_to(longest);
            if self.dice.chance(20) {
                self.restart_sentinels();
            }
            if self.dice.chance(25) {
                self.start_default_wait()?;
            }
            if matches!(self.loss, Loss::Crash | Loss::Snapshot) && self.dice.chance(25) {
                self.start_long_lock()?;
            }

            if let Some(rival) = idle.take_if(|_| new == 0 || self.dice.chance(50)) {
                self.compete(rival);
            } else {
                // Simultaneous attempts get in the way of a holder that restores its key.
                let count = self.dice.pick(&[1, new]);
                new -= count;
                self.start_new_rivals(count)?;
            }
        }
        Some(())
    }

    /// Starts new clients, which acquire together, either at once or after connecting.
    fn start_new_rivals(&mut self, count: usize) -> Option<()> {
        self.count("takeover: new rival");
        if self.loss == Loss::Snapshot && self.lease > MIN_GUARD && self.holder != Holder::Running {
            self.count("takeover: long lock after a snapshot");
        }
        let rivals: Vec<usize> = (0..count)
            .map(|_| self.add_client())
            .collect::<Option<_>>()?;

        if self.dice.chance(40) {
            self.pass_up_to(self.lease / 4);
        }
        for rival in rivals {
            self.compete(rival);
        }
        Some(())
    }

    pub(super) fn compete(&mut self, client: usize) {
        let entropy = self.world.entropy();
        let is_semaphore = self.dice.chance(15);
        let names = if is_semaphore { self.names } else { 1 };
        let request = AcquireRequest::all(NAMES.into_iter().take(names), entropy).wait(FOR_EVER);
        let is_shared =
            !is_semaphore && !self.is_shared && !self.is_unrenewed && self.dice.chance(25);
        let at_least = self.draw_at_least(is_shared, self.at_least.max(Config::DEFAULT_TTL));
        let request = self.add_lease(request, at_least);

        if is_semaphore {
            self.oracle
                .acquire_any(&mut self.world, client, request, entropy, Instant::MAX);
        } else {
            let request = self.add_options(request, is_shared);
            self.acquire(client, request, entropy);
        }
    }

    /// Returns `period` for some exclusive locks, and otherwise zero.
    fn draw_at_least(&mut self, is_shared: bool, period: Duration) -> Duration {
        if !is_shared && self.dice.chance(20) {
            period
        } else {
            Duration::ZERO
        }
    }

    /// Checks that only readers among the rivals hold a name together.
    pub(super) fn check_exclusion_of_rivals(&mut self) {
        for name in NAMES {
            let mut rivals = self.world.holders(name.as_bytes());
            rivals.retain(|it| it.client != HOLDER);

            let is_reader = |rival: &Belief| {
                let client = self.world.client(rival.client);
                let view = client.and_then(|client| client.lock(rival.lock));
                view.is_some_and(|view| view.is_shared())
            };
            if rivals.len() > 1 && !rivals.iter().all(is_reader) {
                let text = format!("two rivals hold {name}: {rivals:?}");
                self.oracle.violations.add(Rule::Exclusion, text);
            }
        }
    }

    /// Starts a bystander with the default wait, which must outlast the guard.
    fn start_default_wait(&mut self) -> Option<()> {
        // The one address that a new client has of a cluster may be that of the cut-off primary.
        let is_split = self.partition.is_some_and(|it| self.world.now() < it.until);
        if self.loss == Loss::CrashWithDenial
            || (is_split && self.site.topology == Topology::Cluster)
        {
            return Some(());
        }

        self.count("takeover: default wait");
        let client = self.add_client()?;
        let at_least = self.draw_at_least(false, Config::DEFAULT_TTL);
        self.start_bystander(client, None, at_least).map(drop)
    }

    /// Starts a new client with a short wait for a long lock. A server that has loaded keys may refuse
    /// it, but an empty one could be new, and must only postpone it.
    fn start_long_lock(&mut self) -> Option<()> {
        self.count("takeover: short wait for a long lock");
        let client = self.add_client()?;
        let entropy = self.world.entropy();
        let request = AcquireRequest::new(format!("{{a}}long{client}"), entropy)
            .ttl(LONG_TTL)
            .no_renewal()
            .wait(FIRST_ATTEMPT);

        let acquire = (client, self.acquire(client, request, entropy)?);
        if self.loss == Loss::Crash {
            self.bystanders.insert(acquire);
        } else {
            self.refusable.insert(acquire);
        }
        Some(())
    }

    /// Starts an acquire of any type, for a name that no other acquire uses.
    pub(super) fn start_bystander(
        &mut self,
        client: usize,
        wait: Option<Duration>,
        at_least: Duration,
    ) -> Option<OperationId> {
        let name = format!("{{a}}free{}", self.world.seed());
        let entropy = self.world.entropy();
        let mut request = AcquireRequest::new(name, entropy)
            .no_renewal()
            .at_least(at_least);
        if let Some(wait) = wait {
            request = request.wait(wait);
        }
        if wait == Some(FIRST_ATTEMPT) && self.dice.chance(25) {
            request = request.ttl(SHORT_TTL);
        }

        let operation = if self.dice.chance(25) {
            self.oracle
                .acquire_any(&mut self.world, client, request, entropy, Instant::MAX)?
        } else {
            let is_shared = at_least.is_zero() && self.dice.chance(25);
            let request = self.add_options(request, is_shared);
            self.acquire(client, request, entropy)?
        };
        self.bystanders.insert((client, operation));
        Some(operation)
    }

    /// Checks that a rival gets the lock in the end. A holder whose lock has survived releases it.
    pub(super) fn check_rivals(&mut self) {
        if self.loss == Loss::CrashWithDenial {
            self.end_denial();
        }

        // The guard of an eviction also covers `at_least`, and a restored key stays that long.
        let period = self.lease.max(self.at_least);
        self.pass(self.site.longest_guard(&self.world, period) + NOTICE);
        if let Some(lock) = self.held.filter(|lock| self.world.is_held(HOLDER, *lock)) {
            self.release(lock);
            self.pass(self.lease);
        }

        if self.rival_grants == 0 && self.oracle.violations.may_continue() {
            self.oracle
                .violations
                .add(Rule::Liveness, "no rival got the lock");
        }
        self.check_bystanders();
    }

    /// Grants `INFO` again once the lost lock has ended. The acquires so far have failed.
    fn end_denial(&mut self) {
        self.pass(self.lease);
        self.site
            .with_data_servers(&mut self.world, |server, _| server.clear_failures());
        if let Some(rival) = self.add_client() {
            self.compete(rival);
        }
    }

    /// Checks that a new client no longer waits, even if the Sentinels have restarted.
    pub(super) fn check_settled_server(&mut self) -> Option<()> {
        if !self.site.hides_history {
            self.restart_sentinels();
        }

        self.count("new client of a settled server");
        self.check_new_client().map(drop)
    }

    fn check_bystanders(&mut self) {
        if let Some((client, _)) = self.bystanders.first()
            && self.oracle.violations.may_continue()
        {
            let text = format!("client {client} did not get a free lock");
            self.oracle.violations.add(Rule::Liveness, text);
        }
    }
}

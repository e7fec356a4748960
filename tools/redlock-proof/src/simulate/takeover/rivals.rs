//! The clients that arrive after the loss. *Rivals* want the holder's lock, and *bystanders* a free
//! one.

use super::losses::Loss;
use super::{HOLDER, Holder, NAMES, Run};
use crate::simulate::{Rule, Topology};
use redlock_core::{AcquireRequest, Config, Instant};
use redlock_sim::Belief;
use std::time::Duration;

/// The longest time from a server's return until every client has seen it: two backoffs (R23), and
/// a routine refresh of the slot map.
const NOTICE: Duration = Duration::from_secs(16);

/// Longer than a run.
const FOR_EVER: Duration = Duration::from_secs(600);

/// The time for a new client's lookup, its handshakes and one attempt.
const FIRST_ATTEMPT: Duration = Duration::from_secs(2);

impl Run<'_> {
    /// Returns whether R25 keeps a client from the lock that starts after the loss.
    pub(super) fn covers_new_rivals(&self) -> bool {
        // Only the server or its Sentinels can tell a new client of a promotion.
        let has_sentinels = self.site.topology == Topology::Sentinel;
        if self.loss.is_promotion() && self.site.hides_history && !has_sentinels {
            return false;
        }

        // A new client waits only 10 s for a new server. A longer lock relies on its holder, which
        // restores the key.
        let has_restart = self.loss == Loss::Crash
            || (self.loss == Loss::ForcedFailover && self.site.topology == Topology::Mixed);
        !has_restart || self.ttl == Config::DEFAULT_TTL || self.holder == Holder::Running
    }

    /// Starts the acquires of the `idle` client and of new ones, mostly within the lock's lifetime.
    pub(super) fn let_rivals_arrive(&mut self, mut idle: Option<usize>) -> Option<()> {
        let mut new = 0;
        if self.covers_new_rivals() {
            new = self.dice.mostly(&[1, 1, 2, 3], &[8]);
        }

        while idle.is_some() || new > 0 {
            let longest = self.dice.pick(&[Duration::ZERO, self.ttl / 4, self.ttl]);
            self.pass_up_to(longest);
            if self.dice.chance(20) {
                self.restart_sentinels();
            }
            if self.dice.chance(25) {
                self.start_default_wait()?;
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
        let rivals: Vec<usize> = (0..count)
            .map(|_| self.add_client())
            .collect::<Option<_>>()?;

        if self.dice.chance(40) {
            self.pass_up_to(self.ttl / 4);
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
        let request = AcquireRequest::all(NAMES.into_iter().take(names), entropy)
            .ttl(self.ttl)
            .wait(FOR_EVER);

        if is_semaphore {
            self.oracle
                .acquire_any(&mut self.world, client, request, entropy, Instant::MAX);
        } else {
            let is_shared = !self.is_shared && self.dice.chance(25);
            let request = self.add_options(request, is_shared);
            self.acquire(client, request, entropy);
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
        self.start_bystander(None)
    }

    fn start_bystander(&mut self, wait: Option<Duration>) -> Option<()> {
        let client = self.add_client()?;
        let entropy = self.world.entropy();
        let mut request = AcquireRequest::new(format!("{{a}}free{client}"), entropy).no_renewal();
        if let Some(wait) = wait {
            request = request.wait(wait);
        }

        let operation = if self.dice.chance(25) {
            self.oracle
                .acquire_any(&mut self.world, client, request, entropy, Instant::MAX)
        } else {
            let is_shared = self.dice.chance(25);
            let request = self.add_options(request, is_shared);
            self.acquire(client, request, entropy)
        };
        self.bystanders.insert((client, operation?));
        Some(())
    }

    /// Checks that a rival gets the lock in the end. A holder whose lock has survived releases it.
    pub(super) fn check_rivals(&mut self) {
        if self.loss == Loss::CrashWithDenial {
            self.end_denial();
        }

        self.pass(self.site.longest_guard(&self.world, self.ttl) + NOTICE);
        if let Some(lock) = self.held.filter(|lock| self.world.is_held(HOLDER, *lock)) {
            self.release(lock);
            self.pass(self.ttl);
        }

        if self.rival_grants == 0 {
            self.oracle
                .violations
                .add(Rule::Liveness, "no rival got the lock");
        }
        self.check_bystanders();
    }

    /// Grants `INFO` again once the lost lock has ended. The acquires so far have failed.
    fn end_denial(&mut self) {
        self.pass(self.ttl);
        self.site
            .with_data_servers(&mut self.world, |server, _| server.clear_failures());
        if let Some(rival) = self.add_client() {
            self.compete(rival);
        }
    }

    /// Checks that a new client no longer waits, even if the Sentinels have restarted.
    pub(super) fn check_settled_server(&mut self) -> Option<()> {
        // No server shows the age of an eviction, and only Sentinels show that of a hidden promotion.
        if self.loss == Loss::Eviction || (self.site.hides_history && self.has_restarted_sentinels)
        {
            return Some(());
        }
        if !self.site.hides_history {
            self.restart_sentinels();
        }

        self.count("new client of a settled server");
        self.start_bystander(Some(FIRST_ATTEMPT))?;
        self.pass(FIRST_ATTEMPT);
        self.check_bystanders();
        Some(())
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

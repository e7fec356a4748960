//! The part of the general scenario in which failovers and migrations meet commands in flight.
//!
//! Its other steps are too far apart for that. If a redirect reorders two extensions, the oracle
//! finds a key that expires before its holder's deadline.

use super::scenario::Run;
use super::site::is_stable;
use std::time::Duration;

/// The number of sequences in a run.
const SEQUENCES: usize = 12;

/// The number of steps in a sequence. Much longer sequences reveal fewer reordered extensions.
const STEPS: usize = 7;

/// The number of migrations in a sequence after which changes take no time.
///
/// A third migration can have the same target as the first. That server would accept a command that
/// follows an `ASK` of the first, although the key is back on the source, and grant a held lock.
/// Neither it nor the client can tell that the `ASK` is outdated.
const GRADUAL_MIGRATIONS: u64 = 2;

/// The shortest rest after a sequence, in which redirected commands can run.
const MIN_REST: Duration = Duration::from_millis(500);

/// The longest rest. Most rests exceed one second, after which a client follows the next redirect
/// without a backoff.
const MAX_REST: Duration = Duration::from_secs(2);

/// How long a sequence waits for a holder before it starts without one.
const HOLDER_WAIT: Duration = Duration::from_millis(300);

/// How often it checks for that holder.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Run<'_> {
    /// Plays short sequences of steps that are at most a round trip apart.
    pub(super) fn play_overlapping(&mut self) {
        for _ in 0..SEQUENCES {
            if self.dice.is_empty() || !self.oracle.violations.may_continue() {
                return;
            }
            self.wait_for_holder();
            self.play_sequence();

            let rest = MIN_REST + self.dice.up_to(MAX_REST - MIN_REST);
            self.pass(rest);
        }
    }

    /// Makes a client acquire the lock, unless one holds it already.
    fn wait_for_holder(&mut self) {
        let client = self.dice.index(self.plan.clients);
        if !self.has_holder() && self.world.client(client).is_some() {
            self.acquire_for_long(client);
        }

        let end = self.world.now().saturating_add(HOLDER_WAIT);
        while !self.has_holder() && self.world.now() < end && self.oracle.violations.may_continue()
        {
            self.pass(POLL_INTERVAL);
        }
    }

    fn has_holder(&self) -> bool {
        (0..self.plan.clients).any(|client| self.oracle.held(client).is_some())
    }

    fn play_sequence(&mut self) {
        let round_trip = self.plan.latency * 2 + self.plan.jitter;
        let longest_gap = round_trip / self.dice.pick(&[1, 2, 4]);
        let earlier_migrations = self.migrations();

        for _ in 0..STEPS {
            // A change ends within a few steps, so a slot can leave and return in one sequence.
            let longest_change = if self.migrations() - earlier_migrations < GRADUAL_MIGRATIONS {
                longest_gap * 4
            } else {
                Duration::ZERO
            };
            self.overlapping_step(longest_gap, longest_change);

            let gap = self.dice.up_to(longest_gap);
            self.pass(gap);
        }
    }

    fn migrations(&self) -> u64 {
        self.oracle.coverage.count("slot migrated")
    }

    fn overlapping_step(&mut self, longest_gap: Duration, longest_change: Duration) {
        match self.dice.below(100) {
            0..=42 => self.extend_held_locks(),
            43..=85 => self.start_change(longest_change),
            86..=95 => self.random_operation(),
            96 => self.set_lags(longest_gap * 2),
            // Faults are rare, because many last and leave the later sequences without a holder.
            97 => self.network_fault(),
            98 => self.node_fault(),
            _ => self.client_fault(),
        }
    }

    fn extend_held_locks(&mut self) {
        for client in 0..self.plan.clients {
            if let Some(lock) = self.oracle.held(client)
                && !self.world.is_paused(client)
            {
                if !is_stable(&self.world) {
                    self.oracle.coverage.hit("extension during a change");
                }
                self.extend(client, lock);
                self.observe();
            }
        }
    }
}

//! Callers that wait for a semaphore during a guard each get one of its free slots (R25, R30).

use super::Run;
use super::rivals::NOTICE;
use crate::simulate::Rule;
use crate::simulate::oracle::Victims;
use crate::simulate::site::MIN_GUARD;
use redlock_core::{AcquireRequest, Instant};
use std::collections::BTreeSet;
use std::time::Duration;

/// On the slowest links, this is too short to pass the slots from one caller to the next.
const WAIT: Duration = Duration::from_millis(500);

impl Run<'_> {
    /// Sometimes starts a guard, and then as many new clients as their semaphore has slots.
    pub(super) fn check_crowd(&mut self) -> Option<()> {
        if !self.dice.chance(30) {
            return Some(());
        }

        self.count("takeover: semaphore after a guard");
        for client in 0..self.oracle.clients() {
            self.end_client(client);
        }
        if self.site.may_evict && self.dice.chance(50) {
            self.evict(Victims::OtherData);
        } else {
            self.restart_primaries();
        }

        // Without the hash tag, only some of a cluster's slots are guarded.
        let tag = self.dice.pick(&["{a}", ""]);
        let count = self.dice.pick(&[3, 8, 12]);
        let slots = Vec::from_iter((0..count).map(|slot| format!("{tag}slot{slot}")));
        let is_staggered = self.has_staggered_guards(&slots);
        for server in 0..self.world.servers().len() {
            self.world.with_server(server, |it, _| it.keep_deleted());
        }
        for _ in 0..count {
            let client = self.add_client()?;
            let entropy = self.world.entropy();
            let request = AcquireRequest::all(slots.clone(), entropy).wait(WAIT);
            let operation =
                self.oracle
                    .acquire_any(&mut self.world, client, request, entropy, Instant::MAX)?;
            self.bystanders.insert((client, operation));
            if is_staggered {
                self.early_searches.insert((client, operation));
            }
        }

        let limit = self.site.longest_guard(&self.world, MIN_GUARD) + NOTICE;
        let is_served = self.pass_until(limit, |run| run.bystanders.is_empty());
        let has_met_surplus =
            self.bystanders.len() == 1 && slots.iter().any(|slot| self.is_free_surplus(slot));
        if !is_served && !has_met_surplus && self.oracle.violations.may_continue() {
            let text = format!("{:?} got no slot after a guard", self.bystanders);
            self.oracle.violations.add(Rule::Availability, text);
        }
        Some(())
    }

    /// Returns whether a slot is free although a quorum has granted it. These callers release only a
    /// second slot, as when the one that they await is granted during their search. The other searches
    /// may have passed it by then.
    fn is_free_surplus(&self, slot: &str) -> bool {
        let key = self.site.key(slot.as_bytes());
        let mut released = Vec::new();
        for node in 0..self.site.len() {
            let server = &self.world.servers()[self.site.primaries(&self.world, node, &key)[0]];
            if server.value(&key, self.world.now()).is_some() {
                return false;
            }
            released.extend(server.deleted().iter().filter(|(it, _)| *it == key));
        }

        let votes = |value| released.iter().filter(|it| *it == value).count();
        released.iter().any(|it| votes(it) > self.site.len() / 2)
    }

    /// Returns whether the slots' guards can end at different times. Beside other nodes, a cluster's
    /// unguarded shard completes a quorum sooner. The search then starts while the other slots are
    /// still refused, and the wait can be over before it ends.
    fn has_staggered_guards(&self, slots: &[String]) -> bool {
        let is_spread = |node| {
            let keys = slots.iter().map(|slot| self.site.key(slot.as_bytes()));
            let primaries = keys.map(|key| self.site.primaries(&self.world, node, &key));
            BTreeSet::from_iter(primaries).len() > 1
        };
        self.site.len() > 1 && (0..self.site.len()).any(is_spread)
    }
}

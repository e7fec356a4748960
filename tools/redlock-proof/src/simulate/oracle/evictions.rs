//! A server that has evicted keys votes for no new lock until those keys would have expired (R37).

use super::support::after;
use super::{Acquiring, Oracle};
use crate::simulate::Rule;
use crate::simulate::site::{EVICTION_DATE, MIN_GUARD, Site};
use redlock_core::{Config, Instant};
use redlock_sim::World;
use std::time::Duration;

/// A key of another application.
const CACHE_KEY: &[u8] = b"cached";

/// Which of its keys with a TTL a server evicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::simulate) enum Victims {
    All,
    /// The date of an earlier eviction stays, and must not count for this one.
    AllButTheDate,
    OnlyTheDate,
    OtherData,
}

impl Victims {
    fn include(self, key: &[u8]) -> bool {
        let is_date = key.ends_with(EVICTION_DATE.as_bytes());
        match self {
            Self::All => true,
            Self::AllButTheDate => !is_date,
            Self::OnlyTheDate => is_date,
            Self::OtherData => key == CACHE_KEY,
        }
    }
}

/// An eviction. A client cannot tell which keys it has removed.
#[derive(Debug)]
pub(super) struct Eviction {
    node: usize,
    server: usize,
    /// A restart resets the server's count.
    run_id: String,
    at: Instant,
}

impl Oracle {
    /// Makes the primary of `key` on a node evict keys. Returns whether it had any of the victims.
    pub(in crate::simulate) fn evict(
        &mut self,
        site: &Site,
        world: &mut World,
        node: usize,
        key: &[u8],
        victims: Victims,
    ) -> bool {
        let server = site.primaries(world, node, key)[0];
        let evicted = world.with_server(server, |server, now| {
            if victims == Victims::OtherData {
                server.put(CACHE_KEY, b"", Some(MIN_GUARD), now);
            }
            server.evict_some(now, |key| victims.include(key))
        });
        if evicted <= Some(0) {
            return false;
        }

        self.facts.evicted.insert(server);
        if !self.facts.unguarded.contains(&node) {
            self.evictions.push(Eviction {
                node,
                server,
                run_id: world.servers()[server].run_id().into(),
                at: world.now(),
            });
        }
        true
    }

    /// Returns the shortest guard that a client with this configuration gives any lock.
    pub(super) fn least_guard(&self, config: &Config) -> Duration {
        let default = self.has_guard.then(|| config.default_ttl().max(MIN_GUARD));
        config.restart_guard().or(default).unwrap_or_default()
    }

    /// Checks that a quorum may vote for a grant, given the evictions from before its acquire.
    pub(super) fn check_evictions(&mut self, world: &World, acquiring: &Acquiring) {
        let Some(Guarded { asked_at, period }) = acquiring.guarded else {
            return;
        };
        // With a duplicate address, a node's vote can come from another node's server.
        if self.evictions.is_empty() || self.facts.is_aliased {
            return;
        }

        let bars_vote = |it: &&Eviction| {
            let is_primary = acquiring.wanted.iter().all(|wanted| {
                self.voters[it.node].is_served_by(world, &self.key(&wanted.resource), it.server)
            });
            let age = world.now().saturating_duration_since(it.at);
            it.at < asked_at
                && world.now().saturating_add(age) < after(world, period)
                && is_primary
                && world.servers()[it.server].run_id() == it.run_id
        };
        let barred: Vec<&Eviction> = self.evictions.iter().filter(bars_vote).collect();
        let may_vote = |node: &usize| barred.iter().all(|it| it.node != *node);
        let voters = (0..self.voters.len()).filter(may_vote).count();

        if voters <= self.voters.len() / 2 {
            let text = format!("a grant at {:?} despite {barred:?}", world.now());
            self.violations.add(Rule::Support, text);
        }
        self.coverage.hit("grant checked after an eviction");
    }
}

/// What decides which evictions bar the votes for a new lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Guarded {
    pub(super) asked_at: Instant,
    /// The longest of its TTL, its `at_least` and its client's least guard.
    pub(super) period: Duration,
}

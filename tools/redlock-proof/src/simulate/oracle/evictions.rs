//! A server that has evicted keys votes for no new lock until those keys would have expired (R37).

use super::support::after;
use super::{Acquiring, Oracle};
use crate::simulate::Rule;
use crate::simulate::site::Site;
use redlock_core::Instant;
use redlock_sim::World;
use std::time::Duration;

/// The eviction of all of a server's locks.
#[derive(Debug)]
pub(super) struct Eviction {
    node: usize,
    server: usize,
    /// A restart resets the server's count.
    run_id: String,
    at: Instant,
}

impl Oracle {
    /// Makes the primary of `key` on a node evict its keys.
    pub(in crate::simulate) fn evict(
        &mut self,
        site: &Site,
        world: &mut World,
        node: usize,
        key: &[u8],
    ) {
        let server = site.primaries(world, node, key)[0];
        if world.with_server(server, |server, now| server.evict(now)) > Some(0) {
            self.facts.has_eviction = true;
            self.evictions.push(Eviction {
                node,
                server,
                run_id: world.servers()[server].run_id().into(),
                at: world.now(),
            });
        }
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
    /// Its TTL, or `at_least` if that is longer.
    pub(super) period: Duration,
}

//! A detached lock excludes other clients until it expires, is released or has been adopted.

use super::stored::{Mark, has_lost_lock};
use super::{OperationKind, Oracle};
use redlock_core::{AcquireRequest, Drift, Instant, LockId, OperationId};
use redlock_sim::World;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Detached {
    token: String,
    resources: Vec<Vec<u8>>,
    /// The acquire that it comes from, and each attempt to adopt it.
    marks: Vec<Mark>,
    /// The simulation time until which it must exclude others.
    until: Instant,
    adopter: Option<(usize, OperationId)>,
}

/// Converts a span on a client's clock, which may run fast or slow.
fn after(world: &World, span: Duration) -> Instant {
    world.now().saturating_add(span.mul_f64(0.99))
}

impl Oracle {
    /// Detaches a lock and returns its transfer token, unless the lock is shared or was lost.
    pub(in crate::simulate) fn detach(
        &mut self,
        world: &mut World,
        client: usize,
        lock: LockId,
    ) -> Option<String> {
        let view = world.client(client)?.lock(lock)?;
        let left = view.deadline().saturating_duration_since(world.local_now(client));
        let resources = view.keys().iter().map(|key| key[self.prefix.len()..].to_vec()).collect();
        let token = world.with_client(client, |engine, now| engine.detach(lock, now))?.ok()?;
        let known = &mut self.clients[client];
        known.detaching.insert(lock);
        let marks = known.held.remove(&lock).into_iter().collect();
        self.detached.push(Detached {
            token: token.clone(),
            resources,
            marks,
            until: after(world, left),
            adopter: None,
        });
        Some(token)
    }

    /// Starts an adoption with `options`, which must end by `until` on the client's clock.
    pub(in crate::simulate) fn adopt(
        &mut self,
        world: &mut World,
        client: usize,
        token: &str,
        until: Instant,
        options: impl FnOnce(AcquireRequest) -> AcquireRequest,
    ) -> Option<(OperationId, Mark)> {
        let entropy = world.entropy();
        let request = options(AcquireRequest::adopt(token, entropy));
        self.shorten(world, token, request.named_ttl()?);
        let operation = self.acquire(world, client, request, entropy, until)?;
        self.clients[client].acquiring.get_mut(&operation)?.is_adoption = true;
        let detached = self.detached.iter_mut().find(|it| it.token == token)?;
        // Two adopters can split the nodes, and each then finds the lock gone.
        if detached.adopter.replace((client, operation)).is_some() {
            detached.until = Instant::ZERO;
        }
        detached.marks.push(Mark::new(entropy));
        Some((operation, Mark::new(entropy)))
    }

    /// Extends a detached lock to `ttl`, or releases it if that is `None`.
    pub(in crate::simulate) fn use_token(
        &mut self,
        world: &mut World,
        client: usize,
        token: &str,
        ttl: Option<Duration>,
        timeout: Duration,
    ) {
        self.shorten(world, token, ttl.unwrap_or_default());
        let started = world.with_client(client, |engine, now| {
            let operation = match ttl {
                Some(ttl) => engine.extend_by_token(token, ttl, timeout, now),
                None => engine.release_by_token(token, timeout, now),
            };
            let config = engine.config();
            let node_timeout = config.node_timeout_for(ttl.unwrap_or_else(|| config.default_ttl()));
            (operation, now.saturating_add(timeout.max(node_timeout) + node_timeout * 4))
        });
        if let Some((operation, until)) = started {
            self.started(client, operation, OperationKind::ByToken, until);
        }
    }

    /// Ends a detached lock that its adopter found gone, if a node has come back without its data. The restart guard
    /// lets such a node answer at once, and the lock may have needed it for its quorum.
    pub(super) fn on_gone(&mut self, adopter: (usize, OperationId)) {
        if self.coverage.count("R25 node quarantined") > 0 {
            let adopted = self.detached.iter_mut().filter(|it| it.adopter == Some(adopter));
            adopted.for_each(|detached| detached.until = Instant::ZERO);
        }
    }

    fn shorten(&mut self, world: &World, token: &str, ttl: Duration) {
        for detached in self.detached.iter_mut().filter(|it| it.token == token) {
            detached.until = detached.until.min(after(world, Drift::DEFAULT.validity(ttl)));
        }
    }

    /// Checks a grant of `resources` against the detached locks.
    pub(super) fn check_transfers(
        &mut self,
        world: &World,
        grant: (usize, OperationId),
        mark: Mark,
        resources: &[Vec<u8>],
    ) {
        for detached in &mut self.detached {
            if detached.adopter == Some(grant) {
                self.coverage.hit("adoption");
                detached.until = Instant::ZERO;
            }
            // As with two holders, the lost write can belong to either lock.
            let is_lost = |mark: &Mark| has_lost_lock(world, *mark);
            let is_excused = || self.excuses_lost_writes && detached.marks.iter().chain([&mark]).any(is_lost);
            let overlaps = detached.resources.iter().any(|resource| resources.contains(resource));
            if self.expects_exclusion && world.now() < detached.until && overlaps && !is_excused() {
                self.violations.push(format!("transfer: client {} was granted {detached:?}", grant.0));
            }
        }
    }
}

//! Tries the hosts of a cluster URL in turn, until one of them reveals the cluster.
//!
//! A silent host would use up a whole handshake timeout. If a connection is slow, the client
//! therefore probes the other hosts at once, and moves on to the first that answers.

use crate::address::{Address, Endpoint};
use crate::error::NodeFault;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// How long a seed may take before the others are tried beside it.
pub const SEED_HEAD_START: Duration = Duration::from_millis(250);

/// The seed to connect to after a failure.
pub(crate) struct NextSeed {
    pub(crate) endpoint: Endpoint,
    /// The node's fault, if the pass over the seeds has ended and a backoff must come first.
    pub(crate) node_fault: Option<NodeFault>,
}

/// The hosts of a `redis+cluster://` URL. Other URLs have none.
#[derive(Debug)]
pub(crate) struct Seeds {
    /// The first is the current one.
    endpoints: Vec<Endpoint>,
    /// The seeds that have failed since the last success or backoff.
    faults: Vec<(Endpoint, NodeFault)>,
    /// When to probe the other seeds.
    probe_at: Option<Instant>,
}

impl Seeds {
    pub(super) fn new(address: &Address) -> Self {
        let endpoints = address
            .cluster_seeds()
            .iter()
            .map(|seed| seed.endpoint().clone())
            .collect();

        Self {
            endpoints,
            faults: Vec::new(),
            probe_at: None,
        }
    }

    pub(crate) fn all(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(super) const fn probe_at(&self) -> Option<Instant> {
        self.probe_at
    }

    /// Gives the current seed its head start, unless an earlier one of this pass has had it.
    pub(crate) fn schedule_probes(&mut self, now: Instant) {
        if self.endpoints.len() > 1 && self.probe_at.is_none() {
            self.probe_at = Some(now.saturating_add(SEED_HEAD_START));
        }
    }

    /// Returns the seeds to probe now.
    pub(crate) fn poll_probes(&mut self, now: Instant) -> Vec<Endpoint> {
        if self.probe_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.probe_at = None;

        self.endpoints
            .iter()
            .skip(1)
            .filter(|seed| !self.has_failed(seed))
            .cloned()
            .collect()
    }

    fn has_failed(&self, seed: &Endpoint) -> bool {
        self.faults.iter().any(|(failed, _)| failed == seed)
    }

    /// Ends the pass over the seeds.
    pub(crate) fn reset(&mut self) {
        self.faults.clear();
        self.probe_at = None;
    }

    /// Makes `seed` the current one.
    pub(crate) fn select(&mut self, seed: &Endpoint) {
        if let Some(index) = self.endpoints.iter().position(|other| other == seed) {
            self.endpoints.rotate_left(index);
        }
    }

    pub(crate) fn record_fault(&mut self, seed: Endpoint, fault: NodeFault) {
        self.faults.retain(|(failed, _)| *failed != seed);
        self.faults.push((seed, fault));
    }

    /// Moves on from the current seed, which has failed.
    ///
    /// Even a refused login says nothing about the others, because each member has its own users.
    pub(crate) fn on_failed(&mut self, fault: &NodeFault) -> Option<NextSeed> {
        self.record_fault(self.endpoints.first()?.clone(), fault.clone());
        self.endpoints.rotate_left(1);

        let untried = self.endpoints.iter().find(|seed| !self.has_failed(seed));
        if let Some(seed) = untried.cloned() {
            self.select(&seed);
            return Some(NextSeed {
                endpoint: seed,
                node_fault: None,
            });
        }

        let node_fault = NodeFault::of_seeds(&self.faults);
        self.reset();
        Some(NextSeed {
            endpoint: self.endpoints.first()?.clone(),
            node_fault,
        })
    }
}

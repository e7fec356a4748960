//! Tries the hosts of a cluster URL in turn, until one of them reveals the cluster.

use crate::address::{Address, Endpoint};
use alloc::vec::Vec;

/// The hosts of a `redis+cluster://` URL. Other URLs have none.
#[derive(Debug)]
pub(crate) struct Seeds {
    /// The first is the current one.
    endpoints: Vec<Endpoint>,
    /// How many have failed since the last success or backoff.
    failures: usize,
}

impl Seeds {
    pub(super) fn new(address: &Address) -> Self {
        let endpoints = address.cluster_seeds().iter().map(|seed| seed.endpoint().clone()).collect();
        Self { endpoints, failures: 0 }
    }

    pub(crate) fn all(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(super) const fn on_ready(&mut self) {
        self.failures = 0;
    }

    /// Moves on from a seed that has failed. Returns the next one, and whether to try it without a backoff.
    ///
    /// A fatal fault, such as a wrong password, is reported at once. The fault of a later seed would hide it.
    pub(crate) fn on_failed(&mut self, is_fatal: bool) -> Option<(Endpoint, bool)> {
        let count = Some(self.endpoints.len()).filter(|count| *count > 0)?;
        self.endpoints.rotate_left(1);
        self.failures = if is_fatal { 0 } else { (self.failures + 1) % count };
        Some((self.endpoints.first()?.clone(), self.failures > 0))
    }
}

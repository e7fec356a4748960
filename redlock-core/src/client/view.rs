//! The public view of a lock.

use super::claims::Entry;
use crate::config::Config;
use crate::error::ExpiryCause;
use crate::event::NodeVote;
use crate::ids::{Fence, NodeId};
use crate::machine::{Claim, Vote};
use crate::time::Instant;
use bytes::Bytes;
use core::fmt;
use core::time::Duration;

/// The current state of a lock.
pub struct LockView<'a> {
    entry: &'a Entry,
    key_prefix_len: usize,
}

/// Omits the lock token.
impl fmt::Debug for LockView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockView")
            .field("claim", &self.entry.claim)
            .finish_non_exhaustive()
    }
}

impl<'a> LockView<'a> {
    pub(super) fn new(entry: &'a Entry, config: &Config) -> Self {
        Self {
            entry,
            key_prefix_len: config.key_prefix().len(),
        }
    }

    /// Returns the lock's resource names in byte order, without the key prefix.
    pub fn resources(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let prefix = self.key_prefix_len;
        self.entry
            .keys()
            .iter()
            .map(move |key| key.get(prefix..).unwrap_or_default())
    }
}

impl LockView<'_> {
    /// Returns whether the lock is held at `now`, judged by its local deadline.
    pub fn is_held(&self, now: Instant) -> bool {
        self.entry.claim.is_held() && now < self.entry.claim.deadline()
    }

    /// Returns the time until which a quorum of nodes is known to keep the lock.
    pub fn deadline(&self) -> Instant {
        self.entry.claim.deadline()
    }

    /// Returns why the lock would expire at its current deadline if no renewal or extension failed
    /// before that.
    pub fn expiry_cause(&self) -> ExpiryCause {
        match self.entry.claim.will_renew() {
            None => ExpiryCause::NotRenewed,
            Some(false) => ExpiryCause::MaxHold,
            Some(true) => ExpiryCause::Delayed,
        }
    }

    /// Returns whether the lock is [shared](crate::AcquireRequest::shared) with other readers.
    pub fn is_shared(&self) -> bool {
        self.entry.is_shared()
    }

    /// Returns the fencing token, if one was requested.
    pub fn fence(&self) -> Option<Fence> {
        self.entry.claim.fence().map(Fence)
    }

    /// Returns the start of the round that granted the lock. Its TTL, `max_hold` and `at_least`
    /// count from here.
    pub fn start(&self) -> Instant {
        self.entry.claim.start()
    }

    /// Returns the TTL that the lock was requested with.
    #[doc(hidden)]
    pub const fn ttl(&self) -> Duration {
        self.entry.claim.terms().ttl
    }

    /// Returns the lock's keys on the servers, including the prefix.
    pub fn keys(&self) -> &[Bytes] {
        self.entry.keys()
    }

    /// Returns each node's vote, in configuration order.
    pub fn votes(&self) -> impl Iterator<Item = (NodeId, NodeVote)> {
        let claim = &self.entry.claim;
        let nodes = (0..claim.terms().quorum.nodes()).map(NodeId::new);
        nodes.map(move |node| (node, vote_of(claim, node)))
    }
}

fn vote_of(claim: &Claim, node: NodeId) -> NodeVote {
    match claim.valid_until(node) {
        Some(until) => NodeVote::Confirmed { until },
        None if claim.is_gone(node) => NodeVote::Gone,
        None if claim.vote(node) == Some(Vote::Failed) => NodeVote::Failed,
        None => NodeVote::Silent,
    }
}

//! Relates what the servers store, or have lost, to the acquires of a run.

use redlock_core::Fence;
use redlock_core::internals::command::{counter, waiting};
use redlock_sim::World;
use redlock_sim::topology::{Deployment, LostWrite};

/// The digits that all lock values of one acquire share, and no other value has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::simulate) struct Mark([u8; 16]);

impl Mark {
    /// The engine replaces the first half of a request's entropy with the client ID.
    pub(in crate::simulate) fn new(entropy: [u8; 16]) -> Self {
        let digit = |at: usize| entropy[8 + at / 2] >> (if at.is_multiple_of(2) { 4 } else { 0 }) & 15;
        Self(std::array::from_fn(|at| b"0123456789abcdef"[usize::from(digit(at))]))
    }

    pub(in crate::simulate) fn of(value: &[u8]) -> Option<Self> {
        Some(Self(value.get(16..32)?.try_into().ok()?))
    }
}

impl std::fmt::Debug for Mark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0.escape_ascii())
    }
}

/// Returns the key of a lock's leases, which is named like that of its queue.
pub(in crate::simulate) fn readers(key: &[u8], in_cluster: bool) -> Vec<u8> {
    [waiting(key, in_cluster).strip_suffix(b"waiting").unwrap_or_default(), b"readers"].concat()
}

/// Returns the number of nodes on which `key` has this value.
pub(super) fn nodes_with(world: &World, key: &[u8], value: &[u8]) -> usize {
    let has = |server: usize| world.servers()[server].value(key, world.now()).is_some_and(|it| it == value);
    let is_standalone =
        |server: &usize| !world.deployments().iter().any(|it| it.data_servers().contains(server));
    (0..world.servers().len()).filter(is_standalone).filter(|server| has(*server)).count()
        + world.deployments().iter().filter(|it| it.servers_of(key).any(has)).count()
}

fn lost_writes(world: &World) -> impl Iterator<Item = &LostWrite> {
    world.deployments().iter().flat_map(Deployment::lost_writes)
}

/// Returns whether a failover has lost a write of this acquire's key or lease.
pub(super) fn has_lost_lock(world: &World, mark: Mark) -> bool {
    lost_writes(world).any(|lost| Mark::of(&lost.value) == Some(mark) && !lost.key.ends_with(b"-waiting"))
}

/// Returns whether a failover has lost the release of this value.
pub(super) fn has_lost_release(world: &World, value: &[u8]) -> bool {
    world.deployments().iter().flat_map(Deployment::lost_deletions).any(|lost| lost.value == value)
}

/// Returns whether a failover has lost a write that raised the counter of `key` to at least `fence`.
pub(super) fn has_lost_counter(world: &World, key: &[u8], fence: Fence) -> bool {
    let counters = [false, true].map(|in_cluster| counter(key, in_cluster));
    let number = |value: &[u8]| str::from_utf8(value).ok()?.parse::<u64>().ok();
    lost_writes(world).any(|lost| counters.contains(&lost.key) && number(&lost.value) >= Some(fence.get()))
}

//! Relates what the servers store, or have lost, to the acquires of a run.

use redlock_core::internals::keys::{counter, waiting};
use redlock_core::{Fence, Instant};
use redlock_sim::topology::Deployment;
use redlock_sim::{Server, World};
use std::collections::BTreeSet;
use std::time::Duration;

/// The value of the lock key while readers hold the lock.
pub(in crate::simulate) const MARKER: &[u8] = b"redlock-readers";

/// The digits that all lock values of one acquire share, and no other value has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::simulate) struct Mark([u8; 16]);

impl Mark {
    /// The engine replaces the first half of a request's entropy with the client ID.
    pub(in crate::simulate) fn new(entropy: [u8; 16]) -> Self {
        let digit =
            |at: usize| entropy[8 + at / 2] >> (if at.is_multiple_of(2) { 4 } else { 0 }) & 15;
        Self(std::array::from_fn(|at| {
            b"0123456789abcdef"[usize::from(digit(at))]
        }))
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

/// The lock token of one attempt. A later attempt of the same acquire has a greater one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::simulate) struct Token([u8; 40]);

impl Token {
    pub(in crate::simulate) fn of(value: &[u8]) -> Option<Self> {
        value.first_chunk().copied().map(Self)
    }

    pub(in crate::simulate) fn mark(self) -> Mark {
        Mark(std::array::from_fn(|at| self.0[16 + at]))
    }

    pub(in crate::simulate) fn is_in(self, value: &[u8]) -> bool {
        value.starts_with(&self.0)
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0.escape_ascii())
    }
}

/// Returns the key of a lock's leases, which is named like that of its queue.
pub(in crate::simulate) fn readers(key: &[u8], in_cluster: bool) -> Vec<u8> {
    [
        waiting(key, in_cluster)
            .strip_suffix(b"waiting")
            .unwrap_or_default(),
        b"readers",
    ]
    .concat()
}

/// Returns whether any server has a queue of waiters for `key`.
pub(super) fn has_queue(world: &World, key: &[u8]) -> bool {
    [false, true].into_iter().any(|in_cluster| {
        let queue = waiting(key, in_cluster);
        let mut servers = world.servers().iter();
        servers.any(|server| server.pttl(&queue, world.now()).is_some())
    })
}

/// Returns the number of nodes on which the primary for `key` passes the test.
fn count_nodes(world: &World, key: &[u8], test: impl Fn(&Server) -> bool) -> usize {
    let passes = |server: usize| test(&world.servers()[server]);
    let is_standalone = |server: &usize| {
        !world
            .deployments()
            .iter()
            .any(|it| it.data_servers().contains(server) || it.sentinels().contains(server))
    };

    let standalone = (0..world.servers().len())
        .filter(is_standalone)
        .filter(|server| passes(*server));
    let replicated = world
        .deployments()
        .iter()
        .filter(|it| it.servers_of(key).any(passes));
    standalone.count() + replicated.count()
}

/// Returns the number of nodes on which `key` has this value.
pub(super) fn nodes_with(world: &World, key: &[u8], value: &[u8]) -> usize {
    count_nodes(world, key, |server| {
        server.value(key, world.now()).is_some_and(|it| it == value)
    })
}

/// Returns whether a client has connections to one server through several of its nodes.
pub(super) fn is_reached_twice(world: &World, client: usize, server: usize) -> bool {
    let open = world.network().open_connections(client);
    let to_server = open.iter().filter(|(_, other)| *other == server);
    let nodes: BTreeSet<_> = to_server.map(|(connection, _)| connection.node).collect();
    nodes.len() > 1
}

/// Returns whether a server has the token in the lock key, or in a lease that counts.
fn has_token(server: &Server, key: &[u8], token: Token, now: Instant) -> bool {
    let leases = [false, true]
        .into_iter()
        .flat_map(|in_cluster| server.members(&readers(key, in_cluster), now));
    let mut leases = leases.filter(|(_, until)| *until > server.unix_millis(now) as f64);
    server.value(key, now).is_some_and(|value| {
        token.is_in(&value) || (value == MARKER && leases.any(|(value, _)| token.is_in(value)))
    })
}

/// Returns how much longer a node would keep a lock, had a failover not lost its last write of
/// the key or lease.
pub(super) fn lost_ttl(
    world: &World,
    node: &Deployment,
    key: &[u8],
    is_own: impl Fn(&[u8]) -> bool,
) -> Option<Duration> {
    let keys = [key.to_vec(), readers(key, false), readers(key, true)];
    let lost = node
        .lost_writes()
        .iter()
        .rfind(|lost| is_own(&lost.value) && keys.contains(&lost.key))?;
    let now = world.servers()[node.servers_of(key).next()?].unix_millis(world.now());
    u64::try_from(lost.until? - now)
        .ok()
        .map(Duration::from_millis)
}

/// Returns whether no quorum has the token, and a node lacks it only because a failover lost a
/// write.
pub(super) fn depends_on_lost_write(world: &World, key: &[u8], token: Token) -> bool {
    let has = |server: &Server| has_token(server, key, token, world.now());
    let is_affected = |node: &Deployment| {
        lost_ttl(world, node, key, |value| token.is_in(value)).is_some()
            && !node.servers_of(key).any(|it| has(&world.servers()[it]))
    };
    world.deployments().iter().any(is_affected)
        && count_nodes(world, key, has) <= count_nodes(world, key, |_| true) / 2
}

/// Returns whether a failover has lost the release of this value.
pub(super) fn has_lost_release(world: &World, value: &[u8]) -> bool {
    world
        .deployments()
        .iter()
        .flat_map(Deployment::lost_deletions)
        .any(|lost| lost.value == value)
}

/// Returns whether a failover has lost a write that raised the counter of `key` to at least
/// `fence`.
pub(super) fn has_lost_counter(world: &World, key: &[u8], fence: Fence) -> bool {
    let counters = [false, true].map(|in_cluster| counter(key, in_cluster));
    let number = |value: &[u8]| str::from_utf8(value).ok()?.parse::<u64>().ok();
    let mut lost_writes = world.deployments().iter().flat_map(Deployment::lost_writes);
    lost_writes.any(|lost| counters.contains(&lost.key) && number(&lost.value) >= Some(fence.get()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redlock_sim::Dialect;
    use redlock_sim::topology::Step;

    const TTL: Duration = Duration::from_secs(1);
    const TOKEN: Token = Token([b'1'; 40]);

    fn put(world: &mut World, server: usize) {
        world.with_server(server, |server, now| {
            server.put(b"a", &TOKEN.0, Some(TTL), now)
        });
    }

    /// Returns three nodes: a group whose new primary 1 has missed the token, and the servers 3
    /// and 4.
    fn after_a_loss() -> World {
        let mut world = World::new(0);
        world.add_sentinel_group(&[Dialect::Redis84; 2], 1);
        world.add_server(Dialect::Redis84);
        world.add_server(Dialect::Redis84);

        put(&mut world, 0);
        put(&mut world, 3);
        world.perform(0, Step::Promote(1));
        assert!(depends_on_lost_write(&world, b"a", TOKEN));
        world
    }

    #[test]
    fn a_lost_write_excuses_no_other_attempt_or_key() {
        let world = after_a_loss();
        let mut next = TOKEN;
        next.0[39] += 1;

        assert!(!depends_on_lost_write(&world, b"a", next));
        assert!(!depends_on_lost_write(&world, b"b", TOKEN));
    }

    #[test]
    fn the_excuse_ends_with_a_repair_a_quorum_or_the_ttl() {
        for server in [1, 4] {
            let mut world = after_a_loss();
            put(&mut world, server);
            assert!(
                !depends_on_lost_write(&world, b"a", TOKEN),
                "server {server}"
            );
        }

        let mut world = after_a_loss();
        world.run_for(TTL + Duration::from_millis(1));
        assert!(!depends_on_lost_write(&world, b"a", TOKEN));
    }
}

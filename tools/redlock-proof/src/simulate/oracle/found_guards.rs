//! An acquire outlasts a guard that its client has found at its first handshake with a server (R25).
//!
//! The guard's cause may be older than any lock. An acquire with `at_least` and an adoption still
//! keep their wait.

use super::{Oracle, Request, is_sentinel, server_of};
use crate::simulate::site::guard_time;
use redlock_core::internals::keys::PROMOTION_SUFFIX;
use redlock_core::{ConnectionId, Instant, NodeId};
use redlock_sim::World;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest time from the `INFO` of a handshake to its end.
const HANDSHAKE_TIME: Duration = Duration::from_secs(2);

/// A node, and in a cluster one of its members.
type Peer = (NodeId, Option<usize>);

/// The first handshakes of one client, as its commands show them.
#[derive(Debug, Default)]
pub(super) struct FirstHandshakes {
    /// The peers that have got a command after a handshake.
    completed: BTreeSet<Peer>,
    /// Until when the first handshake with each other peer can last.
    open: BTreeMap<Peer, Instant>,
    /// The latest time at which one of them has been open after an incident.
    found_at: Option<Instant>,
}

impl FirstHandshakes {
    /// Call when the client resumes from a pause. It reads the replies to its handshakes only now.
    pub(super) fn on_resume(&mut self, now: Instant) {
        for until in self.open.values_mut() {
            *until = now.saturating_add(HANDSHAKE_TIME);
        }
    }
}

/// Returns whether a client sends this command only on a connection that is ready.
fn follows_handshake(command: &[&[u8]]) -> bool {
    match command {
        [b"SET", key, ..] => !key.ends_with(PROMOTION_SUFFIX),
        [name, ..] => matches!(*name, b"EVAL" | b"EVALSHA" | b"TIME" | b"SUBSCRIBE"),
        [] => false,
    }
}

impl Oracle {
    /// Records whether a payload begins or follows a client's first handshake with a data server.
    pub(super) fn record_handshake(
        &mut self,
        world: &World,
        client: usize,
        connection: ConnectionId,
        commands: &[Vec<&[u8]>],
    ) {
        let handshakes = &mut self.clients[client].first_handshakes;
        let begins = commands
            .iter()
            .any(|it| matches!(it[..], [b"INFO", b"server"]));
        let follows =
            !handshakes.open.is_empty() && commands.iter().any(|it| follows_handshake(it));
        if !begins && !follows {
            return;
        }
        let Some(server) = server_of(world, client, connection) else {
            return;
        };

        let is_cluster = self.clusters.contains(&connection.node.index());
        let peer = (connection.node, is_cluster.then_some(server));
        if is_sentinel(world, server) || handshakes.completed.contains(&peer) {
            return;
        }

        if follows {
            handshakes.open.remove(&peer);
            handshakes.completed.insert(peer);
        } else {
            let until = world.now().saturating_add(HANDSHAKE_TIME);
            handshakes.open.insert(peer, until);
        }
    }

    /// Records whether a first handshake of the client can find a guard at this time.
    pub(super) fn follow_first_handshakes(&mut self, world: &World, client: usize) {
        let handshakes = &mut self.clients[client].first_handshakes;
        let is_open = handshakes.open.values().any(|until| world.now() < *until);
        if is_open && self.facts.has_incident(world) {
            handshakes.found_at = Some(world.now());
        }
    }

    /// Returns until when a guard that the client has found can postpone an acquire.
    pub(super) fn found_guard_end(
        &self,
        world: &World,
        client: usize,
        request: &Request,
    ) -> Option<Instant> {
        let found_at = self.clients[client].first_handshakes.found_at?;
        let config = world.client(client)?.config();
        let has_default_guard = self.has_guard && config.restart_guard().is_none();
        if !has_default_guard || !request.at_least.is_zero() || request.is_adoption {
            return None;
        }

        let lease = request.lease.max(config.default_ttl());
        Some(found_at.saturating_add(guard_time(lease, !self.clusters.is_empty())))
    }
}

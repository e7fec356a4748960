//! The servers that the addresses of a client with several nodes really reach (R24).
//!
//! It uses the network and the bytes that a client has sent and received, so that it does not
//! depend on the engine's own view.

use super::{OperationKind, Oracle, is_sentinel, server_of};
use crate::simulate::sent::{Verb, classify, sets_expiry};
use redlock_core::{Client, ConnectionId, Instant, NodeId};
use redlock_sim::{Arrival, Delivery, World};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest time from a redirect to the refresh of the slot map, which applies it to held locks.
const REFRESH_DELAY: Duration = Duration::from_millis(250);

const REDIRECT: &[u8] = b"-MOVED ";

/// Every member in a slot map has this port.
const MEMBER_PORT: &[u8] = b":6379\r\n";

/// A connection to a primary or a replica.
#[derive(Debug)]
struct Connection {
    server: usize,
    run_id: String,
    /// Whether it has reached a new server, and has not carried a command for a lock since. In a
    /// cluster or without a run ID, every connection counts.
    is_new: bool,
    /// Whether it has carried an extension, which may still be in flight.
    has_extension: bool,
    /// The end of a cluster member's input, because a reply can arrive in pieces.
    tail: Vec<u8>,
}

/// The connections of one client, including those that have ended.
#[derive(Debug, Default)]
pub(super) struct Connections {
    all: BTreeMap<ConnectionId, Connection>,
    /// The server process that each address has used for a lock, until it reaches another.
    run_ids: BTreeMap<NodeId, String>,
    /// Until when a node may be changing its server, on the client's clock.
    changing_until: Option<Instant>,
}

impl Connections {
    /// Records the server of a connection that sends its first command.
    fn add(
        &mut self,
        world: &World,
        client: usize,
        id: ConnectionId,
        is_always_new: impl Fn(usize) -> bool,
    ) {
        let Some(server) = server_of(world, client, id).filter(|it| !is_sentinel(world, *it))
        else {
            return;
        };

        let run_id = world.servers()[server].run_id().to_owned();
        let is_new = is_always_new(server) || self.run_ids.get(&id.node) != Some(&run_id);
        if is_new {
            self.run_ids.remove(&id.node);
        }

        let connection = Connection {
            server,
            run_id,
            is_new,
            has_extension: false,
            tail: Vec::new(),
        };
        self.all.insert(id, connection);
    }

    /// Records the handshake of a new server, a redirect or a slot map.
    fn on_arrival(&mut self, arrival: &Arrival, is_cluster: bool, now: Instant) {
        let Delivery::Bytes(bytes) = &arrival.what else {
            return;
        };
        let Some(connection) = self.all.get_mut(&arrival.connection) else {
            return;
        };

        let mut until = connection.is_new.then_some(now);
        if is_cluster {
            let tail = &mut connection.tail;
            tail.extend_from_slice(bytes);
            let has = |text: &[u8]| tail.windows(text.len()).any(|part| part == text);
            if has(REDIRECT) {
                until = Some(now.saturating_add(REFRESH_DELAY));
            } else if has(MEMBER_PORT) {
                until = Some(now);
            }
            tail.drain(..tail.len().saturating_sub(MEMBER_PORT.len() - 1));
        }
        self.changing_until = self.changing_until.max(until);
    }
}

impl Oracle {
    /// Records which server gets a payload's commands.
    pub(super) fn record_server(
        &mut self,
        world: &World,
        client: usize,
        id: ConnectionId,
        commands: &[Vec<&[u8]>],
    ) {
        let connections = &mut self.clients[client].connections;
        if !connections.all.contains_key(&id) {
            let is_cluster = self.clusters.contains(&id.node.index());
            let is_always_new = |server| is_cluster || self.without_run_id.contains(&server);
            connections.add(world, client, id, is_always_new);
        }
        let Some(connection) = connections.all.get_mut(&id) else {
            return;
        };

        let is_set = |command: &Vec<&[u8]>| matches!(classify(command), Some((Verb::Set, _)));
        let has_extension = commands.iter().any(|command| sets_expiry(command));
        if connection.is_new && (has_extension || commands.iter().any(is_set)) {
            connection.is_new = false;
            let run_id = connection.run_id.clone();
            connections.run_ids.insert(id.node, run_id);
        }
        connection.has_extension |= has_extension;
    }

    /// Gives one more node timeout to the extensions that are open while a node reaches a new
    /// server. Their rounds start again.
    pub(super) fn allow_second_rounds(
        &mut self,
        world: &World,
        client: usize,
        arrivals: &[Arrival],
    ) {
        let now = world.local_now(client);
        let known = &mut self.clients[client];
        for arrival in arrivals {
            let is_cluster = self.clusters.contains(&arrival.connection.node.index());
            known.connections.on_arrival(arrival, is_cluster, now);
        }
        if known.connections.changing_until < Some(now) {
            return;
        }
        let Some(config) = world.client(client).map(Client::config) else {
            return;
        };

        // The slots of a semaphore have the default TTL.
        let default = config.node_timeout_for(config.default_ttl());
        let longest = known
            .node_timeouts
            .values()
            .copied()
            .fold(default, Ord::max);

        for (operation, (kind, _)) in &known.pending {
            let node_timeout = match known.acquiring.get(operation) {
                // A slow grant is extended before it is reported (R6).
                Some(it) if it.has_min_validity && known.extended.contains(&it.mark) => {
                    it.node_timeout
                }
                None if *kind == OperationKind::Extend => longest,
                Some(_) | None => continue,
            };
            known.second_rounds.insert(*operation, node_timeout);
            self.coverage.hit("extension open at a new server");
        }
    }

    /// Returns the ended connections that have carried an extension to a server which the client
    /// now reaches through another address. Each is returned once.
    pub(in crate::simulate) fn take_superseded(
        &mut self,
        world: &World,
        client: usize,
    ) -> Vec<ConnectionId> {
        let open = world.network().open_connections(client);
        let all = &mut self.clients[client].connections.all;

        let mut superseded = Vec::new();
        for (id, old) in all.iter().filter(|(_, it)| it.has_extension) {
            let has_ended = open.iter().all(|(other, _)| other != id);
            let is_second_address = |(other, server): &(ConnectionId, usize)| {
                other.node != id.node && *server == old.server
            };
            if has_ended && open.iter().any(is_second_address) {
                superseded.push(*id);
            }
        }

        for id in &superseded {
            all.entry(*id).and_modify(|old| old.has_extension = false);
        }
        superseded
    }
}

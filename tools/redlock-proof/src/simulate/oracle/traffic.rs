//! The guard sends only the commands that a server's state requires (R25, R37).

use super::{Oracle, server_of};
use crate::simulate::Rule;
use crate::simulate::site::{EVICTION_DATE, POLICY_INTERVAL};
use redlock_core::ConnectionId;
use redlock_core::internals::keys::PROMOTION_SUFFIX;
use redlock_sim::World;
use std::time::Duration;

/// The sections that a handshake asks for. Other applications can inflate the rest.
const HANDSHAKE: [&[u8]; 5] = [
    b"server",
    b"replication",
    b"memory",
    b"stats",
    b"persistence",
];

/// How late the oracle can see the first command of a call: at the step that follows it.
const LATE_OBSERVATION: Duration = Duration::from_secs(2);

impl Oracle {
    /// Checks the `INFO` requests of a payload, and its use of the keys that date an incident.
    pub(super) fn check_traffic(
        &mut self,
        world: &World,
        client: usize,
        connection: ConnectionId,
        commands: &[Vec<&[u8]>],
    ) {
        let needless = self
            .needless_info(world, client, connection, commands)
            .or_else(|| self.needless_date(world, client, connection, commands));
        if let Some(what) = needless {
            let text = format!(
                "client {client} sends {what} on {connection:?} at {:?}",
                world.now()
            );
            self.violations.add(Rule::Traffic, text);
        }
    }

    fn needless_info(
        &mut self,
        world: &World,
        client: usize,
        connection: ConnectionId,
        commands: &[Vec<&[u8]>],
    ) -> Option<&'static str> {
        let mut sections = Vec::new();
        for command in commands {
            match command[..] {
                [b"INFO", section] => sections.push(section),
                [b"INFO", ..] => return Some("INFO without exactly one section"),
                _ => {}
            }
        }
        if sections.is_empty() || sections == HANDSHAKE {
            return None;
        }

        if sections
            .iter()
            .any(|it| !matches!(*it, b"memory" | b"stats"))
        {
            return Some("a part of the handshake's INFO");
        }
        if self.facts.unguarded.contains(&connection.node.index()) {
            return Some("INFO despite guard=off");
        }

        // Any server gets the request for its policy, but only together with an attempt.
        let asks_for_policy = sections.contains(&b"memory".as_slice());
        let is_alone =
            sections.len() == commands.len() && !self.may_hold_back_attempt(client, connection);
        let may_evict = world.servers()[server_of(world, client, connection)?].may_evict()
            || self.may_know_former_policy(client, connection);
        if !may_evict && (is_alone || !asks_for_policy) {
            return Some("INFO to a server that cannot evict");
        }
        if !asks_for_policy {
            return None;
        }

        self.coverage
            .extend(is_alone.then_some("evictions counted while idle"));
        let now = world.local_now(client);
        let previous = self.clients[client]
            .policy_requests
            .insert(connection, now)?;
        let is_early = now.saturating_duration_since(previous) + LATE_OBSERVATION < POLICY_INTERVAL;
        is_early.then_some("an early request for the eviction policy")
    }

    /// Returns whether a connection has not asked for the policy since the servers stopped evicting.
    fn may_know_former_policy(&self, client: usize, connection: ConnectionId) -> bool {
        let asked_at = self.clients[client].policy_requests.get(&connection);
        self.facts.policy_ended_at.is_some_and(|ended_at| {
            asked_at.is_none_or(|at| *at <= ended_at.saturating_add(LATE_OBSERVATION))
        })
    }

    /// Returns whether an attempt can be waiting for a cluster's redirects to end.
    fn may_hold_back_attempt(&self, client: usize, connection: ConnectionId) -> bool {
        let known = &self.clients[client];
        let is_active = !known.pending.is_empty() || !known.held.is_empty();
        is_active && self.clusters.contains(&connection.node.index())
    }

    fn needless_date(
        &self,
        world: &World,
        client: usize,
        connection: ConnectionId,
        commands: &[Vec<&[u8]>],
    ) -> Option<&'static str> {
        let mut keys = commands.iter().filter_map(|command| command.get(1));
        let has_date = keys.clone().any(|key| key.ends_with(PROMOTION_SUFFIX));
        if has_date && self.facts.unguarded.contains(&connection.node.index()) {
            return Some("the key of a date despite guard=off");
        }

        keys.find(|key| key.ends_with(EVICTION_DATE.as_bytes()))?;
        let has_evicted = self
            .facts
            .evicted
            .contains(&server_of(world, client, connection)?);
        (!has_evicted).then_some("the key of an eviction to a server that has had none")
    }
}

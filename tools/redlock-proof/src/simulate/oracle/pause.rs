//! A client that knows of a Sentinel failover reports no result that rests only on the old primary
//! (R23).
//!
//! The rule uses the bytes that a client has received, so that it does not depend on the engine's
//! own view.

use super::Oracle;
use crate::simulate::Rule;
use redlock_core::{ConnectionId, Event, Instant, ReleaseOutcome};
use redlock_sim::topology::{SERVICE, server_at};
use redlock_sim::{Arrival, Delivery, World};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest pause.
const LIMIT: Duration = Duration::from_secs(3);

/// The bytes of input that are kept, to recognise a message that arrives in pieces.
const TAIL_LEN: usize = 40;

/// A primary whose replacement a Sentinel has announced.
#[derive(Clone, Copy, Debug)]
struct Failing {
    primary: usize,
    /// When the announcement arrived, on the client's clock.
    since: Instant,
}

/// What one client has received from the Sentinels.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// The end of each connection's input, because a message can arrive in pieces.
    tails: BTreeMap<ConnectionId, String>,
    /// The primary that a connection has announced as failing, until it reports no failover or
    /// another primary.
    failing: BTreeMap<ConnectionId, Failing>,
    /// When the client first learned of any failover, on its clock. No pause has begun before that.
    first: Option<Instant>,
    /// When a Sentinel last announced the start of a failover, on the client's clock.
    latest: Instant,
}

impl Announcements {
    pub(super) fn on_arrival(&mut self, arrival: Arrival, now: Instant) {
        let Delivery::Bytes(bytes) = arrival.what else {
            return;
        };
        let connection = arrival.connection;
        let tail = self.tails.entry(connection).or_default();
        tail.extend(bytes.iter().map(|byte| char::from(byte & 0x7f)));

        let announced = tail
            .rfind(&format!("master {SERVICE} "))
            .filter(|at| tail[*at..].contains('\n'));
        if announced.is_some() || tail.contains("failover_in_progress") {
            self.first.get_or_insert(now);
        }
        if let Some(primary) = announced.and_then(|at| server_at(tail[at..].split(' ').nth(2)?)) {
            self.latest = now;
            self.failing.insert(
                connection,
                Failing {
                    primary,
                    since: now,
                },
            );
        }

        // If announcements are lost, the next report can already be about a later failover.
        let named = tail.rfind("\r\nip\r\n").filter(|at| Some(*at) > announced);
        let named = named.and_then(|at| {
            let host = tail[at..].split_inclusive('\n').nth(3)?;
            server_at(host.strip_suffix("\r\n")?)
        });
        let failing = self.failing.get(&connection).map(|it| it.primary);
        let is_replaced = named.is_some() && named != failing;
        if is_replaced || tail.rfind("$6\r\nmaster\r\n") > announced {
            self.failing.remove(&connection);
        }

        tail.drain(..tail.len().saturating_sub(TAIL_LEN));
    }

    /// Returns when an operation that pauses must end, if it had to end by `until` without a
    /// failover. Each announced failover can lose writes, and so starts a pause of its own.
    pub(super) fn allow_pauses(&self, until: Instant, node_timeout: Duration) -> Instant {
        if self.first.is_none() {
            return until;
        }

        let restarted = self.latest.saturating_add(node_timeout);
        until.max(restarted).saturating_add(LIMIT)
    }

    /// Returns whether the client is connected only to a primary that it knows to be failing over.
    fn is_paused(&self, world: &World, client: usize) -> bool {
        let now = world.local_now(client);
        if self
            .first
            .is_none_or(|first| now >= first.saturating_add(LIMIT))
        {
            return false;
        }

        let open = world.network().open_connections(client);
        let is_data = |server: &usize| {
            world
                .deployments()
                .iter()
                .any(|it| it.data_servers().contains(server))
        };
        let is_only = |primary| {
            open.iter()
                .map(|(_, server)| *server)
                .filter(is_data)
                .eq([primary])
        };

        // A result may have preceded an announcement of the same instant.
        open.iter()
            .filter_map(|(connection, _)| self.failing.get(connection))
            .any(|failing| failing.since < now && is_only(failing.primary))
    }
}

impl Oracle {
    /// Returns whether the client's only node is a primary that it knows to be failing over.
    pub(super) fn is_paused(&self, world: &World, client: usize) -> bool {
        self.is_one_deployment && self.clients[client].announcements.is_paused(world, client)
    }

    /// Checks that `event` confirms no write during a pause.
    pub(super) fn check_pause(&mut self, world: &World, client: usize, event: &Event) {
        if !self.is_paused(world, client) {
            return;
        }
        if matches!(event, Event::AttemptLost { .. }) {
            self.coverage.hit("attempt in a Sentinel pause");
        }

        // Renewals are exempt, because their guard restores its TTL on the new primary.
        let is_confirmation = matches!(
            event,
            Event::Acquired { .. }
                | Event::Extended { .. }
                | Event::Released {
                    outcome: ReleaseOutcome::Released,
                    ..
                }
                | Event::ExtendedByToken { result: Ok(_), .. }
                | Event::ReleasedByToken { result: Ok(_), .. }
        );
        if is_confirmation {
            let now = world.now();
            self.violations.add(
                Rule::Pause,
                format!("client {client} got {event:?} at {now:?}"),
            );
        }
    }
}

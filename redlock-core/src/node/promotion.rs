//! Asks a promoted server for how long it has at least been the primary (R25).
//!
//! A promotion disconnects a server's replicas, so it is at least as old as their connections. A key
//! keeps that age for later clients, also while there is no replica. Its value has the replication ID
//! of the promotion, and its TTL counts down from [`MARK_TTL`].

use super::handshake::{Flight, Step};
use super::quarantine::least_uptime;
use crate::wire::command;
use crate::wire::handshake::oldest_connection;
use crate::wire::reply::Reply;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The TTL of the key at the promotion. When it expires, the count starts again.
const MARK_TTL: Duration = Duration::from_hours(10 * 365 * 24);

/// The queries of one handshake, and their results so far.
#[derive(Debug)]
pub(super) struct PromotionQuery {
    key: Vec<u8>,
    /// The value of that key for this promotion.
    value: String,
    /// Whether the key belongs to this promotion, or `None` if it cannot be read.
    is_marked: Option<bool>,
    /// The highest age that the replies prove.
    pub(super) age: Option<Duration>,
}

impl PromotionQuery {
    /// Returns the query with its commands. The reply to [`Step::MarkTtl`] ends the flight.
    pub(super) fn start(key: Vec<u8>, replication_id: &str) -> (Self, Flight) {
        let flight = alloc::vec![
            (Step::Replicas, command::list_replicas()),
            (Step::Mark, command::encode(&[b"GET", &key])),
            (Step::MarkTtl, command::pttl(&key)),
        ];
        let query = Self {
            key,
            // The ID alone has the form of a lock token, so tools would list the key as a lock.
            value: alloc::format!("replid={replication_id}"),
            is_marked: None,
            age: None,
        };
        (query, flight)
    }

    pub(super) fn on_replicas(&mut self, reply: &Reply) {
        self.age = oldest_connection(reply).map(least_uptime);
    }

    pub(super) fn on_mark(&mut self, reply: &Reply) {
        // A key with another ID has been replicated from an earlier primary.
        let is_own = reply.as_bytes() == Some(self.value.as_bytes());
        self.is_marked = (!matches!(reply, Reply::Error(_))).then_some(is_own);
    }

    /// Handles the key's `PTTL`. Returns the command that stores the age, if the key lacks it.
    pub(super) fn on_mark_ttl(&mut self, reply: &Reply) -> Option<Bytes> {
        let is_marked = self.is_marked?;
        let left = reply.as_integer()?;

        if is_marked && let Ok(left) = u64::try_from(left) {
            let stored = MARK_TTL.saturating_sub(Duration::from_millis(left));
            self.age = self.age.max(Some(stored));
            return None;
        }

        // Clients that write at the same time all store a true lower bound.
        let ttl = MARK_TTL.saturating_sub(self.age.unwrap_or_default());
        let ttl = ttl.as_millis().max(1).to_string();
        let value = self.value.as_bytes();
        Some(command::encode(&[
            b"SET",
            &self.key,
            value,
            b"PX",
            ttl.as_bytes(),
        ]))
    }

    /// Records that the key dates the promotion from now on.
    pub(super) fn on_stored(&mut self) {
        self.age.get_or_insert_default();
    }
}

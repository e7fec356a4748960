//! Reads from the servers which clients have a lock's key, or are queued for it.

use super::Run;
use crate::simulate::oracle::{MARKER, readers};
use crate::simulate::sent::{Verb, classify};
use redlock_core::Instant;
use redlock_core::internals::command::waiting;
use redlock_sim::{LogEntry, Server};

/// How the replies to a refused write begin: an error, zero, or the null of RESP2 or RESP3.
const REFUSALS: [&[u8]; 4] = [b"-", b":0", b"$-1", b"_"];

/// The number of digits at the start of a lock value that name its client's channel.
const CLIENT_ID_DIGITS: usize = 16;

pub(super) fn client_name(client: usize) -> String {
    format!("client-{client}")
}

/// Returns the client that created a lock value, from the name in it.
pub(super) fn client_of(value: &[u8]) -> Option<usize> {
    let (_, rest) = str::from_utf8(value).ok()?.split_once(":client-")?;
    rest.get(..1)?.parse().ok()
}

impl Run<'_> {
    pub(super) fn quorum(&self) -> usize {
        self.site.len() / 2 + 1
    }

    /// Returns the primary that has `key`. In a migration, that may be the source or the target.
    fn server_with(&self, node: usize, key: &[u8]) -> Option<&Server> {
        let primaries = self.site.primaries(&self.world, node, key).into_iter();
        primaries
            .map(|server| &self.world.servers()[server])
            .find(|server| server.pttl(key, self.world.now()).is_some())
    }

    /// Returns the remaining TTL of a key, in milliseconds.
    pub(super) fn pttl(&self, node: usize, key: &[u8]) -> Option<i64> {
        self.server_with(node, key)?.pttl(key, self.world.now())
    }

    pub(super) fn value(&self, node: usize, key: &[u8]) -> Option<Vec<u8>> {
        self.server_with(node, key)?.value(key, self.world.now())
    }

    /// Returns the value of a key or reservation, or those of the leases that count.
    pub(super) fn holders(&self, node: usize, key: &[u8]) -> Vec<Vec<u8>> {
        let value = self.value(node, key);
        if value.as_deref() != Some(MARKER) {
            return value.into_iter().collect();
        }

        let leases = readers(key, self.site.is_cluster(&self.world, node));
        let Some(server) = self.server_with(node, &leases) else {
            return Vec::new();
        };
        let now = self.world.now();
        server
            .members(&leases, now)
            .filter(|(_, until)| *until > server.unix_millis(now) as f64)
            .map(|(value, _)| value.to_vec())
            .collect()
    }

    /// Returns the values of the queue entries that hold back readers and can get a reservation.
    /// The scripts discard an entry that has expired, or whose client is not subscribed.
    pub(super) fn waiters(&self, node: usize, key: &[u8]) -> Vec<Vec<u8>> {
        let queue = waiting(key, self.site.is_cluster(&self.world, node));
        let Some(server) = self.server_with(node, &queue) else {
            return Vec::new();
        };

        let now = self.world.now();
        let mut values = Vec::new();
        for (member, score) in server.members(&queue, now) {
            if let Some(value) = member.strip_prefix(b"~")
                && -score > server.unix_millis(now) as f64
                && server.has_subscriber(&[b"redlock:", &value[..CLIENT_ID_DIGITS]].concat())
            {
                values.push(value.to_vec());
            }
        }
        values
    }

    /// Returns whether a server has logged a command that stored `value` at or after `since`.
    pub(super) fn was_set_since(&self, value: &[u8], since: Instant) -> bool {
        let sets_value = |entry: &LogEntry| {
            let command: Vec<&[u8]> = entry.args.iter().map(Vec::as_slice).collect();
            let is_refused = REFUSALS.iter().any(|it| entry.reply.starts_with(it));
            !is_refused && matches!(classify(&command), Some((Verb::Set, it)) if it == value)
        };
        let mut entries = self.world.servers().iter().flat_map(Server::log);
        entries.any(|entry| entry.at >= since && sets_value(entry))
    }
}

//! Direct access to a node's data and command log.

use redlock_core::internals::keys::COUNTER_SUFFIX;
use std::time::Duration;

use super::store::Value;
use super::{LogEntry, Server, log};
use redlock_core::Instant;

/// # Inspection
///
/// These methods use database 0 and do not appear in the log.
impl Server {
    /// Returns the string at `key`, or `None` if the key is missing or has another type.
    #[must_use]
    pub fn value(&self, key: &[u8], now: Instant) -> Option<Vec<u8>> {
        let entry = self
            .core
            .store
            .peek(self.database_of(key), key, self.clock.millis(now))?;
        entry.value.text().map(<[u8]>::to_vec)
    }

    /// Returns the remaining TTL in milliseconds, or `None` if the key is missing or has no expiry.
    /// A key with a TTL of zero still exists.
    #[must_use]
    pub fn pttl(&self, key: &[u8], now: Instant) -> Option<i64> {
        let now_ms = self.clock.millis(now);
        let expires_at = self
            .core
            .store
            .peek(self.database_of(key), key, now_ms)?
            .expires_at?;
        Some(expires_at.saturating_sub(now_ms))
    }

    /// Returns the members of the sorted set at `key` with their scores, in no particular order.
    #[doc(hidden)]
    pub fn members(
        &self,
        key: &[u8],
        now: Instant,
    ) -> impl Iterator<Item = (&[u8], f64)> + use<'_> {
        let entry = self
            .core
            .store
            .peek(self.database_of(key), key, self.clock.millis(now));
        let members = entry.and_then(|entry| entry.value.scores());
        members
            .into_iter()
            .flatten()
            .map(|(member, score)| (member.as_slice(), *score))
    }

    /// Returns whether any session is subscribed to `channel`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_subscriber(&self, channel: &[u8]) -> bool {
        let mut sessions = self.sessions.values();
        sessions.any(|session| session.is_subscribed(channel))
    }

    /// Returns the time on the server's clock, in Unix milliseconds.
    #[doc(hidden)]
    #[must_use]
    pub fn unix_millis(&self, now: Instant) -> i64 {
        self.clock.millis(now)
    }

    /// Returns all keys in sorted order.
    #[must_use]
    pub fn keys(&self, now: Instant) -> Vec<Vec<u8>> {
        self.core.store.keys(0, self.clock.millis(now))
    }

    /// Sets a key as another client would.
    pub fn put(&mut self, key: &[u8], value: &[u8], ttl: Option<Duration>, now: Instant) {
        self.put_value(key, Value::Text(value.to_vec()), ttl, now);
    }

    /// Stores a list, to test how a client handles a key of the wrong type.
    pub fn put_list(&mut self, key: &[u8], items: &[&[u8]], ttl: Option<Duration>, now: Instant) {
        let items = items.iter().map(|item| item.to_vec()).collect();
        self.put_value(key, Value::List(items), ttl, now);
    }

    /// Removes a key, as another client or an eviction would. Returns whether it existed.
    pub fn remove(&mut self, key: &[u8], now: Instant) -> bool {
        let now_ms = self.clock.millis(now);
        let existed = self
            .core
            .store
            .get(self.database_of(key), key, now_ms)
            .is_some();

        self.core.store.remove(self.database_of(key), key);
        self.send_invalidations(None);
        existed
    }

    /// Returns the run ID that `INFO` reports: 40 hex digits that change at every start.
    #[must_use]
    pub fn run_id(&self) -> &str {
        &self.core.run_id
    }

    /// Returns whether the server has found any key on its disk at its latest start.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_loaded_keys(&self) -> bool {
        self.core.load.loaded + self.core.load.expired > 0
    }

    /// Returns the requests and their replies, oldest first, with passwords redacted. At least the
    /// latest [`LOG_LIMIT`](Self::LOG_LIMIT) entries are kept.
    #[must_use]
    pub fn log(&self) -> &[LogEntry] {
        self.log.entries()
    }

    /// The minimum number of recent requests that the [log](Self::log) retains.
    pub const LOG_LIMIT: usize = log::LIMIT;

    /// Enables or disables the [log](Self::log). It is enabled by default; long simulations run
    /// faster without it.
    pub const fn keep_log(&mut self, is_kept: bool) {
        self.log.keep(is_kept);
    }

    /// Returns whether any key other than a fencing counter has no expiry.
    #[must_use]
    pub fn has_key_without_expiry(&self) -> bool {
        self.core.store.has_key_without_expiry(0, COUNTER_SUFFIX)
    }

    /// Copies a key of any type with its absolute expiry, as replication does. A missing key is
    /// ignored.
    pub fn copy_from(&mut self, source: &Self, key: &[u8], now: Instant) {
        if let Some(entry) = source.core.store.peek(0, key, source.clock.millis(now)) {
            self.core
                .store
                .set(0, key, entry.value.clone(), entry.expires_at);
            self.send_invalidations(None);
        }
    }

    fn put_value(&mut self, key: &[u8], value: Value, ttl: Option<Duration>, now: Instant) {
        let now_ms = self.clock.millis(now);
        let ttl_ms = ttl.map(|ttl| i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
        let expires_at = ttl_ms.map(|ttl_ms| now_ms.saturating_add(ttl_ms));

        self.core
            .store
            .set(self.database_of(key), key, value, expires_at);
        self.send_invalidations(None);
    }
}

impl Server {
    /// Starts to record the strings that commands delete.
    #[doc(hidden)]
    pub fn keep_deleted(&mut self) {
        self.core.deleted.get_or_insert_default();
    }

    /// Returns the key and value of each string that a command has deleted, oldest first.
    #[doc(hidden)]
    #[must_use]
    pub fn deleted(&self) -> &[(Vec<u8>, Vec<u8>)] {
        self.core.deleted.as_deref().unwrap_or_default()
    }
}

//! The keyspace: sixteen databases, expiry by the server's own clock.

use std::collections::{BTreeMap, BTreeSet};

/// The number of databases.
pub(super) const DATABASES: usize = 16;

/// What a key holds. Lists are here only because a lock client must cope with application data.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Text(Vec<u8>),
    List(Vec<Vec<u8>>),
    /// Members and their scores.
    Sorted(BTreeMap<Vec<u8>, f64>),
}

impl Value {
    pub(super) fn text(&self) -> Option<&[u8]> {
        match self {
            Self::Text(bytes) => Some(bytes),
            Self::List(_) | Self::Sorted(_) => None,
        }
    }

    pub(super) const fn scores(&self) -> Option<&BTreeMap<Vec<u8>, f64>> {
        match self {
            Self::Sorted(scores) => Some(scores),
            Self::Text(_) | Self::List(_) => None,
        }
    }

    pub(super) const fn type_name(&self) -> &'static str {
        match self {
            Self::Text(_) => "string",
            Self::List(_) => "list",
            Self::Sorted(_) => "zset",
        }
    }
}

/// A key's value and the last server millisecond at which it exists.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) value: Value,
    pub(super) expires_at: Option<i64>,
}

/// A keyspace event for client tracking. Events are recorded in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyEvent {
    /// The current session read the key and tracks its next change.
    Read(Vec<u8>),
    Changed(Vec<u8>),
    Flushed,
}

/// The new state of a key, for replication.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) key: Vec<u8>,
    /// `None` if the key was deleted.
    pub(super) entry: Option<Entry>,
}

/// The keys that a starting server has found on its disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) loaded: usize,
    pub(super) expired: usize,
}

type Databases = [BTreeMap<Vec<u8>, Entry>; DATABASES];

#[derive(Debug, Default)]
pub(super) struct Store {
    databases: Databases,
    /// The snapshot on the disk.
    saved: Databases,
    /// No key expires before this time has passed, or `None` if that is unknown.
    all_last_until: Option<i64>,
    key_events: Vec<KeyEvent>,
    /// Whether any client has enabled tracking. No events are recorded until then.
    is_watched: bool,
    /// The keys that have changed since the last replicated write. `None` on a server without
    /// replication.
    changed: Option<BTreeSet<Vec<u8>>>,
}

impl Store {
    /// Returns the key's entry if it exists at `now_ms`. Removes the entry if it has expired.
    pub(super) fn get(&mut self, database: usize, key: &[u8], now_ms: i64) -> Option<&Entry> {
        self.expire(database, key, now_ms);
        self.databases.get(database)?.get(key)
    }

    /// Like [`get`](Self::get). The caller reports a modification with [`changed`](Self::changed),
    /// and leaves the expiry as it is.
    pub(super) fn get_mut(
        &mut self,
        database: usize,
        key: &[u8],
        now_ms: i64,
    ) -> Option<&mut Entry> {
        self.expire(database, key, now_ms);
        self.databases.get_mut(database)?.get_mut(key)
    }

    /// Like [`get`](Self::get), without removing anything.
    pub(super) fn peek(&self, database: usize, key: &[u8], now_ms: i64) -> Option<&Entry> {
        self.databases
            .get(database)?
            .get(key)
            .filter(|entry| !has_expired(entry.expires_at, now_ms))
    }

    pub(super) fn set(
        &mut self,
        database: usize,
        key: &[u8],
        value: Value,
        expires_at: Option<i64>,
    ) {
        if let Some(entries) = self.databases.get_mut(database) {
            entries.insert(key.to_vec(), Entry { value, expires_at });
            self.note_expiry(expires_at);
            self.changed(key);
        }
    }

    /// Sets the key's expiry and returns whether the key exists.
    pub(super) fn set_expiry(
        &mut self,
        database: usize,
        key: &[u8],
        expires_at: Option<i64>,
    ) -> bool {
        let entries = self.databases.get_mut(database);
        let Some(entry) = entries.and_then(|entries| entries.get_mut(key)) else {
            return false;
        };

        entry.expires_at = expires_at;
        self.note_expiry(expires_at);
        self.changed(key);
        true
    }

    fn note_expiry(&mut self, expires_at: Option<i64>) {
        self.all_last_until = self
            .all_last_until
            .min(Some(expires_at.unwrap_or(i64::MAX)));
    }

    pub(super) fn remove(&mut self, database: usize, key: &[u8]) -> bool {
        let Some(entries) = self.databases.get_mut(database) else {
            return false;
        };

        let removed = entries.remove(key).is_some();
        if removed {
            self.changed(key);
        }
        removed
    }

    /// Removes the chosen keys that have a TTL, and returns their number.
    pub(super) fn remove_volatile(
        &mut self,
        now_ms: i64,
        is_chosen: impl Fn(&[u8]) -> bool,
    ) -> usize {
        self.expire_all(now_ms);

        let mut volatile = Vec::new();
        for (database, entries) in self.databases.iter().enumerate() {
            let with_ttl = entries
                .iter()
                .filter(|(key, it)| it.expires_at.is_some() && is_chosen(key));
            volatile.extend(with_ttl.map(|(key, _)| (database, key.clone())));
        }

        for (database, key) in &volatile {
            self.remove(*database, key);
        }
        volatile.len()
    }

    pub(super) fn clear(&mut self) {
        self.note_all_changed();
        self.databases = Default::default();
        if self.is_watched {
            self.key_events.push(KeyEvent::Flushed);
        }
    }

    pub(super) fn save(&mut self) {
        self.saved = self.databases.clone();
    }

    pub(super) fn load(&mut self) {
        // Replicas need both the keys that disappear and those that the snapshot restores.
        self.note_all_changed();
        self.databases = self.saved.clone();
        self.all_last_until = None;
        self.note_all_changed();
    }

    /// Counts the keys of all databases, as a server does that loads them at `now_ms`.
    pub(super) fn count_load(&self, now_ms: i64) -> Load {
        let entries = self.databases.iter().flat_map(BTreeMap::values);
        let total = entries.clone().count();
        let expired = (entries.filter(|it| has_expired(it.expires_at, now_ms))).count();
        Load {
            loaded: total - expired,
            expired,
        }
    }

    /// Replaces all data, as a full synchronisation does.
    pub(super) fn replace_with(&mut self, source: &Self) {
        self.clear();
        self.databases = source.databases.clone();
        self.all_last_until = None;
        drop(self.take_changes());
    }

    pub(super) fn record_changes(&mut self) {
        self.changed.get_or_insert_default();
    }

    /// Returns the current state of each changed key, or `None` if nothing has changed.
    pub(super) fn take_changes(&mut self) -> Option<Vec<Change>> {
        let keys = self.changed.as_mut()?;
        if keys.is_empty() {
            return None;
        }

        // Only database 0 is replicated.
        let [entries, ..] = &self.databases;
        let changes = std::mem::take(keys).into_iter().map(|key| Change {
            entry: entries.get(&key).cloned(),
            key,
        });
        Some(changes.collect())
    }

    fn note_all_changed(&mut self) {
        if let Some(changed) = &mut self.changed {
            let [entries, ..] = &self.databases;
            changed.extend(entries.keys().cloned());
        }
    }

    /// Removes all expired keys, as the active expiry cycle does.
    pub(super) fn expire_all(&mut self, now_ms: i64) {
        // This runs at every tick, and a server can have thousands of keys.
        if self.all_last_until >= Some(now_ms) {
            return;
        }

        let mut first_expiry = i64::MAX;
        for entries in &mut self.databases {
            entries.retain(|key, entry| {
                let is_expired = has_expired(entry.expires_at, now_ms);
                if is_expired && self.is_watched {
                    self.key_events.push(KeyEvent::Changed(key.clone()));
                }
                if !is_expired && let Some(at) = entry.expires_at {
                    first_expiry = first_expiry.min(at);
                }
                !is_expired
            });
        }
        self.all_last_until = Some(first_expiry);
    }

    /// Returns the earliest expiry of `keys` in all databases.
    pub(super) fn first_expiry<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> Option<i64> {
        keys.flat_map(|key| {
            self.databases
                .iter()
                .filter_map(|entries| entries.get(key)?.expires_at)
        })
        .min()
    }

    /// Returns the keys that exist at `now_ms`, in order.
    pub(super) fn keys(&self, database: usize, now_ms: i64) -> Vec<Vec<u8>> {
        let entries = self.databases.get(database).into_iter().flatten();
        entries
            .filter(|(_, entry)| !has_expired(entry.expires_at, now_ms))
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub(super) fn note_read(&mut self, key: &[u8]) {
        self.key_events.push(KeyEvent::Read(key.to_vec()));
    }

    /// Records a change for replication and client tracking.
    pub(super) fn changed(&mut self, key: &[u8]) {
        if let Some(changed) = &mut self.changed {
            changed.insert(key.to_vec());
        }
        if self.is_watched {
            self.key_events.push(KeyEvent::Changed(key.to_vec()));
        }
    }

    /// Starts recording events for client tracking.
    pub(super) const fn watch(&mut self) {
        self.is_watched = true;
    }

    pub(super) const fn is_watched(&self) -> bool {
        self.is_watched
    }

    /// Returns whether the database has a key without a TTL that does not end in `ignored_suffix`.
    pub(super) fn has_key_without_expiry(&self, database: usize, ignored_suffix: &[u8]) -> bool {
        let mut entries = self.databases.get(database).into_iter().flatten();
        entries.any(|(key, entry)| entry.expires_at.is_none() && !key.ends_with(ignored_suffix))
    }

    pub(super) fn take_key_events(&mut self) -> Vec<KeyEvent> {
        std::mem::take(&mut self.key_events)
    }

    fn expire(&mut self, database: usize, key: &[u8], now_ms: i64) {
        let expires_at = self
            .databases
            .get(database)
            .and_then(|entries| entries.get(key)?.expires_at);
        if has_expired(expires_at, now_ms) {
            self.remove(database, key);
        }
    }
}

/// A key set at server millisecond t for p ms is held while now ≤ t + p, and free from t + p + 1
/// on.
const fn has_expired(expires_at: Option<i64>, now_ms: i64) -> bool {
    match expires_at {
        Some(at) => now_ms > at,
        None => false,
    }
}

//! Client tracking: which sessions receive an invalidation when a key changes.
//!
//! As on real servers, registrations ignore the database number and end with the first
//! invalidation.

use std::collections::{BTreeMap, BTreeSet};

use super::session::Session;
use super::store::KeyEvent;
use super::{Dialect, Server};

/// The keys that a session tracks after `CLIENT TRACKING ON`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tracking {
    /// Every key read.
    All,
    /// Keys read right after `CLIENT CACHING YES`.
    OptIn,
}

/// The sessions that track each key.
#[derive(Debug, Default)]
pub(super) struct Table(BTreeMap<Vec<u8>, BTreeSet<u64>>);

impl Table {
    pub(super) fn register(&mut self, key: Vec<u8>, session: u64) {
        self.0.entry(key).or_default().insert(session);
    }

    /// Ends the registrations for `key`, and returns their sessions.
    pub(super) fn take(&mut self, key: &[u8]) -> BTreeSet<u64> {
        self.0.remove(key).unwrap_or_default()
    }

    pub(super) fn forget(&mut self, session: u64) {
        for sessions in self.0.values_mut() {
            sessions.remove(&session);
        }
        self.0.retain(|_, sessions| !sessions.is_empty());
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.0.keys().map(Vec::as_slice)
    }
}

impl Server {
    /// Registers the keys that were read, and sends invalidations for those that changed.
    ///
    /// As on real servers, the `running` session receives them after its reply.
    pub(super) fn send_invalidations(&mut self, mut running: Option<&mut Session>) {
        for event in self.core.store.take_key_events() {
            match event {
                KeyEvent::Read(key) => {
                    if let Some(session) = &running {
                        self.core.tracked.register(key, session.id);
                    }
                }
                KeyEvent::Changed(key) => self.invalidate_key(&key, running.as_deref_mut()),
                KeyEvent::Flushed => self.invalidate_all(running.as_deref_mut()),
            }
        }

        if let Some(session) = running {
            session.send_deferred();
        }
        self.drop_output_if_muted();
    }

    fn invalidate_key(&mut self, key: &[u8], running: Option<&mut Session>) {
        let registered = self.core.tracked.take(key);
        for (id, session) in &mut self.sessions {
            if registered.contains(id) {
                session.send_invalidation(Some(key));
            }
        }

        if let Some(session) = running
            && registered.contains(&session.id)
        {
            session.own_invalidations.push(Some(key.to_vec()));
        }
    }

    fn invalidate_all(&mut self, running: Option<&mut Session>) {
        self.core.tracked.clear();

        // On Redis 8.4, `FLUSHALL` has already notified its own session, before the reply.
        if let Some(session) = running
            && self.core.dialect != Dialect::Redis84
        {
            session.own_invalidations.push(None);
        }

        for session in self.sessions.values_mut() {
            session.send_invalidation(None);
        }
    }
}

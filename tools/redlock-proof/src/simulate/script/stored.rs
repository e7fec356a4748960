//! What the primaries store for the lock, now and earlier in the run.

use crate::simulate::oracle::{MARKER, Token, readers};
use crate::simulate::site::Site;
use redlock_core::Instant;
use redlock_core::internals::keys::waiting;
use redlock_sim::{Server, World};
use std::time::Duration;

/// The number of digits at the start of a lock value that name its client's channel.
const CLIENT_ID_DIGITS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// A lock or a reservation.
    Key,
    Lease,
    /// The readers' marker without any lease. It names no client, but refuses all writers.
    Marker,
    /// A queue entry that holds back readers and can get a reservation.
    Entry,
    /// An entry that has expired, or whose client is not subscribed. The scripts discard it.
    DeadEntry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) node: usize,
    /// An index into [`Stored::keys`].
    pub(super) key: usize,
    pub(super) form: Form,
    /// `None` for a marker or a stray key.
    pub(super) token: Option<Token>,
}

impl Item {
    pub(super) const fn is_entry(self) -> bool {
        matches!(self.form, Form::Entry | Form::DeadEntry)
    }
}

/// The time for which an item is stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) item: Item,
    pub(super) since: Instant,
    /// When it was removed, or else when it expires.
    pub(super) until: Instant,
}

/// The server keys of one name on one node.
struct Location {
    node: usize,
    key: usize,
    queue: Vec<u8>,
    leases: Vec<u8>,
    primaries: Vec<usize>,
}

pub(super) struct Stored {
    pub(super) keys: Vec<Vec<u8>>,
    locations: Vec<Location>,
    pub(super) present: Vec<Record>,
    past: Vec<Record>,
    /// How many of each server's deletions have been read.
    deletions_read: Vec<usize>,
}

impl Stored {
    pub(super) fn new(site: &Site, world: &World, keys: Vec<Vec<u8>>) -> Self {
        let mut locations = Vec::new();
        for node in 0..site.len() {
            let is_cluster = site.is_cluster(world, node);
            for (index, key) in keys.iter().enumerate() {
                locations.push(Location {
                    node,
                    key: index,
                    queue: waiting(key, is_cluster),
                    leases: readers(key, is_cluster),
                    primaries: site.primaries(world, node, key),
                });
            }
        }

        Self {
            keys,
            locations,
            present: Vec::new(),
            past: Vec::new(),
            deletions_read: vec![0; world.servers().len()],
        }
    }

    /// Looks up the primaries again. Call it after each step of a failover or migration.
    pub(super) fn locate(&mut self, site: &Site, world: &World) {
        for location in &mut self.locations {
            location.primaries = site.primaries(world, location.node, &self.keys[location.key]);
        }
    }

    /// Reads the servers.
    pub(super) fn update(&mut self, world: &World) {
        self.record_unseen_keys(world);

        let now = world.now();
        let mut found = Vec::with_capacity(self.present.len());
        for location in &self.locations {
            for server in &location.primaries {
                self.read(&world.servers()[*server], location, now, &mut found);
            }
        }

        for mut record in self.present.drain(..) {
            if let Some(same) = found.iter_mut().find(|it| it.item == record.item) {
                same.since = record.since;
            } else {
                record.until = record.until.min(now);
                self.past.push(record);
            }
        }
        self.present = found;
    }

    /// Records the keys that were set and deleted within the last step. Commands arrive together if
    /// the network has delayed the first.
    fn record_unseen_keys(&mut self, world: &World) {
        let now = world.now();
        for (index, server) in world.servers().iter().enumerate() {
            let deleted = server.deleted();
            let first_new = std::mem::replace(&mut self.deletions_read[index], deleted.len());

            for (key, value) in &deleted[first_new..] {
                let is_here =
                    |it: &&Location| self.keys[it.key] == *key && it.primaries.contains(&index);
                let Some(location) = self.locations.iter().find(is_here) else {
                    continue;
                };

                // The leases behind a marker are not recorded.
                let item = Item {
                    node: location.node,
                    key: location.key,
                    form: Form::Key,
                    token: Token::of(value),
                };
                if value != MARKER && self.present.iter().all(|record| record.item != item) {
                    self.past.push(Record {
                        item,
                        since: now,
                        until: now,
                    });
                }
            }
        }
    }

    fn read(&self, server: &Server, location: &Location, now: Instant, found: &mut Vec<Record>) {
        let mut add = |form, value: &[u8], millis_left: f64| {
            let item = Item {
                node: location.node,
                key: location.key,
                form,
                token: Token::of(value),
            };
            // A key with a TTL of zero still exists.
            let left = Duration::from_secs_f64((millis_left.max(0.0) + 1.0) / 1_000.0);
            found.push(Record {
                item,
                since: now,
                until: now.saturating_add(left),
            });
        };
        let unix_millis = server.unix_millis(now) as f64;

        let key = &self.keys[location.key];
        if let Some(value) = server.value(key, now) {
            let pttl = server.pttl(key, now).unwrap_or_default() as f64;
            let leases = || {
                let members = server.members(&location.leases, now);
                members.filter(|(_, until)| *until > unix_millis)
            };
            if value != MARKER {
                add(Form::Key, &value, pttl);
            } else if leases().next().is_none() {
                add(Form::Marker, &value, pttl);
            } else {
                for (value, until) in leases() {
                    add(Form::Lease, value, until - unix_millis);
                }
            }
        }

        for (member, score) in server.members(&location.queue, now) {
            let Some(value) = member.strip_prefix(b"~") else {
                continue;
            };
            let left = -score - unix_millis;
            let channel = [b"redlock:", &value[..CLIENT_ID_DIGITS]].concat();
            let is_live = left > 0.0 && server.has_subscriber(&channel);
            let form = if is_live {
                Form::Entry
            } else {
                Form::DeadEntry
            };
            add(form, value, left);
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.present.iter().chain(self.past.iter().rev())
    }

    /// Returns everything that was stored at `since` or later.
    pub(super) fn since(&self, since: Instant) -> impl Iterator<Item = Item> {
        self.records()
            .filter(move |record| record.until >= since)
            .map(|record| record.item)
    }

    /// Returns whether a node has the token in a key or lease that outlasts `until`.
    pub(super) fn has_lock(&self, node: usize, key: usize, token: Token, until: Instant) -> bool {
        self.present.iter().any(|record| {
            let item = record.item;
            (item.node, item.key, item.token) == (node, key, Some(token))
                && !item.is_entry()
                && record.until > until
        })
    }
}

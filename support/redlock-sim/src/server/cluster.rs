//! A cluster member: its view of the slots, its redirects and the `CLUSTER` commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::exec::Call;
use super::reply::Reply;
use super::{Mode, Server};
use crate::topology::{PORT, host};
use redlock_core::Instant;
use redlock_core::internals::cluster::{SLOTS, slot};

/// The assignment of slots to shards, and of servers to shards.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    /// The shard of each slot range, by the range's first slot.
    pub(crate) ranges: BTreeMap<u16, usize>,
    /// The servers of each shard, starting with its primary.
    pub(crate) shards: Vec<Vec<usize>>,
    /// The target shard of each migrating slot.
    pub(crate) migrating: BTreeMap<u16, usize>,
    /// Whether a source that lacks some of a command's keys replies `ASK`, like Redis 6.2, instead
    /// of `TRYAGAIN`.
    pub(crate) asks_if_split: bool,
}

impl Layout {
    pub(crate) fn shard_of(&self, slot: u16) -> usize {
        self.ranges
            .range(..=slot)
            .next_back()
            .map_or(0, |(_, shard)| *shard)
    }

    pub(crate) fn primary(&self, shard: usize) -> Option<usize> {
        self.shards.get(shard)?.first().copied()
    }

    pub(crate) fn assign(&mut self, slot: u16, shard: usize) {
        // Split the range, so that the following slots keep their shard.
        if slot + 1 < SLOTS {
            self.ranges.insert(slot + 1, self.shard_of(slot + 1));
        }
        self.ranges.insert(slot, shard);
    }

    /// Gives each slot to the shard at its index in `shards`.
    pub(crate) fn assign_all(&mut self, shards: Vec<usize>) {
        self.ranges.clear();

        let mut previous = None;
        for (slot, shard) in (0..).zip(shards) {
            if previous != Some(shard) {
                self.ranges.insert(slot, shard);
            }
            previous = Some(shard);
        }
    }
}

#[derive(Debug)]
pub(super) struct Member {
    index: usize,
    layout: Arc<Layout>,
    /// The messages that the other members have yet to receive.
    pub(super) published: Vec<Message>,
}

/// A Pub/Sub message.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) channel: Vec<u8>,
    pub(crate) text: Vec<u8>,
}

pub(super) const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
const NOT_SERVED: &str = "CLUSTERDOWN Hash slot not served";
const TRYAGAIN: &str = "TRYAGAIN Multiple keys request during rehashing of slot";

impl Call<'_> {
    /// Returns the error with which the server refuses a command on `keys` because of their slots.
    pub(super) fn redirect(&self, keys: &[Vec<u8>]) -> Option<String> {
        let member = match &self.core.mode {
            Mode::Standalone | Mode::Sentinel(_) => return None,
            Mode::EnforcesSlots => None,
            Mode::Cluster(member) => Some(member),
        };

        let first = slot(keys.first()?);
        if keys.iter().any(|key| slot(key) != first) {
            return Some(CROSSSLOT.into());
        }

        let Member { index, layout, .. } = member?;
        if layout.shards.is_empty() {
            return Some(NOT_SERVED.into());
        }

        let owner = layout.primary(layout.shard_of(first))?;
        let target = layout
            .migrating
            .get(&first)
            .and_then(|shard| layout.primary(*shard));
        let missing = keys
            .iter()
            .filter(|key| self.core.store.peek(0, key, self.now_ms).is_none())
            .count();

        // On the source of a migration, a missing key may already be on the target.
        if let Some(target) = target
            && *index == owner
            && missing > 0
        {
            if missing == keys.len() || layout.asks_if_split {
                return Some(format!("ASK {first} {}:{PORT}", host(target)));
            }
            return Some(TRYAGAIN.into());
        }

        // The target serves a redirected command, unless its keys may be split between the two.
        if target == Some(*index) && self.session.is_asking {
            let may_be_split = keys.len() > 1 && missing > 0;
            return may_be_split.then(|| TRYAGAIN.into());
        }

        if *index != owner {
            return Some(format!("MOVED {first} {}:{PORT}", host(owner)));
        }
        None
    }
}

fn disabled() -> Reply {
    Reply::error("ERR This instance has cluster support disabled")
}

pub(super) fn asking(call: &mut Call<'_>) -> Reply {
    let Mode::Cluster(_) = call.core.mode else {
        return disabled();
    };

    call.session.is_asking = true;
    Reply::OK
}

pub(super) fn info(call: &mut Call<'_>) -> Reply {
    let Mode::Cluster(Member { layout, .. }) = &call.core.mode else {
        return disabled();
    };

    let has_slots = |shard: &usize| layout.ranges.values().any(|owner| owner == shard);
    let size = (0..layout.shards.len()).filter(has_slots).count();
    Reply::Verbatim(format!("cluster_state:ok\r\ncluster_size:{size}\r\n").into_bytes())
}

pub(super) fn slots(call: &mut Call<'_>) -> Reply {
    let Mode::Cluster(Member { layout, .. }) = &call.core.mode else {
        return disabled();
    };

    let member = |server: &usize| {
        Reply::Array(vec![
            Reply::bulk(host(*server)),
            Reply::Integer(PORT.into()),
        ])
    };

    // Each range ends where the next one starts.
    let ends = layout.ranges.keys().copied().skip(1).chain([SLOTS]);
    let ranges = layout.ranges.iter().zip(ends).map(|((first, shard), end)| {
        let bounds = [*first, end - 1].map(|slot| Reply::Integer(slot.into()));
        let servers = layout.shards.get(*shard).into_iter().flatten().map(member);
        Reply::Array(bounds.into_iter().chain(servers).collect())
    });
    Reply::Array(ranges.collect())
}

impl Server {
    /// Makes the server reject commands with keys from different slots, although it reports
    /// standalone mode.
    #[doc(hidden)]
    pub fn enforce_slots(&mut self) {
        self.core.mode = Mode::EnforcesSlots;
    }

    /// Makes the server the cluster member with this index, and replaces its view.
    pub(crate) fn set_layout(&mut self, index: usize, layout: Arc<Layout>) {
        self.core.mode = Mode::Cluster(Member {
            index,
            layout,
            published: self.take_published(),
        });
    }

    pub(crate) fn take_published(&mut self) -> Vec<Message> {
        let Mode::Cluster(member) = &mut self.core.mode else {
            return Vec::new();
        };
        std::mem::take(&mut member.published)
    }

    /// Delivers a message that no client of this server has published.
    pub(crate) fn relay(&mut self, channel: &[u8], text: &[u8]) {
        let sessions = self.sessions.values_mut().map(|session| &mut **session);
        super::exec::channels::deliver(sessions, |_| false, self.core.notifications, channel, text);
        self.drop_output_if_muted();
    }

    /// Moves a key to another server, like `MIGRATE`.
    pub(crate) fn migrate(&mut self, key: &[u8], target: &mut Self, now: Instant) {
        target.copy_from(self, key, now);
        self.remove(key, now);
    }
}

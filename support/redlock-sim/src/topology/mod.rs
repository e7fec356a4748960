//! Sentinel groups and clusters of simulated servers, for the tests of this workspace. Not public
//! API.
//!
//! The server with index `i` has the host `si`. A [`Deployment`] replicates writes and carries out
//! [`Step`]s. It decides nothing by itself: a stopped primary is replaced only if the test promotes
//! a replica.

mod replication;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use self::replication::Stream;
pub use self::steps::Step;
use crate::server::{Layout, Message, Server, View};
use redlock_core::Instant;
use redlock_core::internals::cluster::{SLOTS, slot};

/// The name of every Sentinel group's service.
pub const SERVICE: &str = "locks";

pub(crate) const PORT: u16 = 6379;

/// The time that a Pub/Sub message takes between the members of a cluster.
const BUS_DELAY: Duration = Duration::from_micros(200);

/// Returns the hostname of a server.
#[must_use]
pub fn host(server: usize) -> String {
    format!("s{server}")
}

/// Returns the server with this hostname.
#[must_use]
pub fn server_at(host: &str) -> Option<usize> {
    host.strip_prefix('s')?.parse().ok()
}

/// A value that a replaced primary stored or deleted, but its successor did not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrite {
    /// The key.
    pub key: Vec<u8>,
    /// The key's string, or one member of its sorted set.
    pub value: Vec<u8>,
    /// The string's expiry in Unix milliseconds, or the member's score.
    pub until: Option<i64>,
}

#[derive(Debug)]
enum Scheduled {
    Step(Step),
    /// A cluster member learns the current layout.
    Gossip(usize),
    /// A Pub/Sub message reaches the other cluster members.
    Message {
        from: usize,
        message: Message,
    },
}

/// A Sentinel group or a cluster. A Sentinel group has one shard.
#[derive(Debug)]
pub struct Deployment {
    data_servers: Range<usize>,
    /// Empty in a cluster.
    sentinels: Range<usize>,
    layout: Layout,
    /// The number of promotions so far.
    epoch: u32,
    gossip_delay: Duration,
    streams: Vec<Stream>,
    /// Ordered by due time, and then by sequence number.
    agenda: BTreeMap<(Instant, u64), Scheduled>,
    next_serial: u64,
    lost_writes: Vec<LostWrite>,
    lost_deletions: Vec<LostWrite>,
}

impl Deployment {
    /// Connects existing servers. Each of the `shards` starts with its primary, and they get equal
    /// shares of the slots.
    pub(crate) fn new(
        shards: Vec<Vec<usize>>,
        sentinels: Range<usize>,
        servers: &mut [Server],
        now: Instant,
    ) -> Self {
        let count = shards.len();
        let first_slot =
            |shard: usize| u16::try_from((shard * usize::from(SLOTS)).div_ceil(count)).unwrap_or(0);
        let ranges = (0..count).map(|shard| (first_slot(shard), shard)).collect();

        let first = shards.iter().flatten().copied().min().unwrap_or(0);
        let mut deployment = Self {
            data_servers: first..sentinels.start,
            sentinels,
            layout: Layout {
                ranges,
                shards,
                ..Layout::default()
            },
            epoch: 0,
            gossip_delay: Duration::ZERO,
            streams: Vec::new(),
            agenda: BTreeMap::new(),
            next_serial: 0,
            lost_writes: Vec::new(),
            lost_deletions: Vec::new(),
        };

        for index in deployment.data_servers() {
            if let Some(server) = servers.get_mut(index) {
                server.record_writes();
            }
            deployment.attach(index, servers, now);
        }

        for sentinel in servers.get_mut(deployment.sentinels()).unwrap_or_default() {
            sentinel.set_view(
                View {
                    primary: first,
                    ..View::default()
                },
                Instant::ZERO,
            );
        }

        deployment.spread_layout(&[], servers, now);
        deployment
    }

    /// Returns the address of the whole deployment as one node.
    #[must_use]
    pub fn url(&self) -> String {
        if self.is_cluster() {
            return host(self.data_servers.start);
        }

        let sentinels: Vec<String> = self.sentinels().map(host).collect();
        format!("redis+sentinel://{}/{SERVICE}", sentinels.join(","))
    }

    /// Returns whether this is a cluster.
    #[must_use]
    pub fn is_cluster(&self) -> bool {
        self.sentinels.is_empty()
    }

    /// Returns all primaries and replicas.
    #[must_use]
    pub fn data_servers(&self) -> Range<usize> {
        self.data_servers.clone()
    }

    /// Returns the Sentinels.
    #[must_use]
    pub fn sentinels(&self) -> Range<usize> {
        self.sentinels.clone()
    }

    /// Returns the servers of each shard, starting with its current primary.
    #[must_use]
    pub fn shards(&self) -> &[Vec<usize>] {
        &self.layout.shards
    }

    /// Returns the shard that owns the slot of `key`.
    #[must_use]
    pub fn shard_of(&self, key: &[u8]) -> usize {
        self.layout.shard_of(slot(key))
    }

    /// Returns the primary that owns the slot of `key`, followed by the target if that slot is
    /// migrating.
    pub fn servers_of(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let target = self.layout.migrating.get(&slot(key)).copied();
        [self.shard_of(key)]
            .into_iter()
            .chain(target)
            .filter_map(|shard| self.layout.primary(shard))
    }

    /// Returns whether a replica has ever been promoted.
    #[must_use]
    pub const fn has_failed_over(&self) -> bool {
        self.epoch > 0
    }

    /// Returns whether no slot is migrating and no step is scheduled.
    #[must_use]
    pub fn is_stable(&self) -> bool {
        let is_step = |scheduled: &Scheduled| matches!(scheduled, Scheduled::Step(_));
        self.layout.migrating.is_empty() && !self.agenda.values().any(is_step)
    }

    /// Returns what all failovers have lost, including writes to a primary that was already
    /// replaced.
    #[must_use]
    pub fn lost_writes(&self) -> &[LostWrite] {
        &self.lost_writes
    }

    /// Returns the strings that a new primary kept because a failover lost their deletion or
    /// replacement.
    #[must_use]
    pub fn lost_deletions(&self) -> &[LostWrite] {
        &self.lost_deletions
    }

    pub(crate) fn schedule(&mut self, at: Instant, step: Step) {
        self.plan(at, Scheduled::Step(step));
    }

    fn plan(&mut self, at: Instant, what: Scheduled) {
        self.agenda.insert((at, self.next_serial), what);
        self.next_serial += 1;
    }

    pub(crate) fn next_due(&self, servers: &[Server]) -> Option<Instant> {
        let writes = self
            .streams
            .iter()
            .filter_map(|stream| stream.next_due(servers));
        let scheduled = self.agenda.first_key_value().map(|((at, _), _)| *at);
        writes.chain(scheduled).min()
    }

    /// Collects the servers' writes and messages, and does everything that is due. Returns whether
    /// a server may have new output.
    pub(crate) fn advance(&mut self, servers: &mut [Server], now: Instant) -> bool {
        let mut has_acted = false;
        loop {
            self.update_connections(servers, now);
            self.collect(servers, now);

            // Writes go first, so that a promotion does not lose those that are already due.
            let has_replicated = self.replicate(servers, now);
            if !has_replicated {
                let Some(scheduled) = self.take_due(now) else {
                    return has_acted;
                };
                self.run(scheduled, servers, now);
            }
            has_acted = true;
        }
    }

    fn take_due(&mut self, now: Instant) -> Option<Scheduled> {
        let entry = self.agenda.first_entry()?;
        let (due, _) = *entry.key();
        if due > now {
            return None;
        }

        Some(entry.remove())
    }

    fn run(&mut self, scheduled: Scheduled, servers: &mut [Server], now: Instant) {
        match scheduled {
            Scheduled::Step(step) => self.perform(step, servers, now),
            Scheduled::Gossip(member) => self.send_layout(member, servers),
            Scheduled::Message { from, message } => {
                for member in self.data_servers().filter(|member| *member != from) {
                    if let Some(server) = servers.get_mut(member) {
                        server.relay(&message.channel, &message.text);
                    }
                }
            }
        }
    }

    /// Queues the servers' new writes and Pub/Sub messages for the other servers.
    fn collect(&mut self, servers: &mut [Server], now: Instant) {
        for from in self.data_servers() {
            let Some(server) = servers.get_mut(from) else {
                continue;
            };

            let writes = server.take_writes();
            for message in server.take_published() {
                let due = now.saturating_add(BUS_DELAY);
                self.plan(due, Scheduled::Message { from, message });
            }

            for write in writes {
                self.send(from, write, servers, now);
            }
        }
    }

    /// Sends a new layout to the `involved` members of a cluster at once, and to the others after
    /// the gossip delay.
    fn spread_layout(&mut self, involved: &[usize], servers: &mut [Server], now: Instant) {
        for member in self.data_servers() {
            if involved.contains(&member) || self.gossip_delay.is_zero() {
                self.send_layout(member, servers);
            } else {
                let due = now.saturating_add(self.gossip_delay);
                self.plan(due, Scheduled::Gossip(member));
            }
        }
    }

    fn send_layout(&self, member: usize, servers: &mut [Server]) {
        if self.is_cluster()
            && let Some(server) = servers.get_mut(member)
        {
            let is_removed = self.primary_of(member).is_none();
            let layout = if is_removed {
                Layout::default()
            } else {
                self.layout.clone()
            };
            server.set_layout(member, Arc::new(layout));
        }
    }

    /// Returns the current primary of the shard that `server` belongs to.
    fn primary_of(&self, server: usize) -> Option<usize> {
        let shards = &self.layout.shards;
        let shard = shards.iter().find(|shard| shard.contains(&server))?;
        shard.first().copied()
    }
}

//! Asynchronous replication from primaries to their replicas.

use std::collections::VecDeque;
use std::time::Duration;

use super::Deployment;
use crate::server::{Server, Write};
use redlock_core::Instant;

/// The lag of a replica that has just been attached.
const DEFAULT_LAG: Duration = Duration::from_micros(200);

/// The link from a primary to one replica. It stalls while either of them is stopped or paused.
#[derive(Debug)]
pub(super) struct Stream {
    primary: usize,
    pub(super) replica: usize,
    pub(super) lag: Duration,
    /// The writes that the replica lacks, each with the time at which the primary made it.
    pending: VecDeque<(Instant, Write)>,
    acknowledged: u64,
    /// A primary counts only its connected replicas, even for earlier writes.
    connected_since: Option<Instant>,
}

impl Stream {
    pub(super) fn next_due(&self, servers: &[Server]) -> Option<Instant> {
        let (written, _) = self.pending.front()?;
        let due = written.saturating_add(self.lag);

        let is_running = |index: usize| servers.get(index).is_some_and(Server::is_running);
        if due == Instant::MAX || !is_running(self.primary) || !is_running(self.replica) {
            return None;
        }

        Some(due)
    }

    fn deliver_one(&mut self, servers: &mut [Server]) {
        let Some((_, write)) = self.pending.pop_front() else {
            return;
        };

        if let Some(replica) = servers.get_mut(self.replica) {
            replica.apply(&write);
            self.acknowledged = write.offset;
        }
    }
}

impl Deployment {
    /// Makes `replica` follow the primary of its shard, starting with a full copy. Ignores a
    /// primary.
    pub(super) fn attach(&mut self, replica: usize, servers: &mut [Server], now: Instant) {
        let Some(primary) = self.primary_of(replica) else {
            return;
        };
        if primary == replica {
            return;
        }

        // The full copy includes the primary's latest writes, so the new stream must not get them.
        self.detach(replica, servers, now);
        self.collect(servers, now);

        // A former primary stops replicating to the other servers.
        self.streams.retain(|stream| stream.primary != replica);

        let Ok([source, target]) = servers.get_disjoint_mut([primary, replica]) else {
            return;
        };
        let acknowledged = target.become_replica(source);
        self.streams.push(Stream {
            primary,
            replica,
            lag: DEFAULT_LAG,
            pending: VecDeque::new(),
            acknowledged,
            connected_since: Some(now),
        });
        self.acknowledge(primary, servers, now);
    }

    /// Ends the replication to `replica`, and returns the writes that it has missed.
    pub(super) fn detach(
        &mut self,
        replica: usize,
        servers: &mut [Server],
        now: Instant,
    ) -> Vec<Write> {
        let position = self
            .streams
            .iter()
            .position(|stream| stream.replica == replica);
        let Some(index) = position else {
            return Vec::new();
        };

        let stream = self.streams.remove(index);
        self.acknowledge(stream.primary, servers, now);
        stream.pending.into_iter().map(|(_, write)| write).collect()
    }

    /// Queues a write of the server `from` for its replicas.
    pub(super) fn send(&mut self, from: usize, write: Write, servers: &[Server], now: Instant) {
        // A replaced primary can accept writes until it rejoins, but its successor never gets them.
        if let Some(primary) = self.primary_of(from)
            && primary != from
        {
            self.record_loss(&write, primary, servers, now);
        }

        for stream in &mut self.streams {
            if stream.primary == from {
                stream.pending.push_back((now, write.clone()));
            }
        }
    }

    /// Records a write that will never reach the new `primary`.
    pub(super) fn record_loss(
        &mut self,
        write: &Write,
        primary: usize,
        servers: &[Server],
        now: Instant,
    ) {
        let Some(server) = servers.get(primary) else {
            return;
        };

        self.lost_writes.extend(server.lacks(write, now));
        self.lost_deletions.extend(server.retains(write, now));
    }

    /// Applies one write that is due. Returns false if there is none.
    pub(super) fn replicate(&mut self, servers: &mut [Server], now: Instant) -> bool {
        let is_due = |stream: &&mut Stream| stream.next_due(servers).is_some_and(|due| due <= now);
        let Some(stream) = self.streams.iter_mut().find(is_due) else {
            return false;
        };

        stream.deliver_one(servers);
        let primary = stream.primary;
        self.acknowledge(primary, servers, now);
        true
    }

    /// Gives the replicas of `primary` all of its writes, whatever their lag.
    pub(super) fn catch_up(&mut self, primary: usize, servers: &mut [Server], now: Instant) {
        loop {
            // An acknowledgement can unblock a session, whose next commands write again.
            self.collect(servers, now);
            let is_behind =
                |stream: &&mut Stream| stream.primary == primary && !stream.pending.is_empty();
            let Some(stream) = self.streams.iter_mut().find(is_behind) else {
                return;
            };

            stream.deliver_one(servers);
            self.acknowledge(primary, servers, now);
        }
    }

    /// Reports the replicas' offsets to `primary`, which may complete a `WAIT`.
    fn acknowledge(&self, primary: usize, servers: &mut [Server], now: Instant) {
        let streams = self.streams.iter();
        let streams = streams.filter(|it| it.primary == primary);
        let connected = streams.filter_map(|it| Some((it.acknowledged, it.connected_since?)));
        let (offsets, since) = connected.unzip();
        if let Some(server) = servers.get_mut(primary) {
            server.acknowledge(offsets, since, now);
        }
    }

    /// Makes each primary notice the replicas that have stopped or started.
    pub(super) fn update_connections(&mut self, servers: &mut [Server], now: Instant) {
        let mut changed = Vec::new();
        for stream in &mut self.streams {
            let is_up = servers.get(stream.replica).is_some_and(Server::is_up);
            if stream.connected_since.is_some() != is_up {
                stream.connected_since = is_up.then_some(now);
                changed.push(stream.primary);
            }
        }

        for primary in changed {
            self.acknowledge(primary, servers, now);
        }
    }
}

//! The steps of failovers and slot migrations.

use std::time::Duration;

use super::{Deployment, PORT, SERVICE, Scheduled, host};
use crate::server::{Server, View};
use redlock_core::Instant;
use redlock_core::internals::cluster::slot;

/// A change to a [`Deployment`]. Servers and Sentinels are identified by their index in the world.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Step {
    /// Sets how long writes take to reach a replica, until it rejoins. `Duration::MAX` stalls it.
    SetLag { replica: usize, lag: Duration },
    /// Gives a primary's replicas all of its writes, whatever their lag.
    CatchUp { primary: usize },
    /// Kills a server.
    Stop(usize),
    /// Makes a replica the primary of its shard. The writes that it lacks are lost.
    ///
    /// The other servers of the shard keep their roles until they rejoin. A cluster redirects to
    /// the new primary at once. In a Sentinel group the old one stays writable, and no Sentinel
    /// knows yet.
    Promote(usize),
    /// Like `Promote`, but a cluster's old primary is cut off, and accepts writes for `unnoticed`.
    TakeOver { replica: usize, unnoticed: Duration },
    /// Starts a server if necessary, and makes it a replica of its shard's primary. Ignores that
    /// primary.
    Rejoin(usize),
    /// Like `Rejoin` for a running server, which keeps its connections, as after `REPLICAOF` or
    /// `FAILOVER`.
    Demote(usize),
    /// Removes a replica from its cluster, like `redis-cli --cluster del-node`. It keeps its
    /// connections, and knows no slots.
    Remove(usize),
    /// A Sentinel starts to lead a failover: it publishes `+try-failover` and reports
    /// `failover_in_progress`.
    BeginFailover { sentinel: usize },
    /// A Sentinel gives up the failover that it leads.
    AbortFailover { sentinel: usize },
    /// A Sentinel learns of the latest promotion and publishes it.
    Announce { sentinel: usize },
    /// A Sentinel reports this epoch and primary from now on, and publishes nothing.
    SetView {
        sentinel: usize,
        epoch: u32,
        primary: usize,
    },
    /// Sets how late cluster members learn of a change in which they take no part.
    SetGossipDelay(Duration),
    /// Makes the source of a migration reply `ASK` instead of `TRYAGAIN` if it has some of the
    /// keys, like Redis 6.2.
    AskIfSplit,
    /// Gives each slot to a shard without moving keys. The index in the list is the slot.
    AssignSlots(Vec<usize>),
    /// Starts to migrate a slot to another shard. Replicas inherit the migration, as in Valkey 8.
    BeginMigration { slot: u16, shard: usize },
    /// Moves keys of a migrating slot: up to `count` of them, in name order after the first `skip`,
    /// wrapping around. The replicas of both shards catch up.
    MoveKeys {
        slot: u16,
        skip: usize,
        count: usize,
    },
    /// Moves the remaining keys of a migrating slot, and gives the slot to the target.
    FinishMigration { slot: u16 },
}

impl Deployment {
    pub(super) fn perform(&mut self, step: Step, servers: &mut [Server], now: Instant) {
        match step {
            Step::SetLag { replica, lag } => {
                for stream in &mut self.streams {
                    if stream.replica == replica {
                        stream.lag = lag;
                    }
                }
            }
            Step::CatchUp { primary } => self.catch_up(primary, servers, now),
            Step::Stop(server) => {
                if let Some(server) = servers.get_mut(server) {
                    server.stop();
                }
            }
            Step::Promote(replica) => {
                if let Some(old) = self.promote(replica, servers, now) {
                    self.spread_layout(&[old, replica], servers, now);
                }
            }
            Step::TakeOver { replica, unnoticed } => {
                self.take_over(replica, unnoticed, servers, now);
            }
            Step::Rejoin(server) => self.rejoin(server, servers, now),
            Step::Demote(server) => self.attach(server, servers, now),
            Step::Remove(replica) => self.remove(replica, servers, now),
            Step::BeginFailover { sentinel } => {
                publish_failover(servers, sentinel, FailoverEvent::Started, now);
            }
            Step::AbortFailover { sentinel } => {
                publish_failover(servers, sentinel, FailoverEvent::Aborted, now);
            }
            Step::Announce { sentinel } => self.announce(sentinel, servers, now),
            Step::SetView {
                sentinel,
                epoch,
                primary,
            } => {
                let view = View {
                    epoch,
                    primary,
                    is_failing_over: false,
                };
                if let Some(server) = servers.get_mut(sentinel) {
                    server.set_view(view, now);
                }
            }
            Step::SetGossipDelay(delay) => self.gossip_delay = delay,
            Step::AskIfSplit => {
                self.layout.asks_if_split = true;
                self.spread_layout(&[], servers, now);
            }
            Step::AssignSlots(shards) => {
                self.layout.assign_all(shards);
                self.spread_layout(&[], servers, now);
            }
            Step::BeginMigration { slot, shard } => self.begin_migration(slot, shard, servers, now),
            Step::MoveKeys { slot, skip, count } => self.move_keys(slot, skip, count, servers, now),
            Step::FinishMigration { slot } => self.finish_migration(slot, servers, now),
        }
    }

    /// Returns the old primary, unless `replica` has had that role already.
    fn promote(&mut self, replica: usize, servers: &mut [Server], now: Instant) -> Option<usize> {
        let old = self.primary_of(replica).filter(|old| *old != replica)?;

        for write in self.detach(replica, servers, now) {
            self.record_loss(&write, replica, servers, now);
        }

        // The sort is stable, so it only moves the new primary to the front of its shard.
        for shard in &mut self.layout.shards {
            shard.sort_by_key(|server| *server != replica);
        }
        self.epoch += 1;

        if let Some(server) = servers.get_mut(replica) {
            server.become_primary();
            // A Sentinel closes the connections of a server that it reconfigures.
            if !self.is_cluster() {
                server.kill_sessions();
            }
        }

        Some(old)
    }

    fn take_over(
        &mut self,
        replica: usize,
        unnoticed: Duration,
        servers: &mut [Server],
        now: Instant,
    ) {
        let Some(old) = self.promote(replica, servers, now) else {
            return;
        };

        for member in self.data_servers().filter(|member| *member != old) {
            self.send_layout(member, servers);
        }
        self.plan(now.saturating_add(unnoticed), Scheduled::Gossip(old));
    }

    fn rejoin(&mut self, index: usize, servers: &mut [Server], now: Instant) {
        let Some(server) = servers.get_mut(index) else {
            return;
        };
        server.start(now);

        // A Sentinel closes the connections of a server that it reconfigures.
        if !self.is_cluster() && !server.is_replica() && self.primary_of(index) != Some(index) {
            server.kill_sessions();
        }

        self.attach(index, servers, now);
    }

    fn remove(&mut self, replica: usize, servers: &mut [Server], now: Instant) {
        self.detach(replica, servers, now);
        for shard in &mut self.layout.shards {
            shard.retain(|server| *server != replica);
        }

        if let Some(server) = servers.get_mut(replica) {
            server.become_primary();
        }
        self.spread_layout(&[replica], servers, now);
    }

    fn announce(&self, sentinel: usize, servers: &mut [Server], now: Instant) {
        let Some(server) = servers.get_mut(sentinel) else {
            return;
        };
        let Some(primary) = self.layout.primary(0) else {
            return;
        };
        let Some(old) = server.view() else { return };

        server.set_view(
            View {
                epoch: self.epoch,
                primary,
                is_failing_over: false,
            },
            now,
        );

        let from = host(old.primary);
        let to = host(primary);
        if old.is_failing_over {
            let text = format!("slave {to}:{PORT} {to} {PORT} @ {SERVICE} {from} {PORT}");
            server.relay(b"+promoted-slave", text.as_bytes());
        }

        let text = format!("{SERVICE} {from} {PORT} {to} {PORT}");
        server.relay(b"+switch-master", text.as_bytes());
    }

    fn begin_migration(&mut self, slot: u16, shard: usize, servers: &mut [Server], now: Instant) {
        if self.layout.shard_of(slot) == shard {
            return;
        }

        // A slot that is already migrating keeps its target.
        self.layout.migrating.entry(slot).or_insert(shard);
        match self.ends_of(slot) {
            Some(ends) => self.spread_layout(&ends, servers, now),
            None => self.spread_layout(&[], servers, now),
        }
    }

    fn finish_migration(&mut self, slot: u16, servers: &mut [Server], now: Instant) {
        self.move_keys(slot, 0, usize::MAX, servers, now);

        let ends = self.ends_of(slot);
        let target_shard = self.layout.migrating.remove(&slot);
        if let Some(ends) = ends
            && let Some(shard) = target_shard
        {
            self.layout.assign(slot, shard);
            self.spread_layout(&ends, servers, now);
        }
    }

    /// Returns the source and the target of a migrating slot.
    fn ends_of(&self, slot: u16) -> Option<[usize; 2]> {
        let target = self.layout.primary(*self.layout.migrating.get(&slot)?)?;
        let source = self.layout.primary(self.layout.shard_of(slot))?;
        Some([source, target])
    }

    fn move_keys(
        &mut self,
        moving: u16,
        skip: usize,
        count: usize,
        servers: &mut [Server],
        now: Instant,
    ) {
        let Some(ends) = self.ends_of(moving) else {
            return;
        };
        let Ok([source, target]) = servers.get_disjoint_mut(ends) else {
            return;
        };

        let keys: Vec<_> = source
            .keys(now)
            .into_iter()
            .filter(|key| slot(key) == moving)
            .collect();
        for key in keys.iter().cycle().skip(skip).take(count.min(keys.len())) {
            source.migrate(key, target, now);
        }

        for primary in ends {
            self.catch_up(primary, servers, now);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FailoverEvent {
    Started,
    Aborted,
}

/// Updates the view of the Sentinel that leads a failover, and notifies its subscribers.
fn publish_failover(servers: &mut [Server], sentinel: usize, event: FailoverEvent, now: Instant) {
    let Some(server) = servers.get_mut(sentinel) else {
        return;
    };
    let Some(view) = server.view() else { return };

    server.set_view(
        View {
            is_failing_over: event == FailoverEvent::Started,
            ..view
        },
        now,
    );

    let channel = match event {
        FailoverEvent::Started => "+try-failover",
        FailoverEvent::Aborted => "-failover-abort-no-good-slave",
    };
    let text = format!("master {SERVICE} {} {PORT}", host(view.primary));
    server.relay(channel.as_bytes(), text.as_bytes());
}

//! Turns whole failovers and migrations into the steps of a [`Deployment`].

use crate::server::Server;
use crate::topology::{Deployment, Step};
use redlock_core::Instant;
use redlock_core::internals::cluster::slot;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time from the start of a planned failover to the promotion.
const PLANNED_FAILOVER_TIME: Duration = Duration::from_secs(1);

/// A Sentinel group or a cluster.
pub(super) struct Replicated {
    deployment: Deployment,
    /// The time up to which everything has run.
    now: Instant,
    lag: Option<Duration>,
    /// The failovers in progress, by shard.
    failovers: BTreeMap<usize, Failover>,
}

#[derive(Clone, Copy)]
struct Failover {
    ends_at: Instant,
    is_planned: bool,
}

fn is_running(servers: &[Server], index: usize) -> bool {
    servers.get(index).is_some_and(Server::is_running)
}

impl Replicated {
    pub(super) const fn new(deployment: Deployment, now: Instant) -> Self {
        Self {
            deployment,
            now,
            lag: None,
            failovers: BTreeMap::new(),
        }
    }

    pub(super) fn next_due(&self, servers: &[Server]) -> Option<Instant> {
        let failovers = self.failovers.values().map(|failover| failover.ends_at);
        let timers = servers.iter().filter_map(Server::next_event);
        failovers
            .chain(timers)
            .chain(self.deployment.next_due(servers))
            .min()
            .filter(|at| *at < Instant::MAX)
    }

    /// Runs everything that is due by `now`, each at its own time.
    pub(super) fn advance(&mut self, servers: &mut [Server], now: Instant) {
        self.deployment.advance(servers, self.now);

        while let Some(due) = self.next_due(servers)
            && due <= now
        {
            self.now = self.now.max(due);
            self.deployment.advance(servers, self.now);
            for server in servers.iter_mut() {
                server.tick(self.now);
            }

            let ended = self
                .failovers
                .iter()
                .find(|(_, failover)| failover.ends_at <= self.now);
            if let Some((&shard, &failover)) = ended {
                self.failovers.remove(&shard);
                self.finish_failover(shard, failover, servers);
            }
            self.deployment.advance(servers, self.now);
        }

        self.now = self.now.max(now);
    }

    fn perform(&mut self, steps: impl IntoIterator<Item = Step>, servers: &mut [Server]) {
        for step in steps {
            self.deployment.schedule(self.now, step);
        }
        self.deployment.advance(servers, self.now);
    }

    pub(super) fn primary(&self, key: &[u8]) -> Option<usize> {
        self.deployment.servers_of(key).next()
    }

    pub(super) fn set_lag(&mut self, lag: Duration, servers: &mut [Server]) {
        self.lag = Some(lag);

        let replicas = self.deployment.data_servers();
        let steps = replicas.map(|replica| Step::SetLag { replica, lag });
        self.perform(steps, servers);
    }

    /// Starts a failover, which is planned if it has no `downtime`.
    pub(super) fn begin_failover(
        &mut self,
        key: &[u8],
        downtime: Option<Duration>,
        servers: &mut [Server],
    ) -> Result<(), &'static str> {
        let shard = self.deployment.shard_of(key);
        if self.failovers.contains_key(&shard) {
            return Err("the previous failover has not ended; let simulated time pass first");
        }

        let duration = downtime.unwrap_or(PLANNED_FAILOVER_TIME);
        let failover = Failover {
            ends_at: self.now.saturating_add(duration),
            is_planned: downtime.is_none(),
        };
        self.failovers.insert(shard, failover);

        if failover.is_planned {
            let leader = self
                .deployment
                .sentinels()
                .find(|sentinel| is_running(servers, *sentinel));
            let step = leader.map(|sentinel| Step::BeginFailover { sentinel });
            self.perform(step, servers);
        }

        Ok(())
    }

    fn finish_failover(&mut self, shard: usize, failover: Failover, servers: &mut [Server]) {
        let shards = self.deployment.shards();
        let members = shards.get(shard).cloned().unwrap_or_default();
        let Some((&primary, replicas)) = members.split_first() else {
            return;
        };

        let sentinels = self.deployment.sentinels();
        let successor = replicas.iter().find(|index| is_running(servers, **index));
        if let Some(&replica) = successor {
            if failover.is_planned && is_running(servers, primary) {
                self.deployment
                    .schedule(self.now, Step::CatchUp { primary });
            }
            self.deployment.advance(servers, self.now);

            self.perform([Step::Promote(replica)], servers);
            let announcements = sentinels.map(|sentinel| Step::Announce { sentinel });
            self.perform(announcements, servers);
        } else if failover.is_planned {
            let aborts = sentinels.map(|sentinel| Step::AbortFailover { sentinel });
            self.perform(aborts, servers);
        }

        if !failover.is_planned
            && let Some(crashed) = servers.get_mut(primary)
        {
            crashed.start(self.now);
        }

        self.rejoin(members, servers);
    }

    /// Restores replication after `server` has restarted. The replicas of a primary copy whatever
    /// data it has now.
    pub(super) fn on_restart(&mut self, server: usize, servers: &mut [Server]) {
        let shards = self.deployment.shards();
        let members = match shards.iter().find(|shard| shard.first() == Some(&server)) {
            Some(shard) => shard.clone(),
            None => vec![server],
        };
        self.rejoin(members, servers);
    }

    /// Makes those of `members` that are up copy their primary, unless it is down.
    fn rejoin(&mut self, mut members: Vec<usize>, servers: &mut [Server]) {
        let is_up = |index: &usize| servers.get(*index).is_some_and(Server::is_up);
        let shards = self.deployment.shards();
        let has_primary = |member: &usize| {
            shards
                .iter()
                .any(|shard| shard.contains(member) && shard.first().is_some_and(is_up))
        };

        members.retain(|member| is_up(member) && has_primary(member));
        self.perform(members.into_iter().map(Step::Rejoin), servers);

        // Rejoining has reset the lag to its default.
        if let Some(lag) = self.lag {
            self.set_lag(lag, servers);
        }
    }

    pub(super) fn begin_migration(
        &mut self,
        key: &[u8],
        servers: &mut [Server],
    ) -> Result<(), &'static str> {
        if !self.deployment.is_cluster() {
            return Err("only a cluster has slots; create the nodes with `Topology::cluster`");
        }

        let slot = slot(key);
        let shard = (self.deployment.shard_of(key) + 1) % self.deployment.shards().len();
        let steps = [
            Step::BeginMigration { slot, shard },
            Step::MoveKeys {
                slot,
                skip: 0,
                count: 1,
            },
        ];
        self.perform(steps, servers);
        Ok(())
    }

    pub(super) fn finish_migration(
        &mut self,
        key: &[u8],
        servers: &mut [Server],
    ) -> Result<(), &'static str> {
        let has_target = self.deployment.servers_of(key).count() > 1;
        if !has_target {
            return Err("the slot is not migrating; call `begin_migration` first");
        }

        self.perform([Step::FinishMigration { slot: slot(key) }], servers);
        Ok(())
    }
}

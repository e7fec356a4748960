//! The ways in which the servers lose the holder's lock.

use super::rivals::{FIRST_ATTEMPT, NOTICE};
use super::{HOLDER, NAMES, Run};
use crate::simulate::oracle::Victims;
use crate::simulate::site::{CUT_OFF_WRITES, POLICY_INTERVAL, endpoint, guard_time};
use crate::simulate::{Dice, Lane, Topology};
use redlock_core::Instant;
use redlock_sim::topology::Step;
use redlock_sim::{ConnectionFault, Memory};
use std::time::Duration;

/// How long the simulated Sentinels wait before they replace a silent primary.
const DOWN_AFTER: Duration = Duration::from_secs(5);

/// The longest time for an election, and for the Sentinels to announce its result.
const ELECTION: Duration = Duration::from_secs(1);

/// The replies of a server that denies `INFO`, and of one that has renamed it.
const INFO_DENIALS: [&str; 2] = [
    "NOPERM User default has no permissions to run the 'info' command",
    "ERR unknown command 'INFO'",
];

/// The TTLs of the key in a snapshot: it has expired by the restart, or it has not.
const SNAPSHOT_TTLS: [Duration; 2] = [Duration::from_secs(1), Duration::from_hours(1)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// Every server crashes without persistence.
    Crash,
    /// The same, and the servers return without a usable `INFO`.
    CrashWithDenial,
    /// Every server crashes, and loads a snapshot from before the lock.
    Snapshot,
    /// Every primary evicts its keys.
    Eviction,
    /// An operator promotes a replica that lacks the lock. Independent servers restart empty.
    ForcedFailover,
    /// The holder is cut off together with its primary, which the others replace.
    CutOffPrimary,
    /// A hostname moves to a replica that has long been up, as on a managed service.
    MovedEndpoint,
}

impl Loss {
    pub(super) fn draw(topology: Topology, dice: &mut Dice<'_>) -> Self {
        let promotions: &[Self] = match topology {
            Topology::Standalone => &[Self::MovedEndpoint],
            Topology::Sentinel | Topology::Cluster => &[Self::ForcedFailover, Self::CutOffPrimary],
            Topology::Mixed => &[Self::ForcedFailover],
        };

        match dice.below(100) {
            0..19 => Self::Crash,
            19..22 => Self::CrashWithDenial,
            22..40 => Self::Snapshot,
            40..64 => Self::Eviction,
            _ => dice.pick(promotions),
        }
    }

    pub(super) const fn is_promotion(self) -> bool {
        matches!(
            self,
            Self::ForcedFailover | Self::CutOffPrimary | Self::MovedEndpoint
        )
    }
}

/// A primary that only the holder can reach.
#[derive(Clone, Copy, Debug)]
pub(super) struct Partition {
    primary: usize,
    pub(super) until: Instant,
}

impl Run<'_> {
    /// Configures the servers and the URLs before any client starts.
    pub(super) fn prepare_loss(&mut self) {
        if self.loss == Loss::Eviction && self.dice.chance(35) {
            self.site.allow_evictions(&mut self.world);
        }
        if self.loss == Loss::Eviction && self.dice.chance(25) {
            self.deny_dates();
        }
        if self.loss == Loss::Snapshot {
            let ttl = self.dice.pick(&SNAPSHOT_TTLS);
            self.site.with_data_servers(&mut self.world, |server, now| {
                server.put(b"saved", b"", Some(ttl), now);
                server.save();
            });
        }
        if self.loss.is_promotion() && self.site.hides_history {
            self.count("takeover: hidden history");
        }

        // Every quorum still needs a node that has its guard.
        if self.site.len() >= 3 && self.dice.chance(25) {
            self.count("takeover: guard=off on a minority");
            let node = self.dice.index(self.site.len());
            self.site.add_option(node, "guard=off");
        }

        // One replica acknowledges the lock, and another is promoted.
        for node in 0..self.site.len() {
            if self.loss.is_promotion() && self.shard(node).len() > 2 && self.dice.chance(50) {
                self.count("failover past the acknowledging replica");
                self.site.add_option(node, "replicas=1");
            }
        }
    }

    /// Gives the servers of connected clients the policy that the loss needs, unless they have it.
    pub(super) fn set_policy_late(&mut self) {
        if self.loss == Loss::Eviction && !self.site.may_evict {
            self.count("takeover: policy set later");
            self.site.allow_evictions(&mut self.world);
            self.pass(POLICY_INTERVAL);
        }
    }

    /// Sometimes lets the clients date an eviction, which must not shorten the guard of the loss.
    pub(super) fn evict_earlier(&mut self) {
        if self.loss != Loss::Eviction || !self.dice.chance(40) {
            return;
        }

        self.count("takeover: earlier eviction");
        self.evict(Victims::OtherData);

        // A client that has not used the lock's shard or the new policy needs an attempt to notice it.
        self.start_bystander(HOLDER, None, Duration::ZERO);
        self.pass(POLICY_INTERVAL + guard_time(self.lease.max(self.at_least), false));

        // The new process can reach the same count with the eviction of the lock.
        if self.dice.chance(40) {
            self.count("takeover: restart after an earlier eviction");
            self.restart_primaries();
            self.pass(NOTICE + self.site.longest_guard(&self.world, self.lease));
        }
    }

    /// Restarts the lock's primary on every node, with all its data.
    pub(super) fn restart_primaries(&mut self) {
        let key = self.site.key(NAMES[0].as_bytes());
        for node in 0..self.site.len() {
            let primary = self.site.primaries(&self.world, node, &key)[0];
            self.world
                .with_server(primary, |server, now| server.restart(Memory::Keep, now));
        }
    }

    /// Sometimes follows the advice of a client that the eviction has refused.
    fn end_policy_within_guard(&mut self) -> Option<()> {
        // Without a stored date, a server that cannot evict has no guard.
        if self.denies_dates || !self.dice.chance(40) {
            return Some(());
        }

        let witness = self.add_client()?;
        self.pass(FIRST_ATTEMPT);
        self.end_client(witness);
        if self.dice.chance(30) {
            self.evict(Victims::OtherData);
        }

        self.count("takeover: policy ended within the guard");
        self.end_policy();
        Some(())
    }

    /// Sets `noeviction` on all servers.
    pub(super) fn end_policy(&mut self) {
        self.site.forbid_evictions(&mut self.world);
        self.oracle.facts.policy_ended_at = Some(self.world.now());
    }

    pub(super) fn deny_dates(&mut self) {
        self.denies_dates = true;
        self.oracle.facts.stores_dates = false;
        self.site
            .deny_eviction_dates(&mut self.world, &mut self.dice);
    }

    /// Keeps all further writes from the replica that a failover would promote.
    pub(super) fn stall_replicas(&mut self) {
        for node in 0..self.site.len() {
            if let Some(&replica) = self.shard(node).get(1) {
                let lag = Duration::MAX;
                self.perform(node, Step::SetLag { replica, lag });
            }
        }
    }

    pub(super) fn lose_lock(&mut self) -> Option<()> {
        match self.loss {
            Loss::Crash | Loss::CrashWithDenial | Loss::Snapshot => self.crash(),
            Loss::Eviction => {
                self.count("takeover: eviction");
                let victims = self.dice.pick(&[Victims::All, Victims::AllButTheDate]);
                self.evict(victims);
                self.end_policy_within_guard()?;
            }
            Loss::ForcedFailover => {
                for node in 0..self.site.len() {
                    self.force_failover(node);
                }
            }
            Loss::CutOffPrimary => self.cut_off_primary(),
            Loss::MovedEndpoint => self.move_endpoint(),
        }

        if self.loss.is_promotion() {
            self.count("takeover: promotion");
        }
        self.oracle.violations.may_continue().then_some(())
    }

    fn crash(&mut self) {
        let memory = if self.loss == Loss::Snapshot {
            self.count("takeover: snapshot");
            Memory::Saved
        } else {
            self.count("takeover: crash");
            Memory::Lose
        };
        self.restart(memory);

        // The holder may have restored its key in between.
        if self.dice.chance(30) {
            self.pass_up_to(self.lease / 4);
            self.count("second crash");
            self.restart(memory);
        }
    }

    fn restart(&mut self, memory: Memory) {
        self.site
            .with_data_servers(&mut self.world, |server, _| server.stop());
        self.pass_up_to(self.lease / 2);

        if self.loss == Loss::CrashWithDenial {
            self.count("INFO denied after a crash");
            let denial = self.dice.pick(&INFO_DENIALS);
            self.site.with_data_servers(&mut self.world, |server, _| {
                server.fail_always("info", denial);
            });
        }
        self.site.with_data_servers(&mut self.world, |server, now| {
            server.restart(memory, now);
        });
    }

    /// Makes the lock's primary on every node evict keys. Returns whether any had one of the victims.
    pub(super) fn evict(&mut self, victims: Victims) -> bool {
        self.timeline.note(self.world.now(), Lane::World, || {
            format!("evicted: {victims:?}")
        });
        let key = self.site.key(NAMES[0].as_bytes());
        let mut has_evicted = false;
        for node in 0..self.site.len() {
            has_evicted |= self
                .oracle
                .evict(&self.site, &mut self.world, node, &key, victims);
        }
        has_evicted
    }

    fn force_failover(&mut self, node: usize) {
        let shard = self.shard(node);
        let Some(deployment) = self.site.deployment_index(node) else {
            return self
                .site
                .with_servers(&mut self.world, node, |server, now| {
                    server.restart(Memory::Lose, now);
                });
        };

        self.count("forced failover");
        let sentinels = self.world.deployments()[deployment].sentinels();
        let mut delay = Duration::ZERO;
        if let Some(sentinel) = sentinels.clone().next() {
            self.perform(node, Step::BeginFailover { sentinel });
            delay = self.dice.up_to(ELECTION);
        }
        self.perform(node, Step::Promote(shard[1]));

        let announcements = sentinels.map(|sentinel| Step::Announce { sentinel });
        for step in announcements.chain(shard.into_iter().map(Step::Rejoin)) {
            self.world.schedule(deployment, delay, step);
        }
    }

    fn cut_off_primary(&mut self) {
        self.count("primary cut off with its holder");
        let shard = self.shard(0);
        let (primary, replica) = (shard[0], shard[1]);
        self.partition = Some(Partition {
            primary,
            until: Instant::MAX,
        });
        self.pass(DOWN_AFTER);
        self.pass_up_to(ELECTION);

        if self.site.topology == Topology::Sentinel {
            self.perform(0, Step::Promote(replica));
            for sentinel in self.world.deployments()[0].sentinels() {
                self.perform(0, Step::Announce { sentinel });
            }
            for other in &shard[2..] {
                self.perform(0, Step::Rejoin(*other));
            }
            return;
        }

        // A cluster's primary soon stops serving. It then rejoins, because its address may be the
        // only one that a new client has.
        let any = self.dice.up_to(CUT_OFF_WRITES);
        let unnoticed = self.dice.pick(&[any, CUT_OFF_WRITES]);
        self.perform(0, Step::TakeOver { replica, unnoticed });
        for server in shard {
            self.world.schedule(0, unnoticed, Step::Rejoin(server));
        }
        self.partition = Some(Partition {
            primary,
            until: self.world.now().saturating_add(unnoticed),
        });
    }

    fn move_endpoint(&mut self) {
        self.count("endpoint moved to a stale replica");
        let shard = self.shard(0);
        self.perform(0, Step::Stop(shard[0]));
        self.perform(0, Step::Promote(shard[1]));
        self.world.set_host(&endpoint(0), Some(shard[1]));
        for other in &shard[2..] {
            self.perform(0, Step::Rejoin(*other));
        }
    }

    /// Restarts all Sentinels, which then no longer know when the failover has happened.
    pub(super) fn restart_sentinels(&mut self) {
        for deployment in 0..self.world.deployments().len() {
            for sentinel in self.world.deployments()[deployment].sentinels() {
                self.has_restarted_sentinels = true;
                self.oracle.coverage.hit("Sentinels restarted");
                self.world
                    .with_server(sentinel, |server, now| server.restart(Memory::Keep, now));
            }
        }
    }

    /// Silences the connections that cross the partition.
    pub(super) fn enforce_partition(&mut self) {
        let now = self.world.now();
        let Some(Partition { primary, .. }) = self.partition.filter(|it| now < it.until) else {
            return;
        };

        for client in 0..self.oracle.clients() {
            for (connection, server) in self.world.network().open_connections(client) {
                if (client == HOLDER) != (server == primary) {
                    self.world.with_network(|network, now| {
                        network.disturb(client, connection, ConnectionFault::HalfOpen, now);
                    });
                }
            }
        }
    }

    /// Returns the primary of the lock on a node and its replicas, or nothing for an independent
    /// server.
    fn shard(&self, node: usize) -> Vec<usize> {
        let Some(index) = self.site.deployment_index(node) else {
            return Vec::new();
        };

        let deployment = &self.world.deployments()[index];
        let shard = deployment.shard_of(&self.site.key(NAMES[0].as_bytes()));
        deployment.shards()[shard].clone()
    }

    fn perform(&mut self, node: usize, step: Step) {
        if let Some(deployment) = self.site.deployment_index(node) {
            self.world.perform(deployment, step);
        }
    }
}

//! Begins and ends the faults of a script.

use super::{Action, Run};
use crate::simulate::script::health::{Impact, Period};
use crate::simulate::script::job::Stage;
use crate::simulate::script::{FOR_EVER, Fault, Servers};
use crate::simulate::site::Loss;
use crate::simulate::site::is_promotion;
use crate::simulate::{Breakage, Lane};
use redlock_core::Instant;
use redlock_sim::{Condition, ConnectionFault, Connects, Flow, Memory, Notifications, Server};
use std::ops::Range;
use std::time::Duration;

/// How often a stray key is offered to a node whose key is in use.
const STRAY_RETRY: Duration = Duration::from_millis(20);

const STRAY_VALUE: &[u8] = b"stray";

/// How long [`Breakage::PausedCleanup`] pauses the clients.
const PAUSE: Duration = Duration::from_secs(2);

impl Run<'_> {
    pub(super) fn begin_fault(&mut self, index: usize) {
        let spec = &self.script.faults[index];
        let mut nodes = spec.nodes.clone();
        nodes.retain(|node| self.may_begin(&spec.fault, *node));
        if spec.fault == Fault::Change {
            nodes = self.begin_change(spec.span);
        } else {
            self.schedule(spec.span, Action::End(index));
        }

        for node in nodes {
            self.note(Lane::Node(node), || format!("begins: {:?}", spec.fault));
            let period = Period {
                spec: index,
                fault: spec.fault.clone(),
                node,
                servers: self.affected_servers(&spec.fault, node),
                has_sentinels: self.site.data_servers(&self.world, node) != self.site.servers(node),
                began: self.world.now(),
                ended: Instant::MAX,
                recovered: Instant::MAX,
                is_takeover: true,
            };
            self.oracle.facts.has_false_replica |= self.is_false_replica(&period);
            self.inject(&period);
            self.health.periods.push(period);

            let branch = branch(&spec.fault, spec.span);
            self.oracle.coverage.extend(branch);
        }
    }

    fn may_begin(&self, fault: &Fault, node: usize) -> bool {
        if matches!(fault, Fault::Vanish { .. }) {
            return self.jobs[0].grant.is_some();
        }
        if *fault == Fault::Emptied && !self.can_spare(node) {
            return false;
        }

        // Ending either of two faults would end parts of the other.
        let is_in_the_way = |period: &Period| {
            let is_spare = matches!(
                period.fault,
                Fault::Stopped(Servers::Spare) | Fault::Hung(Servers::Spare)
            );
            period.is_active() && !is_spare
        };
        !self.health.on(node).any(is_in_the_way)
    }

    /// Returns whether all other nodes have every held lock, and no attempt is under way.
    fn can_spare(&self, spared: usize) -> bool {
        let now = self.world.now();
        let is_safe = |index: usize| {
            let nodes = self.nodes_with_lock(index, now);
            (0..self.site.len()).all(|node| node == spared || nodes.contains(&node))
        };
        let holders = || (0..self.jobs.len()).filter(|it| self.jobs[*it].has_lock());

        let is_recent = |at: Instant| now <= at.saturating_add(self.timing.cleanup());
        let mut jobs = self.jobs.iter();
        self.site.len() > 2
            && holders().next().is_some()
            && holders().all(is_safe)
            && !jobs.any(|job| job.stage == Stage::Waiting && is_recent(job.ready_at))
    }

    fn affected_servers(&self, fault: &Fault, node: usize) -> Vec<usize> {
        let (Fault::Stopped(servers) | Fault::Hung(servers) | Fault::Erring(servers, _)) = fault
        else {
            return self.site.data_servers(&self.world, node).collect();
        };

        match servers {
            Servers::All => self.site.data_servers(&self.world, node).collect(),
            Servers::Primary => self.site.primaries(&self.world, node, &self.stored.keys[0]),
            Servers::Spare => vec![self.site.servers(node).end - 1],
            Servers::Replicas => {
                let servers = self.site.data_servers(&self.world, node);
                let shards = self.world.deployments().iter().flat_map(|it| it.shards());
                let replicas = shards.flat_map(|shard| shard[1..].to_vec());
                replicas.filter(|it| servers.contains(it)).collect()
            }
        }
    }

    fn inject(&mut self, period: &Period) {
        let node = period.node;
        match &period.fault {
            Fault::Stopped(_) | Fault::Emptied => self.with_servers(period, |it, _| it.stop()),
            Fault::Hung(_) => self.with_servers(period, |server, _| server.pause()),
            Fault::Erring(_, condition) => self.with_servers(period, |it, _| enter(it, condition)),
            Fault::Denied(commands) => self.with_servers(period, |it, _| deny(it, commands)),
            Fault::Flapping(interval) => {
                self.with_servers(period, |server, _| server.kill_sessions());
                self.schedule(*interval, Action::Repeat(period.spec));
            }
            Fault::StrayKey => self.put_stray_key(period),
            Fault::Slow(latency) => {
                for client in 0..self.script.site.clients.len() {
                    self.change_link(client, node, |link| link.latency = *latency);
                }
            }
            Fault::Partitioned(clients) => {
                for client in clients.clone() {
                    self.change_link(client, node, |link| {
                        link.to_server = Flow::Held;
                        link.to_client = Flow::Held;
                    });
                }
            }
            Fault::Refused(clients) => {
                for client in clients.clone() {
                    self.change_link(client, node, |link| link.connects = Connects::Refused);
                }
                self.break_connections(clients, node, ConnectionFault::Reset);
            }
            Fault::Broken(clients, how) => self.break_connections(clients, node, *how),
            Fault::Change => {}
            Fault::Notifications(mode) => {
                self.with_servers(period, |server, _| server.set_notifications(*mode));
            }
            Fault::FailingScripts { command, error } => {
                self.with_servers(period, |server, _| server.fail_in_scripts(command, error));
            }
            Fault::Vanish { key } => self.evict(node, *key),
        }
    }

    pub(super) fn repeat_fault(&mut self, index: usize) {
        for period in self.health.periods.clone() {
            if period.spec == index && period.is_active() {
                self.inject(&period);
            }
        }
    }

    pub(super) fn end_fault(&mut self, index: usize) {
        for (position, period) in self.health.periods.clone().iter().enumerate() {
            if period.spec == index && period.is_active() {
                self.heal(period);
                self.record_end(position);
            }
        }
    }

    fn heal(&mut self, period: &Period) {
        match period.fault {
            Fault::Stopped(_) => self.with_servers(period, Server::start),
            Fault::Hung(_) => self.with_servers(period, Server::resume),
            Fault::Erring(..) => self.with_servers(period, |it, _| it.set_condition(None)),
            Fault::Denied(_) | Fault::FailingScripts { .. } => {
                self.with_servers(period, |server, _| server.clear_failures());
            }
            Fault::Emptied => {
                self.oracle
                    .on_data_loss(&self.world, period.node, Duration::ZERO);
                self.with_servers(period, |it, now| it.restart(Memory::Lose, now));
            }
            Fault::Slow(_) | Fault::Partitioned(_) | Fault::Refused(_) => {
                for (client, spec) in self.script.site.clients.iter().enumerate() {
                    let healthy = &spec.links[period.node];
                    self.change_link(client, period.node, |link| link.clone_from(healthy));
                }
            }
            Fault::Notifications(_) => {
                self.with_servers(period, |it, _| it.set_notifications(Notifications::Deliver));
            }
            Fault::Flapping(_)
            | Fault::StrayKey
            | Fault::Broken(..)
            | Fault::Change
            | Fault::Vanish { .. } => {}
        }
    }

    /// Returns whether a member reports the role of a replica, and the slot map that of a primary.
    fn is_false_replica(&self, period: &Period) -> bool {
        matches!(
            period.fault,
            Fault::Erring(_, Condition::Readonly | Condition::Masterdown)
        ) && self.site.is_cluster(&self.world, period.node)
    }

    /// Returns whether a fault restarts a server, or promotes a replica.
    fn is_takeover(&self, period: &Period) -> bool {
        if self.is_false_replica(period) {
            return true;
        }
        if period.fault != Fault::Change {
            return matches!(period.fault, Fault::Stopped(_) | Fault::Emptied);
        }

        // A slot can migrate to a server that the client has not used since an earlier takeover.
        let mut earlier = self
            .health
            .on(period.node)
            .filter(|it| it.began < period.began);
        let may_have_restarted =
            earlier.any(|it| matches!(it.fault, Fault::Stopped(_) | Fault::Change));
        may_have_restarted || self.is_failing_over
    }

    fn record_end(&mut self, position: usize) {
        let period = self.health.periods[position].clone();
        self.note(Lane::Node(period.node), || {
            format!("ends: {:?}", period.fault)
        });
        self.health.periods[position].is_takeover = self.is_takeover(&period);
        self.health
            .end(position, self.world.now(), self.timing.connect());

        let mut leftovers = self.stored.present.iter().map(|record| record.item);
        if leftovers.any(|item| self.owner(item).is_some_and(|job| job.ended_at.is_some())) {
            self.oracle.coverage.hit("leftover outlasted a brief fault");
        }

        if self.breakage == Some(Breakage::PausedCleanup) && period.takes(Impact::Votes) {
            for client in 0..self.clients.len() {
                let mut jobs = self.jobs.iter().filter(|job| job.client == client);
                if jobs.all(|job| job.ended_at.is_some()) {
                    self.world.pause_client(client);
                    self.schedule(PAUSE, Action::Resume(client));
                }
            }
        }
    }

    /// Starts a failover or a migration, and returns its node.
    fn begin_change(&mut self, span: Duration) -> Vec<usize> {
        // The steps need running servers.
        if self.health.periods.iter().any(Period::is_active) {
            return Vec::new();
        }

        let key = &self.stored.keys[0];
        let change = self
            .site
            .change(&mut self.world, key, span, Loss::Never, &mut self.timeline);
        self.is_failing_over = change.is_some_and(is_promotion);
        self.oracle.coverage.extend(change);
        (0..self.site.len())
            .filter(|node| self.site.is_changing(&self.world, *node))
            .collect()
    }

    /// Follows the primaries during a failover or a migration, and records its end.
    pub(super) fn follow_change(&mut self) {
        let is_change = |period: &Period| period.fault == Fault::Change && period.is_active();
        let Some(position) = self.health.periods.iter().position(is_change) else {
            return;
        };

        self.stored.locate(&self.site, &self.world);
        let node = self.health.periods[position].node;
        if !self.site.is_changing(&self.world, node) {
            self.record_end(position);
        }
    }

    fn with_servers(&mut self, period: &Period, work: impl Fn(&mut Server, Instant)) {
        for server in &period.servers {
            self.world.with_server(*server, &work);
        }
    }

    fn break_connections(&mut self, clients: &Range<usize>, node: usize, how: ConnectionFault) {
        for client in clients.clone() {
            for (connection, _) in self.world.network().open_connections(client) {
                if connection.node.index() == node {
                    self.world.with_network(|network, now| {
                        network.disturb(client, connection, how, now);
                    });
                }
            }
        }
    }

    fn put_stray_key(&mut self, period: &Period) {
        // Overwriting a holder's key would break an assumption of the algorithm.
        let key = self.stored.keys[0].clone();
        let primary = self.site.primaries(&self.world, period.node, &key)[0];
        let now = self.world.now();
        if self.world.servers()[primary].value(&key, now).is_some() {
            return self.schedule(STRAY_RETRY, Action::Repeat(period.spec));
        }

        let span = self.script.faults[period.spec].span;
        let left = span.saturating_sub(now.saturating_duration_since(period.began));
        self.put(period.node, &key, STRAY_VALUE, left);
    }

    fn evict(&mut self, node: usize, key: usize) {
        let held = &self.jobs[0].keys;
        let key = held[key % held.len()];
        self.remove(node, key);
        self.on_eviction(key);
    }

    fn remove(&mut self, node: usize, key: usize) {
        let key = &self.stored.keys[key];
        let primary = self.site.primaries(&self.world, node, key)[0];
        self.world
            .with_server(primary, |server, now| server.remove(key, now));
    }

    /// Implements [`Breakage::MisleadingServers`] for a job that has just sent its release.
    pub(super) fn mislead(&mut self, index: usize) {
        let Some(grant) = self.jobs[index].grant else {
            return;
        };

        for node in 0..self.site.len() {
            for key in self.jobs[index].keys.clone() {
                if let Some(token) = grant.token.filter(|_| !grant.is_intact) {
                    let key = self.stored.keys[key].clone();
                    let flag = if self.jobs[index].is_reader {
                        "+shared"
                    } else {
                        ""
                    };
                    let value = format!("{token:?}{flag}");
                    self.put(node, &key, value.as_bytes(), self.script.ttl);
                } else {
                    self.remove(node, key);
                }
            }
        }
    }
}

fn enter(server: &mut Server, condition: &Condition) {
    server.set_condition(Some(condition.clone()));

    // These affect only new connections.
    if matches!(condition, Condition::MaxClients | Condition::ProtectedMode) {
        server.kill_sessions();
    }
}

fn deny(server: &mut Server, commands: &[&str]) {
    for command in commands {
        let denial = format!("User default has no permissions to run the '{command}' command");
        server.fail_always(command, &format!("NOPERM {denial}"));
        server.fail_in_scripts(command, &format!("ERR ACL failure in script: {denial}"));
    }
}

/// Returns the row of the coverage table for a fault that lasts for `span`.
fn branch(fault: &Fault, span: Duration) -> Option<&'static str> {
    let is_lasting = span == FOR_EVER;
    Some(match fault {
        Fault::Stopped(Servers::Replicas) => "replicas missing",
        Fault::Stopped(_) if is_lasting => "a node stays dead",
        Fault::Stopped(_) => "brief stop",
        Fault::Hung(_) if is_lasting => "a node stays hung",
        Fault::Hung(_) => "brief hang",
        Fault::Erring(..) if is_lasting => "a node keeps returning errors",
        Fault::Erring(..) => "brief errors",
        Fault::Denied(_) => "a node keeps denying commands",
        Fault::Flapping(_) => "a node keeps flapping",
        Fault::StrayKey => "a node keeps a stray key",
        Fault::Slow(_) => "a node stays slow",
        Fault::Partitioned(_) => "brief partition",
        Fault::Refused(_) => "connections briefly refused",
        Fault::Broken(..) => "connections reset",
        Fault::Change => "brief failover or migration",
        Fault::Emptied
        | Fault::Notifications(_)
        | Fault::FailingScripts { .. }
        | Fault::Vanish { .. } => return None,
    })
}

//! Faults that end within seconds, and keys that vanish.

use super::jobs::Stage;
use super::plan::{Phase, START};
use super::{Action, CLIENTS, Run};
use crate::simulate::site::Loss;
use crate::simulate::{Breakage, Dice, Lane};
use redlock_core::Instant;
use redlock_sim::{Condition, ConnectionFault, Connects, Flow, Server};
use std::ops::Range;
use std::time::Duration;

/// The conditions in which a server refuses commands on the connections that it has.
const REFUSALS: [Condition; 8] = [
    Condition::Loading,
    Condition::Oom,
    Condition::Misconf,
    Condition::Noreplicas,
    Condition::Noreplicas,
    Condition::Busy,
    Condition::Readonly,
    Condition::Masterdown,
];

/// How long [`Breakage::PausedCleanup`] pauses the clients.
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Erring(Condition),
    /// The servers stop, and start again with their data.
    Stopped,
    Hung,
    /// Packets are delayed until the fault ends.
    Partitioned,
    /// Connections are reset, and new ones are refused.
    Refused,
    /// Connections are closed once. Commands in flight may run without their replies arriving.
    Reset,
    /// A failover that loses no write, or a slot migration.
    Change,
}

impl Fault {
    fn draw(dice: &mut Dice<'_>) -> Self {
        match dice.below(16) {
            0 | 1 => Self::Stopped,
            2 => Self::Hung,
            3 => Self::Partitioned,
            4 | 5 => Self::Refused,
            6 => Self::Reset,
            7 => Self::Erring(Condition::MaxClients),
            _ => Self::refusal(dice),
        }
    }

    fn refusal(dice: &mut Dice<'_>) -> Self {
        Self::Erring(REFUSALS[dice.index(REFUSALS.len())].clone())
    }

    const fn branch(&self) -> &'static str {
        match self {
            Self::Erring(_) => "brief errors",
            Self::Stopped => "brief stop",
            Self::Hung => "brief hang",
            Self::Partitioned => "brief partition",
            Self::Refused => "connections briefly refused",
            Self::Reset => "connections reset",
            Self::Change => "brief failover or migration",
        }
    }
}

/// A fault and its targets.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    fault: Fault,
    nodes: Vec<usize>,
    /// The clients that a fault of the network affects.
    clients: Range<usize>,
    /// Whether a fault of the servers affects only the primary that has the first key.
    is_primary_only: bool,
}

impl Run<'_> {
    pub(super) fn schedule_faults(&mut self) {
        let mut nodes: Vec<usize> = (0..self.site.len()).collect();
        let turn = self.dice.index(nodes.len());
        nodes.rotate_left(turn);

        let is_work = self.plan.phase == Phase::Work;
        if nodes.len() > 1 && self.dice.chance(if is_work { 50 } else { 15 }) {
            self.absent = nodes.split_off(self.quorum());
            self.schedule_absence();
        }

        if self.plan.loses_key {
            self.schedule(self.plan.event - START / 2, Action::Vanish);
        }

        // A release in the phase `Work` must be answered by every node that has had the lock.
        if let Some(feature) = self.plan.phase.feature() {
            self.oracle.coverage.hit(feature);
            if self.dice.chance(50) {
                nodes.truncate(1 + self.dice.index(nodes.len()));
            }
            self.schedule_outage(nodes);
        }
    }

    /// Keeps the absent nodes from storing the holder's lock. They never hang, so the holder can
    /// know that they lack it.
    fn schedule_absence(&mut self) {
        let fault = match self.dice.below(4) {
            0 => Fault::Stopped,
            1 => Fault::refusal(&mut self.dice),
            _ => Fault::Refused,
        };

        // Only a fault of the holder's connections lets another client use those nodes meanwhile.
        let mut end = self.plan.event - START / 2;
        if fault == Fault::Refused || self.plan.phase != Phase::Work {
            end += self.dice.up_to(self.plan.span);
        }

        let outage = Outage {
            fault,
            nodes: self.absent.clone(),
            clients: 0..1,
            is_primary_only: false,
        };
        self.schedule(START / 2, Action::Begin(outage.clone()));
        self.schedule(end, Action::End(outage));
    }

    /// Starts the fault before the event, or during its first round trips.
    fn schedule_outage(&mut self, nodes: Vec<usize>) {
        let begin = if self.dice.chance(50) {
            self.plan.event - self.dice.up_to(self.plan.span.min(START / 3))
        } else {
            self.plan.event + self.dice.up_to(self.plan.latency * 4)
        };

        let can_change = !self.world.deployments().is_empty() && self.absent.is_empty();
        let is_cluster = |node: &usize| self.site.is_cluster(&self.world, *node);
        let fault = if can_change && self.dice.chance(20) {
            Fault::Change
        } else if nodes.iter().all(is_cluster) && self.dice.chance(10) {
            Fault::Erring(Condition::Cluster { moved: None })
        } else {
            Fault::draw(&mut self.dice)
        };

        // The end of a change shows in its deployment.
        let span = if matches!(fault, Fault::Reset | Fault::Change) {
            Duration::ZERO
        } else {
            self.plan.span
        };
        let outage = Outage {
            fault,
            nodes,
            clients: self.dice.index(2)..CLIENTS,
            is_primary_only: self.dice.chance(50),
        };
        self.schedule(begin, Action::Begin(outage.clone()));
        self.schedule(begin + span, Action::End(outage));
    }

    pub(super) fn begin_outage(&mut self, outage: &Outage) {
        self.note(Lane::World, || format!("begins: {outage:?}"));
        self.oracle.coverage.hit(outage.fault.branch());
        self.outages += 1;

        match &outage.fault {
            Fault::Erring(condition) => self.with_servers(outage, |server, _| {
                server.set_condition(Some(condition.clone()));
                // This condition affects only new connections.
                if *condition == Condition::MaxClients {
                    server.kill_sessions();
                }
            }),
            Fault::Stopped => self.with_servers(outage, |server, _| server.stop()),
            Fault::Hung => self.with_servers(outage, |server, _| server.pause()),
            Fault::Partitioned => self.set_links(outage, Flow::Held, Connects::Normal),
            Fault::Refused => {
                self.set_links(outage, Flow::Open, Connects::Refused);
                self.disturb_connections(outage, ConnectionFault::Reset);
            }
            Fault::Reset => {
                let faults = [ConnectionFault::Reset, ConnectionFault::Strand];
                let fault = self.dice.pick(&faults);
                self.disturb_connections(outage, fault);
            }
            Fault::Change => {
                let key = &self.keys[0];
                let span = self.plan.span;
                let branch =
                    self.site
                        .change(&mut self.world, key, span, Loss::Never, self.timeline);
                self.oracle.coverage.extend(branch);
            }
        }
    }

    pub(super) fn end_outage(&mut self, outage: &Outage) {
        self.note(Lane::World, || format!("ends: {outage:?}"));
        self.outages -= 1;

        match outage.fault {
            Fault::Erring(_) => self.with_servers(outage, |server, _| server.set_condition(None)),
            Fault::Stopped => self.with_servers(outage, Server::start),
            Fault::Hung => self.with_servers(outage, Server::resume),
            Fault::Partitioned | Fault::Refused => {
                self.set_links(outage, Flow::Open, Connects::Normal);
            }
            Fault::Reset | Fault::Change => {}
        }
    }

    pub(super) fn on_healed(&mut self) {
        self.note(Lane::World, || "no fault is left".into());
        if self
            .find_leftovers(|job| job.finished_at.is_some())
            .is_some()
        {
            self.oracle.coverage.hit("leftover outlasted a brief fault");
        }

        if self.breakage == Some(Breakage::PausedCleanup) {
            for client in 0..self.oracle.clients() {
                if self.jobs[client].finished_at.is_some() {
                    self.world.pause_client(client);
                    self.schedule(PAUSE, Action::Resume(client));
                }
            }
        }
    }

    /// Calls `work` for each affected server. Sentinels stay healthy, and start no failover.
    fn with_servers(&mut self, outage: &Outage, work: impl Fn(&mut Server, Instant)) {
        for &node in &outage.nodes {
            let primary = self.site.primaries(&self.world, node, &self.keys[0])[0];
            for server in self.site.servers(node) {
                let mut deployments = self.world.deployments().iter();
                let is_sentinel = deployments.any(|it| it.sentinels().contains(&server));
                if server == primary || !(outage.is_primary_only || is_sentinel) {
                    self.world.with_server(server, &work);
                }
            }
        }
    }

    fn set_links(&mut self, outage: &Outage, flow: Flow, connects: Connects) {
        for client in outage.clients.clone() {
            for &node in &outage.nodes {
                self.change_link(client, node, |link| {
                    link.to_server = flow;
                    link.to_client = flow;
                    link.connects = connects;
                });
            }
        }
    }

    fn disturb_connections(&mut self, outage: &Outage, fault: ConnectionFault) {
        for client in outage.clients.clone() {
            for (connection, _) in self.world.network().open_connections(client) {
                if outage.nodes.contains(&connection.node.index()) {
                    self.world.with_network(|network, now| {
                        network.disturb(client, connection, fault, now);
                    });
                }
            }
        }
    }

    /// Removes one key of the holder from some of the nodes that have it, as an eviction would.
    pub(super) fn remove_key(&mut self) {
        let Some(grant) = &self.jobs[0].grant else {
            return;
        };
        let key = grant.keys[self.dice.index(grant.keys.len())].clone();

        let mut nodes: Vec<usize> = (0..self.site.len()).collect();
        nodes.retain(|node| !self.absent.contains(node));
        let turn = self.dice.index(nodes.len());
        nodes.rotate_left(turn);
        if !self.absent.is_empty() || self.dice.chance(50) {
            nodes.truncate(1 + self.dice.index(nodes.len()));
        }

        self.note(Lane::World, || {
            format!("{} vanishes on {nodes:?}", key.escape_ascii())
        });
        for node in nodes {
            self.store(node, &key, None);
        }

        // A release that is still on its way finds the key missing, as after an earlier loss.
        for job in &mut self.jobs {
            if job.stage == Stage::Releasing
                && let Some(grant) = &mut job.grant
                && grant.keys.contains(&key)
            {
                grant.is_intact = false;
            }
        }

        // The data alone would not show a repair that its release follows at once.
        for server in 0..self.world.servers().len() {
            self.world
                .with_server(server, |server, _| server.keep_log(true));
        }
    }

    /// Implements [`Breakage::MisleadingServers`] for a job that has just sent its release.
    pub(super) fn mislead(&mut self, index: usize) {
        let Some(grant) = self.jobs[index].grant.clone() else {
            return;
        };

        let value = grant.value.as_deref().filter(|_| !grant.is_intact);
        for node in 0..self.site.len() {
            for key in &grant.keys {
                self.store(node, key, value);
            }
        }
    }

    /// Sets or removes a key on a node's primary.
    fn store(&mut self, node: usize, key: &[u8], value: Option<&[u8]>) {
        let primary = self.site.primaries(&self.world, node, key)[0];
        let ttl = self.plan.ttl;
        self.world.with_server(primary, |server, now| match value {
            Some(value) => server.put(key, value, Some(ttl), now),
            None => _ = server.remove(key, now),
        });
    }
}

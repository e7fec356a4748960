//! Faults that never end.

use super::{Action, Run, START};
use crate::simulate::{Dice, Lane};
use redlock_core::Instant;
use redlock_sim::{Condition, Server};
use std::time::Duration;

const CONDITIONS: [Condition; 10] = [
    Condition::Loading,
    Condition::Oom,
    Condition::Misconf,
    Condition::Noreplicas,
    Condition::Busy,
    Condition::Readonly,
    Condition::Masterdown,
    Condition::Cluster { moved: None },
    Condition::MaxClients,
    Condition::ProtectedMode,
];

/// The commands that an ACL rule takes away together.
const DENIALS: [&[&str]; 6] = [
    &["set"],
    &["eval", "evalsha"],
    &["del", "delex", "delifeq"],
    &["pexpire"],
    &["publish"],
    &["zadd"],
];

/// Longer than a run.
const STRAY_TTL: Duration = Duration::from_secs(3_600);

/// How often a stray key is offered to a node whose key is in use.
const STRAY_RETRY: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub(super) enum Fault {
    Dead,
    Hung,
    /// The node has this one-way latency.
    Slow(Duration),
    /// The node closes all connections at this interval.
    Flapping(Duration),
    Erring(Condition),
    Denied(&'static [&'static str]),
    /// The node has the lock's first key for a client that has gone.
    StrayKey,
}

impl Fault {
    fn draw(dice: &mut Dice<'_>) -> Self {
        match dice.below(14) {
            0 => Self::Dead,
            1 => Self::Hung,
            2 => Self::Slow(Duration::from_millis(dice.pick(&[100, 200, 400]))),
            3 => Self::Flapping(Duration::from_millis(dice.between(100, 1_000))),
            4 => Self::StrayKey,
            5..=7 => Self::Denied(dice.pick(&DENIALS)),
            // A full server runs some scripts and refuses others, so it deserves more runs.
            8 | 9 => Self::Erring(Condition::Oom),
            _ => Self::Erring(CONDITIONS[dice.index(CONDITIONS.len())].clone()),
        }
    }

    const fn branch(&self) -> &'static str {
        match self {
            Self::Dead => "a node stays dead",
            Self::Hung => "a node stays hung",
            Self::Slow(_) => "a node stays slow",
            Self::Flapping(_) => "a node keeps flapping",
            Self::Erring(_) => "a node keeps returning errors",
            Self::Denied(_) => "a node keeps denying commands",
            Self::StrayKey => "a node keeps a stray key",
        }
    }
}

impl Run<'_> {
    /// Chooses the faulty nodes. Each has its own fault, which starts at its own time.
    pub(super) fn schedule_minority_faults(&mut self) {
        // A single node has no minority, but can lose its last server: a Sentinel or a replica.
        if self.site.len() == 1 {
            let last = self.site.servers(0).end - 1;
            let faults: [fn(&mut Server); 2] = [Server::stop, Server::pause];
            let fail = self.dice.pick(&faults);
            self.world.with_server(last, |server, _| fail(server));
        }

        for _ in 0..self.site.len() / 2 {
            let position = self.dice.index(self.healthy.len());
            let node = self.healthy.remove(position);
            let fault = Fault::draw(&mut self.dice);
            let latest = self
                .dice
                .pick(&[Duration::ZERO, START, START * 2, START * 4]);
            let delay = self.dice.up_to(latest);
            self.schedule(delay, Action::Inject { node, fault });
        }
    }

    /// Makes one more node faulty after `delay`, so that no healthy quorum is left.
    pub(super) fn schedule_outage(&mut self, delay: Duration) {
        let node = self.dice.pick(&self.healthy);
        let fault = Fault::draw(&mut self.dice);
        self.schedule(delay, Action::Inject { node, fault });
    }

    pub(super) fn inject(&mut self, node: usize, fault: &Fault) {
        let repeat = Action::Inject {
            node,
            fault: fault.clone(),
        };

        match fault {
            Fault::Dead => self.with_data_servers(node, |server, _| server.stop()),
            Fault::Hung => self.with_data_servers(node, |server, _| server.pause()),
            Fault::Slow(latency) => {
                for client in 0..self.plan.clients {
                    self.set_latency(client, node, *latency);
                }
            }
            Fault::Flapping(interval) => {
                self.with_data_servers(node, |server, _| server.kill_sessions());
                self.progress.reconnects += self.plan.clients;
                self.schedule(*interval, repeat);
            }
            Fault::Erring(condition) => {
                self.with_data_servers(node, |server, _| enter(server, condition));
            }
            Fault::Denied(commands) => {
                self.with_data_servers(node, |server, _| deny(server, commands));
                if commands.contains(&"del") || commands.contains(&"eval") {
                    self.denying_releases.push(node);
                }
            }
            Fault::StrayKey => {
                // Overwriting a holder's key would break an assumption of the algorithm.
                let key = self.keys[0].clone();
                if self.value(node, &key).is_some() {
                    return self.schedule(STRAY_RETRY, repeat);
                }

                let primary = self.site.primaries(&self.world, node, &key)[0];
                self.world.with_server(primary, |server, now| {
                    server.put(&key, b"stray", Some(STRAY_TTL), now);
                });
            }
        }

        self.note(Lane::Node(node), || format!("lasting fault: {fault:?}"));
        self.oracle.coverage.hit(fault.branch());
    }

    /// Calls `work` for each server of a node except its Sentinels, which start no failover here.
    fn with_data_servers(&mut self, node: usize, work: impl Fn(&mut Server, Instant)) {
        for server in self.site.servers(node) {
            let mut deployments = self.world.deployments().iter();
            if !deployments.any(|it| it.sentinels().contains(&server)) {
                self.world.with_server(server, &work);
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

//! The network, node and client faults of the general scenario.

use super::oracle::{Victims, readers};
use super::plan::Breakage;
use super::scenario::{MAX_RATE, Run};
use super::timeline::Lane;
use redlock_core::NodeId;
use redlock_sim::{Condition, ConnectionFault, Connects, Direction, Flow, Link, Memory};
use std::time::Duration;

impl Run<'_> {
    pub(super) fn network_fault(&mut self) {
        let client = self.dice.index(self.plan.clients);
        let index = self.dice.index(self.plan.nodes);
        let node = NodeId::new(u8::try_from(index).unwrap_or(0));
        let mut link = self
            .world
            .with_network(|network, _| network.link(client, node).clone());

        let what = self.dice.below(11);
        if what >= 9 {
            return self.slow_network(client);
        }
        let bytes = self.dice.index(200);
        self.note(Lane::Node(index), || {
            format!("network fault {what} with client {client}")
        });

        let server = self.site.pick_server(&self.world, index, &self.key());
        let open = self.world.network().open_connections(client);
        let connection = open
            .iter()
            .filter(|(id, _)| id.node == node)
            .max_by_key(|(_, to)| *to == server);

        let fault = match what {
            0 => Some(ConnectionFault::Reset),
            1 => Some(ConnectionFault::Strand),
            2 => Some(ConnectionFault::HalfOpen),
            3 => Some(ConnectionFault::CutAfter(Direction::ToServer, bytes)),
            4 => Some(ConnectionFault::CutAfter(Direction::ToClient, bytes)),
            _ => None,
        };
        self.world
            .with_network(|network, now| match (fault, connection) {
                (Some(fault), Some((connection, _))) => {
                    network.disturb(client, *connection, fault, now)
                }
                (Some(_), None) => {}
                (None, _) => {
                    match what {
                        5 => link.to_server = Flow::Held,
                        6 => link.to_client = Flow::Held,
                        7 => {
                            link.connects = if bytes.is_multiple_of(2) {
                                Connects::Refused
                            } else {
                                Connects::Swallowed
                            }
                        }
                        _ => {
                            link.to_server = Flow::Open;
                            link.to_client = Flow::Open;
                            link.connects = Connects::Normal;
                        }
                    }
                    network.set_link(client, node, link, now);
                }
            });
    }

    /// Delays all packets of a client enough that an attempt may run out of validity.
    fn slow_network(&mut self, client: usize) {
        let latency = self
            .plan
            .ttl
            .mul_f64(self.dice.between(5, 70) as f64 / 100.0);
        self.note(Lane::Client(client), || {
            format!("packets take {latency:?} each way")
        });
        self.change_links(client, |link| link.latency = latency);
    }

    /// Restores the planned latency of each of a client's links, and then changes the link.
    pub(super) fn change_links(&mut self, client: usize, change: impl Fn(&mut Link)) {
        for node in 0..self.plan.nodes {
            let latency = self.plan.latency(client, node);
            let node = NodeId::new(u8::try_from(node).unwrap_or(0));
            self.world.with_network(|network, now| {
                let mut link = network.link(client, node).clone();
                link.latency = latency;
                change(&mut link);
                network.set_link(client, node, link, now);
            });
        }
    }

    pub(super) fn node_fault(&mut self) {
        let index = self.dice.index(self.plan.nodes);
        let span = self.plan.ttl.mul_f64(self.dice.below(200) as f64 / 100.0);
        let what = self.dice.below(14);
        if self.restarts[index].is_some() {
            return;
        }

        let server = self.site.pick_server(&self.world, index, &self.key());
        self.note(Lane::Node(index), || {
            format!("fault {what} on server {server}, {span:?}")
        });

        let breakage = self.plan.breakage;
        match what {
            0..=7 if breakage == Some(Breakage::CountersBehind) => {
                return self.forget_all_and_set_clocks_back();
            }
            0 | 5 if self.plan.is_forgetful && self.site.is_standalone(index) => {
                return self.lose_memory(index);
            }
            // A clock that goes back keeps keys for longer, which is safe. The exception is a
            // migrating slot, where an expired key that returns on the source hides its successor
            // on the target.
            5 if self.site.primaries(&self.world, index, &self.key()).len() > 1 => return,
            5 if !matches!(breakage, Some(Breakage::Forgetting | Breakage::ClockJumps)) => {
                self.oracle.facts.has_clock_step = true;
                return self
                    .site
                    .with_servers(&mut self.world, index, |server, now| {
                        server.jump_clock(-50, now)
                    });
            }
            10 => return self.slew(index),
            11 => return self.hang_a_minority(span),
            12 => return self.restart_in_turn(span),
            13 => return self.revoke_permission(),
            _ => {}
        }

        let condition = match self.dice.below(10) {
            0 => Some(Condition::Oom),
            1 => Some(Condition::Loading),
            2 => Some(Condition::Misconf),
            3 => Some(Condition::Noreplicas),
            4 => Some(Condition::Busy),
            5..=7 => Some(Condition::Readonly),
            8 => Some(Condition::MaxClients),
            _ => None,
        };
        self.oracle.facts.has_false_replica |= matches!(what, 6..=8)
            && condition == Some(Condition::Readonly)
            && self.site.is_cluster(&self.world, index);

        self.world
            .with_server(server, |server, now| match (breakage, what) {
                (Some(Breakage::Forgetting), 0..=7) => server.restart(Memory::Lose, now),
                (Some(Breakage::ClockJumps), 0..=7) => server.jump_clock(600, now),
                (_, 0) => server.restart(Memory::Keep, now),
                (_, 1) => server.stop(),
                (_, 2) => {
                    server.start(now);
                    server.save();
                }
                (_, 3) => server.pause_for(span, now),
                (_, 4) => server.kill_sessions(),
                (_, 6..=8) => server.set_condition(condition),
                _ => server.fail_next("SET", "ERR planted"),
            });
    }

    /// Restarts a node empty or from an old snapshot, once every lock that it forgets has expired.
    pub(super) fn lose_memory(&mut self, node: usize) {
        let (memory, what) = if self.dice.chance(50) {
            (Memory::Saved, "node restored an old snapshot")
        } else {
            (Memory::Lose, "node restarted empty")
        };
        self.oracle.coverage.hit(what);

        self.site
            .with_servers(&mut self.world, node, |server, _| server.stop());
        let delay = if self.plan.has_restart_guard {
            Duration::ZERO
        } else {
            self.plan.max_ttl
        };
        self.restarts[node] = Some((self.world.now().saturating_add(delay), memory));
    }

    /// Changes the clock rate of a node and of a client, as a gradual correction does.
    fn slew(&mut self, node: usize) {
        self.oracle.coverage.hit("a clock slewed");
        let node_rate = self.signed_up_to(MAX_RATE);
        let client_rate = self.signed_up_to(MAX_RATE);

        if self.plan.breakage != Some(Breakage::FastClocks) {
            self.site
                .with_servers(&mut self.world, node, |server, now| {
                    server.set_clock_rate(node_rate, now)
                });
        }
        let client = self.dice.index(self.plan.clients);
        self.world.set_client_rate(client, client_rate);
    }

    fn hang_a_minority(&mut self, span: Duration) {
        if self.plan.minority() > 0 {
            self.oracle.coverage.hit("a minority hung");
        }

        let first = self.dice.index(self.plan.nodes);
        for index in first..first + self.plan.minority() {
            self.site
                .with_servers(&mut self.world, index % self.plan.nodes, |server, now| {
                    server.pause_for(span, now)
                });
        }
    }

    /// Performs a rolling restart while the clients keep working.
    fn restart_in_turn(&mut self, span: Duration) {
        for node in 0..self.plan.nodes {
            if self.restarts[node].is_some() {
                continue;
            }
            if self.plan.is_forgetful && self.site.is_standalone(node) {
                self.lose_memory(node);
                self.pass(self.plan.max_ttl);
            } else {
                self.site
                    .with_servers(&mut self.world, node, |server, _| server.stop());
                self.pass(span / 2);
                self.site
                    .with_servers(&mut self.world, node, |server, now| server.start(now));
            }
            self.random_operation();
            self.pass(span / 2);
        }
        self.oracle.coverage.hit("all nodes restarted in turn");
    }

    /// Revokes the ACL permission to delete or to set keys until the faults end. It always picks
    /// the same node.
    fn revoke_permission(&mut self) {
        if self.plan.minority() == 0 || self.plan.is_aliased {
            return;
        }

        self.oracle.coverage.hit("ACL permission revoked");
        self.permission_revoked = true;
        let commands: &[&str] = if self.dice.chance(50) {
            &["delex", "delifeq", "eval"]
        } else {
            &["set"]
        };
        self.site
            .with_servers(&mut self.world, self.plan.nodes - 1, |server, _| {
                for command in commands {
                    let error = format!(
                        "NOPERM User default has no permissions to run the '{command}' command"
                    );
                    server.fail_always(command, &error);
                }
            });
    }

    /// Causes the one case in which fences can decrease.
    fn forget_all_and_set_clocks_back(&mut self) {
        for node in 0..self.plan.nodes {
            self.world.with_server(node, |server, now| {
                server.jump_clock(-7_200_000, now);
                server.restart(Memory::Lose, now);
            });
        }
    }

    /// Deletes the lock keys on one node or on all, sometimes just before the holder releases them.
    pub(super) fn delete(&mut self) {
        if self.dice.chance(20) {
            // This also stands for keys that expire just before the release.
            self.oracle.coverage.hit("a clock set forward");
            self.oracle.facts.has_clock_step = true;
            let node = self.dice.index(self.plan.nodes);
            let ms = self.signed_up_to(600).abs();
            self.site
                .with_servers(&mut self.world, node, |server, now| {
                    server.jump_clock(ms, now)
                });
            return;
        }
        if self.site.may_evict && self.dice.chance(70) {
            return self.evict();
        }

        let nodes = if self.dice.chance(60) {
            0..self.plan.nodes
        } else {
            let node = self.dice.index(self.plan.nodes);
            node..node + 1
        };
        self.note(Lane::World, || {
            format!("all keys of nodes {nodes:?} are deleted")
        });
        for node in nodes {
            for resource in &self.plan.resources {
                let key = self.site.key(resource.as_bytes());
                self.site
                    .with_servers(&mut self.world, node, |server, now| {
                        _ = server.remove(&key, now)
                    });
            }
        }

        let is_awake = |client: &usize| !self.world.is_paused(*client);
        let mut held = (0..self.plan.clients)
            .filter(is_awake)
            .filter_map(|it| Some((it, self.oracle.held(it)?)));
        if let Some((client, lock)) = held.next()
            && self.dice.chance(50)
        {
            self.release(client, lock);
        }
    }

    /// Makes some nodes or all evict a new lock, and lets another operation follow.
    fn evict(&mut self) {
        self.random_operation();
        let span = self.dice.up_to(self.plan.node_timeout);
        self.pass(span);

        let any = self.dice.index(self.plan.nodes);
        let key = self.key();
        let victims = self.dice.pick(&[Victims::All, Victims::AllButTheDate]);
        for node in self.dice.pick(&[0, any])..self.plan.nodes {
            self.note(Lane::Node(node), || format!("evicts {victims:?}"));
            self.oracle
                .evict(&self.site, &mut self.world, node, &key, victims);
        }

        self.pass(self.plan.latency);
        self.random_operation();
    }

    /// Deletes the readers' leases on some nodes, which must not let a writer in.
    pub(super) fn evict_leases(&mut self) {
        for node in self.dice.index(self.plan.nodes)..self.plan.nodes {
            let leases = readers(&self.key(), self.site.is_cluster(&self.world, node));
            let server = self.site.primaries(&self.world, node, &leases)[0];
            let removed = self
                .world
                .with_server(server, |server, now| server.remove(&leases, now));
            if removed == Some(true) {
                self.note(Lane::Node(node), || "leases evicted".into());
                self.oracle.coverage.hit("leases evicted");
            }
        }
    }

    pub(super) fn client_fault(&mut self) {
        let client = self.dice.index(self.plan.clients);
        self.note(Lane::Client(client), || "fault".into());

        if self.world.is_paused(client) {
            self.oracle.resuming(&self.world, client);
            self.world.resume_client(client);
        } else {
            match self.dice.below(10) {
                0 => {
                    self.world.crash_client(client);
                    self.oracle.crashed(client);
                }
                1 => {
                    self.oracle.on_client_clock_step(client, self.plan.ttl);
                    self.world.jump_client_clock(client, self.plan.ttl);
                    self.oracle.allow_grace(&self.world, client);
                    // As after a system suspend, the timer fires before any reply is read.
                    self.world
                        .with_client(client, redlock_core::Client::handle_timeout);
                }
                2 => {
                    self.oracle.coverage.hit("a client stopped for seconds");
                    self.world.pause_client(client);
                    let longest = self.dice.mostly(&[3_000], &[30_000]);
                    let span = Duration::from_millis(self.dice.between(1_000, longest));
                    self.pass(span);
                    self.oracle.resuming(&self.world, client);
                    self.world.resume_client(client);
                }
                _ => self.world.pause_client(client),
            }
        }
        self.observe();
    }
}

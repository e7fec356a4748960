//! The general scenario: random operations and faults, followed by the [liveness checks](super::liveness).

use super::Outcome;
use super::dice::Dice;
use super::election::Candidate;
use super::oracle::{Asked, Oracle, readers};
use super::plan::{Breakage, Distance, Plan, Size, plan};
use super::queue::faults;
use super::site::{Site, Topology};
use super::timeline::{Lane, Timeline};
use redlock_core::{Instant, NodeId, internals::machine};
use redlock_sim::{Condition, ConnectionFault, Connects, Direction, Flow, Link, Memory, World};
use std::time::Duration;

/// The time within which every client must get the lock after recovery.
pub(super) const PATIENCE: Duration = Duration::from_secs(6);
/// The longest TTL of any run, and thus the restart delay of a node that lost data.
const MOST_TTL: Duration = Duration::from_millis(800);
/// The most by which clocks run fast or slow, in millionths: a node's and a client's together differ by less than the drift.
const MOST_RATE: u64 = 4_000;

pub(super) struct Run<'a> {
    pub(super) dice: Dice<'a>,
    pub(super) world: World,
    pub(super) site: Site,
    pub(super) oracle: Oracle,
    pub(super) timeline: Timeline,
    pub(super) plan: Plan,
    pub(super) longest_ttl: Duration,
    /// For each node, if it is away: when it comes back by itself, and with what.
    pub(super) away: Vec<Option<(Instant, Memory)>>,
    pub(super) candidates: Vec<Candidate>,
    /// The transfer token of the lock that was detached last.
    pub(super) token: Option<String>,
    /// Whether an ACL permission was revoked, which can disable a client's queue until it reconnects.
    pub(super) permission_revoked: bool,
}

pub(super) fn run(
    topology: Topology,
    mut dice: Dice<'_>,
    breakage: Option<Breakage>,
    keep_timeline: bool,
) -> Outcome {
    let plan = plan(topology, &mut dice, breakage);
    let mut world = World::new(dice.seed());
    let mut site = Site::build(topology, plan.nodes, &mut dice, &mut world);
    site.draw_driver();
    site.draw_acknowledgement(&world);
    let mut oracle = Oracle::new(&site, &world, plan.names(), !plan.is_deleting);
    oracle.excuses_lost_writes = !site.is_acknowledged && breakage != Some(Breakage::LostWrites);
    let mut run = Run {
        dice,
        world,
        site,
        oracle,
        timeline: Timeline::new(keep_timeline),
        longest_ttl: plan.ttl,
        away: vec![None; plan.nodes],
        plan,
        candidates: Vec::new(),
        token: None,
        permission_revoked: false,
    };
    run.build();
    run.faults();
    run.rest_from_election();
    run.heal();
    run.check_leader_elected();
    run.check_no_starvation();
    run.check_reduced_tolerance_is_reported();
    run.quiet();
    Outcome::new(topology, run.oracle, run.timeline)
}

impl Run<'_> {
    fn build(&mut self) {
        self.timeline.note(Instant::ZERO, Lane::World, || {
            format!("{}, {:?}", self.site.describe(&self.world), self.plan)
        });
        for node in 0..self.plan.nodes {
            let allowed = self.up_to(MOST_RATE);
            let rate = if self.plan.breakage == Some(Breakage::FastClocks) { 400_000 } else { allowed };
            // Counters that are lost go on from their node's clock: fences grow where clocks agree.
            let offset = self.up_to(if self.plan.is_forgetful { 100 } else { 3_600_000 });
            // Expiry times are replicated as they are, so the servers of one node need the same clock.
            self.site.with_servers(&mut self.world, node, |server, now| server.set_clock(offset, rate, now));
        }
        if self.plan.has_restart_guard {
            self.world.run_for(Duration::from_secs(3));
        }
        let link = Link {
            latency: self.plan.latency,
            jitter: self.plan.jitter,
            fragments: self.dice.chance(30),
            late: self.plan.late,
            ..Link::default()
        };
        self.world.with_network(|network, now| network.set_default_link(link, now));
        for _ in 0..self.plan.clients {
            // Hundreds of retries belong into large runs only.
            let (least, most) = match self.plan.size {
                Size::Small => (self.dice.between(5, 40), 120),
                Size::Medium => (self.dice.between(1, 10), 50),
                Size::Large => (1, 50),
            };
            let most = self.dice.between(least + 1, most);
            let mut config = self
                .site
                .config()
                .node_timeout(self.plan.node_timeout)
                .default_ttl(self.plan.ttl)
                .retry_delay(Duration::from_millis(least), Duration::from_millis(most));
            if self.plan.breakage == Some(Breakage::HalfQuorum) {
                config = config.unsafe_quorum(2);
            }
            if self.plan.has_restart_guard {
                config = config.restart_guard(MOST_TTL);
            }
            let ahead = Duration::from_millis(self.dice.below(3_600_000));
            let rate = self.up_to(MOST_RATE);
            let Some(client) = self.oracle.add_client(&self.site, &mut self.world, config, ahead, rate)
            else {
                return;
            };
            if self.plan.distance != Distance::Same {
                self.change_links(client, |_| {});
            }
            if self.plan.is_election {
                self.candidates.push(Candidate::new(Duration::from_millis(most)));
            }
            if self.dice.chance(20) {
                self.connect(client);
            }
        }
        if self.plan.is_aliased {
            let last = NodeId::new(u8::try_from(self.plan.nodes - 1).unwrap_or(0));
            self.world.with_network(|network, _| network.set_route(0, last, 0));
        }
        let coverage = &mut self.oracle.coverage;
        match self.plan.distance {
            Distance::Same => {}
            Distance::FarMinority => coverage.hit("a minority far away"),
            Distance::OwnNear => coverage.hit("a near node for each client"),
        }
        if self.plan.latency >= Duration::from_millis(10) {
            coverage.hit("packets take 10 ms");
        }
    }

    /// A number up to this, or down to its negative.
    fn up_to(&mut self, most: u64) -> i64 {
        i64::try_from(self.dice.below(2 * most)).unwrap_or(0) - i64::try_from(most).unwrap_or(0)
    }

    fn connect(&mut self, client: usize) {
        let timeout = Duration::from_millis(self.dice.between(1, 20));
        let until = self.world.local_now(client).saturating_add(timeout);
        self.timeline.note(self.world.now(), Lane::Client(client), || format!("connect within {timeout:?}"));
        let asked = self.world.with_client(client, |engine, now| engine.connect(timeout, now));
        if let Some(operation) = asked {
            self.oracle.asked(client, operation, Asked::Connect, until);
        }
    }

    fn faults(&mut self) {
        let (ttls, mut left) = match self.plan.size {
            Size::Small if self.plan.is_election => (6, self.dice.between(10, 30)),
            Size::Small => (3, self.dice.between(3, 12)),
            Size::Medium => (4, u64::MAX),
            Size::Large => (6, u64::MAX),
        };
        let end = self.world.now().saturating_add(self.plan.ttl * ttls);
        while self.world.now() < end && left > 0 && !self.dice.is_empty() {
            left -= 1;
            let pause = self.plan.ttl.mul_f64(self.dice.below(40) as f64 / 100.0);
            self.pass(pause);
            match self.dice.below(if self.site.topology == Topology::Standalone { 108 } else { 135 }) {
                0..=59 => self.random_operation(),
                60..=79 if self.plan.is_deleting => self.delete(),
                60..=63 if self.plan.has_readers => self.evict_leases(),
                60..=79 => self.network_fault(),
                80..=91 => self.node_fault(),
                92..=99 => self.client_fault(),
                100..=104 => self.oracle.coverage.hit(faults::disturb_notifications(
                    &mut self.dice,
                    &mut self.world,
                    &mut self.timeline,
                )),
                105..=106 => self.oracle.coverage.hit(faults::break_scripts(
                    &faults::QUEUE_COMMANDS,
                    &mut self.dice,
                    &mut self.world,
                    &mut self.timeline,
                )),
                107 => self.oracle.coverage.hit(faults::break_scripts(
                    &["set", "del", "pexpire", "pexpireat", "time"],
                    &mut self.dice,
                    &mut self.world,
                    &mut self.timeline,
                )),
                _ => self.change_topology(),
            }
        }
    }

    /// Returns the key of the first resource.
    pub(super) fn key(&self) -> Vec<u8> {
        self.site.key(self.plan.resources[0].as_bytes())
    }

    pub(super) fn observe(&mut self) {
        self.oracle.observe(&mut self.world, &mut self.timeline);
    }

    /// Returns when an acquire that starts now must end, on the client's clock.
    pub(super) fn bound(&self, client: usize, wait: Duration) -> Instant {
        let longest = wait.max(machine::Acquire::LONGEST_TIE).saturating_add(self.plan.node_timeout);
        self.world.local_now(client).saturating_add(longest)
    }

    /// Lets a span of time pass, and looks after every step.
    pub(super) fn pass(&mut self, span: Duration) {
        let end = self.world.now().saturating_add(span);
        self.pass_until(end);
    }

    /// Nodes that are away come back on the way.
    fn pass_until(&mut self, end: Instant) {
        let back = |away: &Option<(Instant, Memory)>| away.map(|(until, _)| until);
        while let Some(next) = self.away.iter().filter_map(back).min().filter(|next| *next <= end) {
            self.steps_until(next);
            for node in 0..self.away.len() {
                if let Some((_, memory)) = self.away[node].take_if(|(until, _)| *until <= next) {
                    self.timeline
                        .note(next, Lane::Node(node), || format!("restarted with memory {memory:?}"));
                    self.site.with_servers(&mut self.world, node, |server, now| server.restart(memory, now));
                }
            }
        }
        self.steps_until(end);
    }

    fn steps_until(&mut self, end: Instant) {
        while self.world.step_until(end) {
            self.observe();
            self.check_leaders();
            if !self.oracle.violations.is_empty() {
                return;
            }
        }
        self.world.run_until(end);
    }

    pub(super) fn random_operation(&mut self) {
        let client = self.dice.index(self.plan.clients);
        if self.world.is_paused(client) || self.world.client(client).is_none() {
            return;
        }
        if self.plan.is_election {
            return self.stand(client);
        }
        match (self.oracle.held(client), self.dice.below(10)) {
            (Some(lock), 1..=6) if self.plan.has_transfers => self.detach(client, lock),
            (None, 5..=9) if self.token.is_some() => self.use_token(client),
            (Some(_), 3..=8) if self.plan.has_batches => self.release_together(client),
            (None, 0..=4) if self.plan.has_batches && !self.oracle.is_acquiring(client) => {
                self.acquire_each(client)
            }
            (Some(lock), 0..=2) => self.extend(client, lock),
            (Some(lock), 3) => self.extend_twice(client, lock),
            (Some(lock), 4..=6) => self.release(client, lock),
            (None, 0..=6) if !self.oracle.is_acquiring(client) => self.acquire(client, true),
            (_, 7) => self.cancel(client),
            (Some(lock), 8) => self.release_at_the_last_moment(client, lock),
            // It waits for its own client's lock.
            (Some(_), 9) if !self.oracle.is_acquiring(client) => self.acquire(client, true),
            (_, _) => {}
        }
        self.observe();
    }

    pub(super) fn acquire(&mut self, client: usize, with_options: bool) {
        let mut ttl = self.plan.ttl;
        // A half-open connection is given up after 2 s of silence (R11): before that a node may be missing.
        let mut wait = PATIENCE;
        let entropy = self.world.entropy();
        let mut wanted = self.plan.names();
        if wanted.len() > 1 && self.dice.chance(50) {
            let index = self.dice.index(wanted.len());
            wanted = vec![wanted.swap_remove(index)];
        }
        let mut request = redlock_core::AcquireRequest::all(wanted.clone(), entropy);
        if self.plan.has_readers && wanted.len() == 1 && self.dice.chance(60) {
            request = request.shared();
        } else if self.plan.is_fenced && self.dice.chance(85) {
            request = request.fenced();
        }
        if self.dice.chance(30) {
            request = request.watch_loss();
        }
        let mut delay = Duration::ZERO;
        if with_options {
            ttl = Duration::from_millis(self.dice.between(30, 600));
            wait = ttl.mul_f64(self.dice.below(300) as f64 / 100.0);
            if self.dice.chance(40) {
                let most = if self.plan.size == Size::Small { 200 } else { 500 };
                request = request.auto_renew(ttl.mul_f64(1.0 + self.dice.below(most) as f64 / 100.0));
            }
            if self.dice.chance(2) {
                ttl = Duration::from_millis(2);
            }
            if self.dice.chance(10) {
                request = request.attempts(u32::try_from(self.dice.between(1, 4)).unwrap_or(1));
            }
            if self.dice.chance(15) {
                // Longer than the wait, too: the first round is sent when that is over.
                delay = wait.mul_f64(self.dice.below(130) as f64 / 100.0);
            }
            if !request.is_shared() && self.dice.chance(10) {
                request = request.at_least(self.dice.up_to(ttl));
            }
        }
        self.longest_ttl = self.longest_ttl.max(ttl);
        let until = self.bound(client, wait);
        self.timeline.note(self.world.now(), Lane::Client(client), || {
            format!("acquire ttl {ttl:?} wait {wait:?} delay {delay:?}")
        });
        self.oracle.acquire(
            &mut self.world,
            client,
            request.ttl(ttl).wait(wait).delay(delay),
            entropy,
            until,
        );
    }

    /// The process is busy for a moment. Then it reads the answers to one extension and asks for another, in one turn, and
    /// perhaps it is stopped right after.
    fn extend_twice(&mut self, client: usize, lock: redlock_core::LockId) {
        self.extend(client, lock);
        self.world.pause_client(client);
        self.pass(self.plan.latency * 2 + self.plan.jitter * 2);
        self.extend(client, lock);
        self.oracle.coverage.hit("two extensions in one turn");
        if self.dice.chance(30) {
            self.world.pause_client(client);
        }
    }

    fn extend(&mut self, client: usize, lock: redlock_core::LockId) {
        let ttl = Duration::from_millis(if self.dice.chance(2) { 1 } else { self.dice.between(20, 800) });
        let until = self.world.local_now(client).saturating_add(self.plan.node_timeout);
        self.timeline.note(self.world.now(), Lane::Client(client), || format!("extend {lock:?} to {ttl:?}"));
        self.oracle.resuming(&self.world, client);
        match self.world.resume_client_with(client, |engine, now| engine.extend(lock, ttl, now)) {
            Some(Ok(operation)) => {
                self.longest_ttl = self.longest_ttl.max(ttl);
                self.oracle.asked(client, operation, Asked::Extend, until);
            }
            Some(Err(redlock_core::ExtendRefused::Because(redlock_core::ExtendErrorKind::BeyondMaxHold))) => {
                self.oracle.coverage.hit("R16 beyond max_hold");
            }
            Some(Err(redlock_core::ExtendRefused::Because(redlock_core::ExtendErrorKind::Invalid(_)))) => {
                self.oracle.coverage.hit("R12 invalid");
            }
            Some(Err(_)) | None => {}
        }
    }

    pub(super) fn release(&mut self, client: usize, lock: redlock_core::LockId) {
        self.timeline.note(self.world.now(), Lane::Client(client), || format!("release {lock:?}"));
        let until = self.world.local_now(client).saturating_add(self.plan.node_timeout);
        // The loss may be noticed by the very call: its event comes first.
        let operation = self.world.release(client, lock);
        if let Some(operation) = operation {
            self.oracle.asked(client, operation, Asked::Release, until);
        }
        self.observe();
        if operation.is_some() {
            self.oracle.released(client, lock);
        }
    }

    fn release_at_the_last_moment(&mut self, client: usize, lock: redlock_core::LockId) {
        let Some(view) = self.world.client(client).and_then(|engine| engine.lock(lock)) else { return };
        let left = view.deadline().saturating_duration_since(self.world.local_now(client));
        let early = Duration::from_micros(self.dice.below(3_000));
        self.pass(left.saturating_sub(early));
        if self.oracle.held(client) == Some(lock) {
            self.release(client, lock);
        }
    }

    fn cancel(&mut self, client: usize) {
        if let Some(operation) = self.oracle.pending(client) {
            self.timeline.note(self.world.now(), Lane::Client(client), || format!("cancel {operation:?}"));
            self.world.with_client(client, |engine, now| engine.cancel(operation, now));
        }
    }

    fn network_fault(&mut self) {
        let client = self.dice.index(self.plan.clients);
        let index = self.dice.index(self.plan.nodes);
        let node = NodeId::new(u8::try_from(index).unwrap_or(0));
        let mut link = self.world.with_network(|network, _| network.link(client, node).clone());
        let what = self.dice.below(11);
        if what >= 9 {
            return self.slow_network(client);
        }
        let bytes = self.dice.index(200);
        self.timeline.note(self.world.now(), Lane::Node(index), || {
            format!("network fault {what} with client {client}")
        });
        let server = self.site.pick_server(&self.world, index, &self.key());
        let open = self.world.network().open_connections(client);
        let connection = open.iter().filter(|(id, _)| id.node == node).max_by_key(|(_, to)| *to == server);
        let fault = match what {
            0 => Some(ConnectionFault::Reset),
            1 => Some(ConnectionFault::Strand),
            2 => Some(ConnectionFault::HalfOpen),
            3 => Some(ConnectionFault::CutAfter(Direction::ToServer, bytes)),
            4 => Some(ConnectionFault::CutAfter(Direction::ToClient, bytes)),
            _ => None,
        };
        self.world.with_network(|network, now| match (fault, connection) {
            (Some(fault), Some((connection, _))) => network.disturb(client, *connection, fault, now),
            (Some(_), None) => {}
            (None, _) => {
                match what {
                    5 => link.to_server = Flow::Held,
                    6 => link.to_client = Flow::Held,
                    7 => {
                        link.connects =
                            if bytes.is_multiple_of(2) { Connects::Refused } else { Connects::Swallowed }
                    }
                    _ => {
                        (link.to_server, link.to_client, link.connects) =
                            (Flow::Open, Flow::Open, Connects::Normal)
                    }
                }
                network.set_link(client, node, link, now);
            }
        });
    }

    /// All packets of a client take so long that an attempt may run out of validity.
    fn slow_network(&mut self, client: usize) {
        let latency = self.plan.ttl.mul_f64(self.dice.between(5, 70) as f64 / 100.0);
        self.timeline
            .note(self.world.now(), Lane::Client(client), || format!("packets take {latency:?} each way"));
        self.change_links(client, |link| link.latency = latency);
    }

    /// Changes all links of a client, from what they are in latency when all is well.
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

    fn node_fault(&mut self) {
        let index = self.dice.index(self.plan.nodes);
        let span = self.plan.ttl.mul_f64(self.dice.below(200) as f64 / 100.0);
        let what = self.dice.below(14);
        if self.away[index].is_some() {
            return;
        }
        let server = self.site.pick_server(&self.world, index, &self.key());
        self.timeline.note(self.world.now(), Lane::Node(index), || {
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
            // A clock that goes back keeps keys for longer, which is safe.
            5 if !matches!(breakage, Some(Breakage::Forgetting | Breakage::ClockJumps)) => {
                return self
                    .site
                    .with_servers(&mut self.world, index, |server, now| server.jump_clock(-50, now));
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
        self.world.with_server(server, |server, now| match (breakage, what) {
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

    /// The node comes back with an old snapshot or empty, when every lock that it has forgotten is over.
    fn lose_memory(&mut self, node: usize) {
        let (memory, what) = if self.dice.chance(50) {
            (Memory::Saved, "node restored an old snapshot")
        } else {
            (Memory::Lose, "node restarted empty")
        };
        self.oracle.coverage.hit(what);
        self.site.with_servers(&mut self.world, node, |server, _| server.stop());
        let delay = if self.plan.has_restart_guard { Duration::ZERO } else { MOST_TTL };
        self.away[node] = Some((self.world.now().saturating_add(delay), memory));
    }

    /// The clock of a node, and of a client, is corrected by running faster or slower for a while.
    fn slew(&mut self, node: usize) {
        self.oracle.coverage.hit("a clock slewed");
        let (rate, other) = (self.up_to(MOST_RATE), self.up_to(MOST_RATE));
        if self.plan.breakage != Some(Breakage::FastClocks) {
            self.site.with_servers(&mut self.world, node, |server, now| server.set_clock_rate(rate, now));
        }
        let client = self.dice.index(self.plan.clients);
        self.world.set_client_rate(client, other);
    }

    fn hang_a_minority(&mut self, span: Duration) {
        if self.plan.minority() > 0 {
            self.oracle.coverage.hit("a minority hung");
        }
        let first = self.dice.index(self.plan.nodes);
        for index in first..first + self.plan.minority() {
            self.site.with_servers(&mut self.world, index % self.plan.nodes, |server, now| {
                server.pause_for(span, now)
            });
        }
    }

    /// An operator restarts one node after the other, while work goes on.
    fn restart_in_turn(&mut self, span: Duration) {
        for node in 0..self.plan.nodes {
            if self.away[node].is_some() {
                continue;
            }
            if self.plan.is_forgetful && self.site.is_standalone(node) {
                self.lose_memory(node);
                self.pass(MOST_TTL);
            } else {
                self.site.with_servers(&mut self.world, node, |server, _| server.stop());
                self.pass(span / 2);
                self.site.with_servers(&mut self.world, node, |server, now| server.start(now));
            }
            self.random_operation();
            self.pass(span / 2);
        }
        self.oracle.coverage.hit("all nodes restarted in turn");
    }

    /// The user of one node, always the same, may not delete any more, or not set; until all is healed.
    fn revoke_permission(&mut self) {
        if self.plan.minority() == 0 || self.plan.is_aliased {
            return;
        }
        self.oracle.coverage.hit("ACL permission revoked");
        self.permission_revoked = true;
        let commands: &[&str] = if self.dice.chance(50) { &["delex", "delifeq", "eval"] } else { &["set"] };
        self.site.with_servers(&mut self.world, self.plan.nodes - 1, |server, _| {
            for command in commands {
                let error = format!("NOPERM User default has no permissions to run the '{command}' command");
                server.fail_always(command, &error);
            }
        });
    }

    /// The exception to the rule that fences grow.
    fn forget_all_and_set_clocks_back(&mut self) {
        for node in 0..self.plan.nodes {
            self.world.with_server(node, |server, now| {
                server.jump_clock(-7_200_000, now);
                server.restart(Memory::Lose, now);
            });
        }
    }

    /// Deletes the lock keys on one node or on all, sometimes just before the holder releases them.
    fn delete(&mut self) {
        if self.dice.chance(20) {
            // As good as deleting what runs out in between.
            self.oracle.coverage.hit("a clock set forward");
            let (node, ms) = (self.dice.index(self.plan.nodes), self.up_to(600).abs());
            self.site.with_servers(&mut self.world, node, |server, now| server.jump_clock(ms, now));
            return;
        }
        let nodes = if self.dice.chance(60) {
            0..self.plan.nodes
        } else {
            let node = self.dice.index(self.plan.nodes);
            node..node + 1
        };
        self.timeline
            .note(self.world.now(), Lane::World, || format!("all keys of nodes {nodes:?} are deleted"));
        for node in nodes {
            for resource in &self.plan.resources {
                let key = self.site.key(resource.as_bytes());
                self.site.with_servers(&mut self.world, node, |server, now| _ = server.remove(&key, now));
            }
        }
        let is_awake = |client: &usize| !self.world.is_paused(*client);
        let mut held =
            (0..self.plan.clients).filter(is_awake).filter_map(|it| Some((it, self.oracle.held(it)?)));
        if let Some((client, lock)) = held.next().filter(|_| self.dice.chance(50)) {
            self.release(client, lock);
        }
    }

    /// Deletes the readers' leases on some nodes, which must not let a writer in.
    fn evict_leases(&mut self) {
        for node in self.dice.index(self.plan.nodes)..self.plan.nodes {
            let leases = readers(&self.key(), self.site.is_cluster(&self.world, node));
            let server = self.site.primaries(&self.world, node, &leases)[0];
            if self.world.with_server(server, |server, now| server.remove(&leases, now)) == Some(true) {
                self.timeline.note(self.world.now(), Lane::Node(node), || "leases evicted".into());
                self.oracle.coverage.hit("leases evicted");
            }
        }
    }

    fn client_fault(&mut self) {
        let client = self.dice.index(self.plan.clients);
        self.timeline.note(self.world.now(), Lane::Client(client), || "fault".into());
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
                    self.world.jump_client_clock(client, self.plan.ttl);
                    self.oracle.allow_grace(&self.world, client);
                    // As a machine that was suspended: its timer fires first.
                    self.world.with_client(client, redlock_core::Client::handle_timeout);
                }
                2 => {
                    self.oracle.coverage.hit("a client stopped for seconds");
                    self.world.pause_client(client);
                    let span = Duration::from_millis(self.dice.between(1_000, 3_000));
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

//! The adapter scenario: tasks use the async client, with its guards and re-entrant owners. They
//! also draw the engine's `acquire_any`, `min_validity` and elections, and leave acquires and
//! adoptions undelivered.
//!
//! The faults lose no acknowledged write, so guards of one name must exclude each other after every
//! step. All tasks must end, and no lock key may remain.

mod runtime;
mod tasks;

use self::runtime::{Executor, MACHINE, Simulated};
use self::tasks::{MAX_TTLS, NAMES, Records, Worker};
use super::site::{DISTANCES, Loss, Site, Topology, distant_link};
use super::{Dice, Lane, Outcome, Rule, Timeline};
use redlock_adapter::task::Redlock;
use redlock_core::{Instant, NodeId};
use redlock_sim::{ConnectionFault, Link, Memory, World};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Longer than all waits and all work of a task together.
const END: Instant = Instant::from_secs(600);

const NODE_TIMEOUT: Duration = Duration::from_millis(60);

struct Run<'a> {
    dice: Dice<'a>,
    world: World,
    site: Site,
    executor: Executor,
    records: Rc<RefCell<Records>>,
    ttl: Duration,
}

pub(super) fn run(topology: Topology, mut dice: Dice<'_>, keep_timeline: bool) -> Outcome {
    let mut world = World::new(dice.seed());
    let nodes = topology.nodes(dice.mostly(&[1, 3, 3], &[2, 4, 5]));
    let mut site = Site::build(topology, nodes, &mut dice, &mut world);
    site.draw_acknowledgement(&world);

    let latency = Duration::from_micros(dice.pick(&[100, 1_000, 5_000]));
    let link = Link {
        latency,
        jitter: dice.up_to(latency),
        fragments: dice.chance(20),
        ..Link::default()
    };
    world.with_network(|network, now| network.set_default_link(link, now));

    let records = Rc::new(RefCell::new(Records::new(Timeline::new(keep_timeline))));
    let executor = Executor::new(&mut world);
    let ttl = Duration::from_millis(dice.between(150, 600)) * dice.mostly(&[1], &[6]);
    let mut run = Run {
        dice,
        world,
        site,
        executor,
        records,
        ttl,
    };

    if run.dice.rarely() {
        run.move_nodes_away();
    }
    run.start_workers();
    for _ in 0..run.dice.mostly(&[0, 1, 2, 3, 4], &[10]) {
        let gap = run.dice.up_to(ttl);
        run.pass(run.world.now().saturating_add(gap));
        run.inject_fault();
    }
    run.pass(END);
    run.check_final_state();

    let Run {
        executor, records, ..
    } = run;
    drop(executor);
    let Records {
        violations,
        coverage,
        timeline,
        ..
    } = records.take();
    Outcome::of(topology, violations, coverage, timeline)
}

impl Run<'_> {
    /// Makes the round trips take up to 0.8 node timeouts.
    fn move_nodes_away(&mut self) {
        // The tasks ask for up to nine tenths of the TTL as `min_validity`.
        self.ttl = self.ttl.max(NODE_TIMEOUT * 10);

        for node in (0..).map(NodeId::new).take(self.site.len()) {
            let mut link = distant_link(NODE_TIMEOUT);
            link.latency = link.latency * self.dice.pick(&DISTANCES) / 100;
            self.world
                .with_network(|network, now| network.set_link(MACHINE, node, link, now));
        }
    }

    fn start_workers(&mut self) {
        let text = || self.site.describe(&self.world);
        self.records
            .borrow_mut()
            .timeline
            .note(Instant::ZERO, Lane::World, text);

        for client in 0..self.dice.mostly(&[2], &[1, 4]) {
            let builder = Redlock::<Simulated>::builder()
                .nodes(self.site.urls())
                .key_prefix(self.site.prefix)
                .client_name(format!("client-{client}"))
                .default_ttl(self.ttl)
                .default_wait(self.ttl * 4)
                .node_timeout(NODE_TIMEOUT);
            let redlock = match builder.connect_lazy() {
                Ok(redlock) => redlock,
                Err(error) => {
                    return self
                        .records
                        .borrow_mut()
                        .violations
                        .add(Rule::Interface, error);
                }
            };

            for _ in 0..self.dice.mostly(&[1, 2], &[4]) {
                let worker = Worker {
                    client,
                    redlock: redlock.clone(),
                    dice: Dice::seeded(self.dice.seed()),
                    records: Rc::clone(&self.records),
                    ttl: self.ttl,
                };
                runtime::spawn(worker.run());
            }
        }
    }

    fn pass(&mut self, end: Instant) {
        loop {
            self.executor.step(&mut self.world, end);
            let mut records = self.records.borrow_mut();
            self.executor.note_sent(&mut records.timeline);
            records.check_exclusion();
            if self.world.now() >= end
                || self.executor.is_idle()
                || !records.violations.may_continue()
            {
                return;
            }
        }
    }

    fn inject_fault(&mut self) {
        let records = &mut *self.records.borrow_mut();
        let key = self.site.key(NAMES[0].as_bytes());
        let span = self.dice.up_to(self.ttl * 2);
        let node = self.dice.index(self.site.len());
        let server = self.site.pick_server(&self.world, node, &key);
        let fault = self.dice.below(6);

        records
            .timeline
            .note(self.world.now(), Lane::Node(node), || {
                format!("fault {fault}, server {server}, {span:?}")
            });
        records.has_fault = true;
        records.has_disconnect |= fault > 0;

        match fault {
            0 => {
                _ = self
                    .world
                    .with_server(server, |server, now| server.pause_for(span, now))
            }
            1 if super::site::is_stable(&self.world) => {
                self.world
                    .with_server(server, |server, now| server.restart(Memory::Keep, now));
            }
            1 | 2 => {
                let open = self.world.network().open_connections(MACHINE);
                if let Some((connection, _)) = open.get(self.dice.index(open.len())) {
                    let fault = self
                        .dice
                        .pick(&[ConnectionFault::Reset, ConnectionFault::HalfOpen]);
                    self.world.with_network(|network, now| {
                        network.disturb(MACHINE, *connection, fault, now)
                    });
                }
            }
            _ => {
                let loss = if self.site.is_acknowledged {
                    Loss::Possible
                } else {
                    Loss::Never
                };
                self.site.set_lags(&mut self.world, span / 10);
                let change =
                    self.site
                        .change(&mut self.world, &key, span, loss, &mut records.timeline);
                records.coverage.extend(change);
            }
        }
    }

    fn check_final_state(&mut self) {
        let Records {
            violations,
            has_disconnect,
            ..
        } = &mut *self.records.borrow_mut();
        if violations.may_continue() && !self.executor.is_idle() {
            violations.add(Rule::Interface, "a task or a driver never ends");
        }
        if !violations.may_continue() {
            return;
        }

        // Longer than a pause, a lock with the default TTL and a reservation.
        self.world.run_for(Duration::from_secs(5).max(self.ttl * 8));
        if *has_disconnect {
            // A client that closes on a dead connection cannot release its lock.
            self.world.run_for(self.ttl * MAX_TTLS);
        }

        for server in self.world.servers() {
            for name in NAMES {
                if let Some(value) = server.value(&self.site.key(name.as_bytes()), self.world.now())
                {
                    violations.add(
                        Rule::Cleanup,
                        format!("a server still has {name}: {}", value.escape_ascii()),
                    );
                }
            }
        }
    }
}

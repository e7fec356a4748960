//! A minority of the nodes stays faulty, while the others are healthy but unequally near.
//!
//! Clients take turns on one lock, and then each acquires it alone. One closes while it holds the
//! lock. Finally the [faults] spread to a majority while a client waits. The [rules] demand
//! progress throughout, because no fault ever ends.
//!
//! A run has its own servers and choices, so it can follow any scenario.

mod faults;
mod jobs;
mod rules;

use self::faults::Fault;
use self::jobs::{Job, Kind, Role, Stage};
use self::rules::Progress;
use super::oracle::Oracle;
use super::site::Site;
use super::{Dice, Lane, Outcome, Timeline};
use redlock_core::{Instant, NodeId};
use redlock_sim::{Link, World};
use std::time::Duration;

/// The one-way latencies between a client and a healthy node, in microseconds.
const LATENCIES: [u64; 5] = [100, 1_000, 2_000, 10_000, 30_000];

/// Long enough for every client to connect.
const START: Duration = Duration::from_millis(600);

#[derive(Debug)]
struct Plan {
    kind: Kind,
    ttl: Duration,
    clients: usize,
    /// The percentage of clients that poll. The other percentages count jobs.
    polling: u64,
    fenced: u64,
    short_waits: u64,
    transfers: u64,
}

#[derive(Clone, Debug)]
enum Action {
    Arrive { client: usize, role: Role },
    Extend(usize),
    Finish(usize),
    Inject { node: usize, fault: Fault },
}

struct Run<'a> {
    dice: Dice<'static>,
    plan: Plan,
    world: World,
    site: Site,
    oracle: Oracle,
    timeline: &'a mut Timeline,
    /// Sorted by time.
    agenda: Vec<(Instant, Action)>,
    jobs: Vec<Job>,
    /// The server keys of the lock.
    keys: Vec<Vec<u8>>,
    /// The nodes outside the faulty minority.
    healthy: Vec<usize>,
    /// The nodes that deny a command which releases need.
    denying_releases: Vec<usize>,
    progress: Progress,
}

/// Runs the scenario, and adds its results to those of the preceding one.
pub(super) fn run_after(mut outcome: Outcome, mut dice: Dice<'static>) -> Outcome {
    let mut world = World::new(dice.seed());
    let nodes = outcome.topology.nodes(dice.pick(&[3, 3, 5]));
    let site = Site::build(outcome.topology, nodes, &mut dice, &mut world);

    let plan = Plan {
        kind: Kind::draw(&mut dice),
        ttl: Duration::from_secs(dice.pick(&[3, 10])),
        clients: 3 + dice.index(2),
        polling: dice.pick(&[0, 0, 0, 50, 100]),
        fenced: dice.pick(&[0, 50, 100]),
        short_waits: dice.pick(&[0, 30]),
        transfers: dice.pick(&[0, 40]),
    };

    let resources: Vec<Vec<u8>> = plan.kind.names().into_iter().map(Vec::from).collect();
    let mut run = Run {
        keys: resources.iter().map(|name| site.key(name)).collect(),
        oracle: Oracle::new(&site, &world, resources, true),
        timeline: &mut outcome.timeline,
        agenda: Vec::new(),
        jobs: Vec::new(),
        healthy: (0..nodes).collect(),
        denying_releases: Vec::new(),
        progress: Progress::START,
        dice,
        plan,
        world,
        site,
    };
    run.play();

    outcome.violations.append(&mut run.oracle.violations);
    outcome.coverage.add_run(&run.oracle.coverage);
    outcome
}

impl Run<'_> {
    fn play(&mut self) -> Option<()> {
        self.timeline.note(Instant::ZERO, Lane::World, || {
            let site = self.site.describe(&self.world);
            format!("lasting faults on new servers: {site}, {:?}", self.plan)
        });
        for _ in 0..self.plan.clients {
            self.add_client()?;
        }
        self.schedule_minority_faults();

        let spread = Duration::from_millis(self.dice.pick(&[0, 300]));
        for task in 0..self.tasks() {
            let client = task % self.plan.clients;
            let role = Role::Turn {
                left: self.dice.index(3),
            };
            let delay = START + self.dice.up_to(spread);
            self.schedule(delay, Action::Arrive { client, role });
        }
        self.finish_jobs()?;

        // A client that has met contention joins the queues of a free lock too.
        for client in 0..self.plan.clients {
            self.run_job(client, Role::Turn { left: 0 })?;
        }
        self.run_job(0, Role::Closing)?;
        self.oracle.coverage.hit(self.plan.kind.feature());

        if self.plan.kind.capacity() == 1 && self.dice.chance(40) {
            self.run_job(1, Role::HolderInOutage)?;
        }
        Some(())
    }

    /// Returns how many jobs compete at first. Some clients have several.
    const fn tasks(&self) -> usize {
        self.plan.kind.capacity() + 3
    }

    fn add_client(&mut self) -> Option<usize> {
        let client = self.oracle.clients();
        for node in 0..self.site.len() {
            let latency = Duration::from_micros(self.dice.pick(&LATENCIES));
            self.set_latency(client, node, latency);
        }

        let polls = self.dice.chance(self.plan.polling);
        let config = self.site.config().wake_ups(!polls);
        self.oracle
            .add_client(&self.site, &mut self.world, config, Duration::ZERO, 0)
    }

    fn set_latency(&mut self, client: usize, node: usize, latency: Duration) {
        self.note(Lane::Client(client), || {
            format!("node {node} is {latency:?} away")
        });

        let link = Link {
            latency,
            jitter: latency / 10,
            ..Link::default()
        };
        let node = NodeId::new(u8::try_from(node).unwrap_or(0));
        self.world
            .with_network(|network, now| network.set_link(client, node, link, now));
    }

    fn note(&mut self, lane: Lane, what: impl FnOnce() -> String) {
        self.timeline.note(self.world.now(), lane, what);
    }

    fn schedule(&mut self, delay: Duration, action: Action) {
        let at = self.world.now().saturating_add(delay);
        let position = self.agenda.partition_point(|(other, _)| *other <= at);
        self.agenda.insert(position, (at, action));
    }

    fn run_job(&mut self, client: usize, role: Role) -> Option<()> {
        let delay = self.dice.up_to(Duration::from_millis(200));
        self.schedule(delay, Action::Arrive { client, role });
        self.finish_jobs()
    }

    /// Runs until no job is left. Returns `None` after a violation.
    fn finish_jobs(&mut self) -> Option<()> {
        while self.oracle.violations.is_empty() {
            let is_arrival = |(_, action): &(_, Action)| matches!(action, Action::Arrive { .. });
            let is_over = |job: &Job| job.stage == Stage::Over;
            if !self.agenda.iter().any(is_arrival) && self.jobs.iter().all(is_over) {
                return Some(());
            }
            self.step();
        }
        None
    }

    fn step(&mut self) {
        let next = self.agenda.first().map_or(Instant::MAX, |(at, _)| *at);
        if !self.world.step_until(next) {
            if self.agenda.is_empty() {
                return self.violate("progress", "jobs never end");
            }
            self.world.run_until(next);
            let (_, action) = self.agenda.remove(0);
            self.act(action);
        }

        self.check_progress();
        loop {
            // Handling an event can start an operation that ends at once.
            let events = self.oracle.observe(&mut self.world, self.timeline);
            if events.is_empty() {
                break;
            }
            for (client, event) in events {
                self.on_event(client, &event);
            }
        }
        self.record_progress();
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Arrive { client, role } => _ = self.arrive(client, role),
            Action::Extend(job) => self.extend(job),
            Action::Finish(job) => self.finish(job),
            Action::Inject { node, fault } => self.inject(node, &fault),
        }
    }
}

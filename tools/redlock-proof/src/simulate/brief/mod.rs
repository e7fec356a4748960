//! A brief fault meets one phase of a lock's life, or a key of a held lock vanishes.
//!
//! Up to three clients run one [job](jobs) each, and all stay alive. The [rules] demand that they
//! free the lock soon after the [faults], and that each release tells the truth.
//!
//! A run has its own servers and choices, so it can follow any scenario.

mod faults;
mod jobs;
mod plan;
mod rules;
mod stored;

use self::faults::Outage;
use self::jobs::{Job, Stage};
use self::plan::{Kind, Plan};
use super::oracle::Oracle;
use super::site::{Site, is_stable};
use super::{Breakage, Dice, Lane, Outcome, Timeline};
use redlock_core::{Instant, NodeId};
use redlock_sim::{Link, World};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most clients in a run: a holder and two waiters.
const CLIENTS: usize = 3;

/// Longer than a run.
const FOR_EVER: Duration = Duration::from_secs(600);

/// How long the servers are watched once the lock must be free. A client that reconnects in that
/// time revives its queue entries.
const WATCH: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
enum Action {
    Arrive(usize),
    /// The job releases its lock, or cancels its acquire.
    Finish(usize),
    Begin(Outage),
    End(Outage),
    /// One key of the first job's lock vanishes on some nodes.
    Vanish,
    Resume(usize),
}

struct Run<'a> {
    dice: Dice<'static>,
    plan: Plan,
    breakage: Option<Breakage>,
    world: World,
    site: Site,
    oracle: Oracle,
    timeline: &'a mut Timeline,
    /// Sorted by time.
    agenda: Vec<(Instant, Action)>,
    /// Each job has the client with the same index.
    jobs: Vec<Job>,
    /// The server keys of the lock, or of the semaphore's slots.
    keys: Vec<Vec<u8>>,
    /// The nodes that are faulty before the first attempt, which leaves it a bare majority.
    absent: Vec<usize>,
    /// How many outages have begun and not ended.
    outages: usize,
    /// When the last fault ended. `None` during a fault.
    healed_at: Option<Instant>,
    /// The queue entries that a migrating slot may have refused to remove, with the time at which
    /// each was last seen.
    stranded: BTreeMap<Vec<u8>, Instant>,
}

/// Runs the scenario, and adds its results to those of the preceding one.
pub(super) fn run_after(
    mut outcome: Outcome,
    mut dice: Dice<'static>,
    breakage: Option<Breakage>,
) -> Outcome {
    let mut world = World::new(dice.seed());
    let nodes = outcome.topology.nodes(dice.pick(&[1, 3, 3, 3, 5]));
    let mut site = Site::build(outcome.topology, nodes, &mut dice, &mut world);
    site.draw_acknowledgement(&world);

    let plan = Plan::draw(&mut dice);
    let resources: Vec<Vec<u8>> = plan.kind.names().iter().map(|it| Vec::from(*it)).collect();
    let mut run = Run {
        keys: resources.iter().map(|name| site.key(name)).collect(),
        oracle: Oracle::new(&site, &world, resources, !plan.loses_key),
        timeline: &mut outcome.timeline,
        agenda: Vec::new(),
        jobs: Vec::new(),
        absent: Vec::new(),
        outages: 0,
        healed_at: Some(Instant::ZERO),
        stranded: BTreeMap::new(),
        dice,
        plan,
        breakage,
        world,
        site,
    };
    run.prepare();
    run.play();

    outcome.violations.append(&mut run.oracle.violations);
    outcome.coverage.add_run(&run.oracle.coverage);
    outcome
}

impl Run<'_> {
    fn prepare(&mut self) {
        self.timeline.note(Instant::ZERO, Lane::World, || {
            let site = self.site.describe(&self.world);
            format!("a brief fault on new servers: {site}, {:?}", self.plan)
        });
        self.oracle.coverage.hit(self.plan.kind.feature());

        self.set_latencies();
        self.schedule_faults();
        self.schedule_jobs();

        // The other clients start as their jobs arrive, so a fault can meet their handshakes.
        let connected = self.dice.pick(&[1, CLIENTS, CLIENTS]);
        self.add_clients(connected.min(self.jobs.len()));

        // A job would not wait beside a free slot.
        if self.plan.kind == Kind::Semaphore && self.plan.phase.has_waiters() {
            self.occupy_other_slots();
        }
    }

    /// Gives each link its own latency, so that nodes can order two waiters differently.
    fn set_latencies(&mut self) {
        for client in 0..CLIENTS {
            for node in 0..self.site.len() {
                let latency = self.plan.latency / self.dice.pick(&[1, 1, 2, 5]);
                self.change_link(client, node, |link| {
                    link.latency = latency;
                    link.jitter = latency / 10;
                });
            }
        }
    }

    fn change_link(&mut self, client: usize, node: usize, change: impl FnOnce(&mut Link)) {
        let node = NodeId::new(u8::try_from(node).unwrap_or(0));
        let mut link = self.world.network().link(client, node).clone();
        change(&mut link);
        self.world
            .with_network(|network, now| network.set_link(client, node, link, now));
    }

    /// Adds clients until there are `count`.
    fn add_clients(&mut self, count: usize) {
        for client in self.oracle.clients()..count {
            let polls = self.dice.chance(15);
            let config = self.site.config().wake_ups(!polls);
            let config = config.client_name(stored::client_name(client));
            self.oracle
                .add_client(&self.site, &mut self.world, config, Duration::ZERO, 0);
        }
    }

    fn occupy_other_slots(&mut self) {
        for key in &self.keys[1..] {
            for node in 0..self.site.len() {
                let primary = self.site.primaries(&self.world, node, key)[0];
                self.world.with_server(primary, |server, now| {
                    server.put(key, b"other", Some(FOR_EVER), now);
                });
            }
        }
    }

    fn note(&mut self, lane: Lane, what: impl FnOnce() -> String) {
        self.timeline.note(self.world.now(), lane, what);
    }

    fn schedule(&mut self, delay: Duration, action: Action) {
        let at = self.world.now().saturating_add(delay);
        let position = self.agenda.partition_point(|(other, _)| *other <= at);
        self.agenda.insert(position, (at, action));
    }

    fn play(&mut self) {
        while self.oracle.violations.is_empty() {
            let next = self
                .agenda
                .first()
                .map_or_else(|| self.end(), |(at, _)| *at);
            if !self.world.step_until(next) {
                self.world.run_until(next);
                if self.agenda.is_empty() {
                    return self.check_end();
                }
                let (_, action) = self.agenda.remove(0);
                self.act(action);
            }
            self.observe();
        }
    }

    /// Returns when the run ends, once its agenda is empty.
    fn end(&self) -> Instant {
        let latest = self.jobs.iter().try_fold(Instant::ZERO, |latest, job| {
            Some(latest.max(self.cleanup_deadline(job)?))
        });
        latest.map_or(Instant::ZERO.saturating_add(FOR_EVER), |latest| {
            latest.saturating_add(WATCH).max(self.world.now())
        })
    }

    fn check_end(&mut self) {
        self.observe();

        if let Some(index) = self.jobs.iter().position(|job| job.stage != Stage::Over) {
            self.violate("time", format!("job {index} never ends"));
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Arrive(job) => _ = self.arrive(job),
            Action::Finish(job) => self.finish(job),
            Action::Begin(outage) => self.begin_outage(&outage),
            Action::End(outage) => self.end_outage(&outage),
            Action::Vanish => self.remove_key(),
            Action::Resume(client) => {
                self.oracle.resuming(&self.world, client);
                self.world.resume_client(client);
            }
        }
    }

    fn observe(&mut self) {
        for (client, event) in self.oracle.observe(&mut self.world, self.timeline) {
            self.on_event(client, &event);
        }

        if self.outages > 0 || !is_stable(&self.world) {
            self.healed_at = None;
        } else if self.healed_at.is_none() {
            self.healed_at = Some(self.world.now());
            self.on_healed();
        }

        self.record_quorums();
        self.record_stranded_entries();
        self.check_cleanup();
    }
}

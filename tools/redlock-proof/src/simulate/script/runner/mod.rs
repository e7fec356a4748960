//! Executes a script, and checks the rules after every step.

mod faults;
mod jobs;

use super::health::Health;
use super::job::{Job, Stage};
use super::rules::Watch;
use super::stored::Stored;
use super::timing::Timing;
use super::{FOR_EVER, Fault, Kind, Moment, Phase, SHORT_NODE_TIMEOUT, Script};
use crate::simulate::oracle::{Mark, Oracle};
use crate::simulate::site::Site;
use crate::simulate::{Breakage, Dice, Lane, Outcome, Rule, Timeline};
use redlock_core::{ConfigBuilder, Instant, NodeId};
use redlock_sim::{Imitation, Link, World};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const SHORT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long a run goes on after its last job, fault and `at_least` period. A client that reconnects
/// in that time revives its queue entries.
const WATCH: Duration = Duration::from_secs(3);

/// The operands are indices of jobs or faults, except for the client that resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Arrive(usize),
    /// The job has held its lock for long enough.
    EndHold(usize),
    Stop(usize),
    UseToken(usize),
    Begin(usize),
    /// The fault acts again. This does not keep the run going.
    Repeat(usize),
    End(usize),
    Resume(usize),
}

/// An action that is scheduled when a job reaches a phase.
struct Trigger {
    delay: Duration,
    action: Action,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    /// When its handshakes are complete, if the nodes are healthy.
    pub(super) ready_at: Instant,
    /// Whether it has closed, exited or crashed.
    pub(super) is_gone: bool,
}

pub(super) struct Run<'a> {
    pub(super) script: &'a Script,
    breakage: Option<Breakage>,
    pub(super) world: World,
    pub(super) site: Site,
    pub(super) oracle: Oracle,
    timeline: Timeline,
    /// Sorted by time.
    agenda: VecDeque<(Instant, Action)>,
    triggers: BTreeMap<(usize, Phase), Vec<Trigger>>,
    /// When the latest job or fault changed.
    active_at: Instant,
    pub(super) timing: Timing,
    /// The clients that have started.
    pub(super) clients: Vec<Process>,
    /// One for each job of the script.
    pub(super) jobs: Vec<Job>,
    /// The job of each acquire and adoption.
    pub(super) owners: BTreeMap<Mark, usize>,
    pub(super) health: Health,
    /// Whether the latest change of a deployment promotes a replica.
    is_failing_over: bool,
    pub(super) stored: Stored,
    pub(super) watch: Watch,
}

pub(in crate::simulate) fn run(
    script: &Script,
    breakage: Option<Breakage>,
    keep_timeline: bool,
) -> Outcome {
    let mut run = Run::new(script, breakage, keep_timeline);
    run.prepare();
    run.play();

    let mut outcome = Outcome::new(script.site.topology, run.oracle, run.timeline);
    if keep_timeline || !outcome.violations.is_empty() {
        outcome.script = Some(script.to_string());
    }
    outcome
}

/// Returns the name under which the coverage counts a kind of lock on an imitated product.
const fn imitation_feature(imitation: Imitation, kind: Kind) -> &'static str {
    match (imitation, kind) {
        (Imitation::Dragonfly, Kind::Exclusive) => "Dragonfly: exclusive",
        (Imitation::Dragonfly, Kind::Shared) => "Dragonfly: shared",
        (Imitation::Dragonfly, Kind::MultiKey { .. }) => "Dragonfly: multi-key",
        (Imitation::Dragonfly, Kind::Semaphore { .. }) => "Dragonfly: semaphore",
        (Imitation::Dragonfly, Kind::Election) => "Dragonfly: election",
    }
}

impl<'a> Run<'a> {
    fn new(script: &'a Script, breakage: Option<Breakage>, keep_timeline: bool) -> Self {
        let plan = &script.site;
        let mut dice = Dice::seeded(plan.seed);
        let mut world = World::new(dice.seed());
        let mut site = Site::build(plan.topology, plan.nodes, &mut dice, &mut world);
        if site.imitation == Some(Imitation::Dragonfly) {
            site.use_other_database(&mut world);
        }
        if plan.may_acknowledge {
            site.draw_acknowledgement(&world);
        }

        let names: Vec<Vec<u8>> = script.kind.names().into_iter().map(Vec::from).collect();
        let keys = names.iter().map(|name| site.key(name)).collect();

        // The data alone would show neither a refusal nor a repair that its release follows at once.
        let mut faults = script.faults.iter();
        let loses_key = faults.any(|spec| matches!(spec.fault, Fault::Vanish { .. }));
        for server in 0..world.servers().len() {
            world.with_server(server, |server, _| {
                server.keep_log(loses_key);
                server.keep_deleted();
            });
        }

        Self {
            script,
            breakage,
            oracle: Oracle::new(&site, &world, names, !loses_key),
            timeline: Timeline::new(keep_timeline),
            agenda: VecDeque::new(),
            triggers: BTreeMap::new(),
            active_at: Instant::ZERO,
            timing: Timing::default(),
            clients: Vec::new(),
            jobs: script.jobs.iter().map(Job::new).collect(),
            owners: BTreeMap::new(),
            health: Health::new(guard_times(script, &site, &world)),
            is_failing_over: false,
            stored: Stored::new(&site, &world, keys),
            watch: Watch::default(),
            world,
            site,
        }
    }

    fn prepare(&mut self) {
        let script = self.script;
        self.timeline.note(Instant::ZERO, Lane::World, || {
            self.site.describe(&self.world)
        });
        self.oracle.coverage.extend(script.features.iter().copied());
        if let Some(imitation) = self.site.imitation {
            self.oracle
                .coverage
                .hit(imitation_feature(imitation, script.kind));
        }
        match self.config().build() {
            Ok(config) => self.timing = Timing::new(script, &config, self.site.is_acknowledged),
            Err(error) => self.violate(Rule::Interface, error),
        }

        for name in script.kind.taken_names() {
            let key = self.site.key(name.as_bytes());
            for node in 0..self.site.len() {
                self.put(node, &key, b"other", FOR_EVER * 2);
            }
        }

        for (client, spec) in script.site.clients.iter().enumerate() {
            for (node, link) in spec.links.iter().enumerate() {
                self.change_link(client, node, |it| it.clone_from(link));
            }
        }
        if let Some(last) = script.site.clients.iter().rposition(|it| !it.starts_late) {
            self.start_client(last);
        }

        for (index, spec) in script.faults.iter().enumerate() {
            self.schedule_at(spec.start, Action::Begin(index));
        }
        for (index, spec) in script.jobs.iter().enumerate() {
            self.schedule_at(spec.start, Action::Arrive(index));
            if let Some(stop) = spec.stop {
                self.schedule_at(stop, Action::Stop(index));
            }
        }
    }

    fn config(&self) -> ConfigBuilder {
        let config = self.site.config().default_ttl(self.script.ttl);
        if !self.script.site.has_short_timeouts {
            return config;
        }
        config
            .node_timeout(SHORT_NODE_TIMEOUT)
            .retry_delay(SHORT_RETRY_DELAY, SHORT_RETRY_DELAY * 2)
    }

    /// Starts a client, and all before it, because the world numbers them in that order.
    fn start_client(&mut self, last: usize) {
        for client in self.clients.len()..=last {
            let polls =
                self.script.site.clients[client].polls || self.breakage == Some(Breakage::Polling);
            let config = self.config().wake_ups(!polls);
            self.oracle
                .add_client(&self.site, &mut self.world, config, Duration::ZERO, 0);
            self.clients.push(Process {
                ready_at: self.world.now().saturating_add(self.timing.connect()),
                is_gone: false,
            });
        }
    }

    fn change_link(&mut self, client: usize, node: usize, change: impl FnOnce(&mut Link)) {
        let node = NodeId::new(u8::try_from(node).unwrap_or(0));
        let mut link = self.world.network().link(client, node).clone();
        change(&mut link);
        self.world
            .with_network(|network, now| network.set_link(client, node, link, now));
    }

    fn put(&mut self, node: usize, key: &[u8], value: &[u8], ttl: Duration) {
        let primary = self.site.primaries(&self.world, node, key)[0];
        self.world.with_server(primary, |server, now| {
            server.put(key, value, Some(ttl), now);
        });
    }

    /// Records that a job or a fault has changed.
    fn note(&mut self, lane: Lane, what: impl FnOnce() -> String) {
        self.active_at = self.world.now();
        self.timeline.note(self.world.now(), lane, what);
    }

    fn schedule(&mut self, delay: Duration, action: Action) {
        if delay < FOR_EVER {
            let at = self.world.now().saturating_add(delay);
            let position = self.agenda.partition_point(|(other, _)| *other <= at);
            self.agenda.insert(position, (at, action));
        }
    }

    fn schedule_at(&mut self, moment: Moment, action: Action) {
        match moment {
            Moment::At(delay) => self.schedule(delay, action),
            Moment::After { job, phase, delay } => {
                let triggers = self.triggers.entry((job, phase)).or_default();
                triggers.push(Trigger { delay, action });
            }
        }
    }

    /// Starts what the script ties to this phase of a job, or to an earlier one.
    fn reach(&mut self, job: usize, reached: Phase) {
        let phases = [Phase::Arrival, Phase::Grant, Phase::Finish, Phase::End];
        for phase in phases.into_iter().filter(|phase| *phase <= reached) {
            for trigger in self.triggers.remove(&(job, phase)).unwrap_or_default() {
                // Only a fault precedes the job's own call.
                if trigger.delay.is_zero() && matches!(trigger.action, Action::Begin(_)) {
                    self.act(trigger.action);
                } else {
                    self.schedule(trigger.delay, trigger.action);
                }
            }
        }
    }

    fn play(&mut self) {
        while self.oracle.violations.may_continue() {
            let end = self.end();
            let next = self.agenda.front().map_or(end, |(at, _)| end.min(*at));
            let has_stepped = self.world.step_until(next);
            if !has_stepped {
                self.world.run_until(next);
            }

            // The jobs and the stored data are still those of the time since the last step.
            self.check_elapsed_time();
            if !has_stepped && next == end {
                return self.check_end();
            }
            if !has_stepped && let Some((_, action)) = self.agenda.pop_front() {
                self.act(action);
            }
            self.observe();
        }
    }

    /// Returns when the run ends, unless a job or a fault changes first.
    fn end(&self) -> Instant {
        let is_due = |(_, action): &(_, Action)| !matches!(action, Action::Repeat(_));
        if self.agenda.iter().any(is_due) || self.jobs.iter().any(|job| job.stage != Stage::Over) {
            return Instant::ZERO.saturating_add(FOR_EVER);
        }

        let at_least = self.script.jobs.iter().map(|job| job.at_least).max();
        self.active_at
            .saturating_add(at_least.unwrap_or_default() + WATCH)
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Arrive(job) => self.arrive(job),
            Action::EndHold(job) => self.end_hold(job),
            Action::Stop(job) => self.finish(job),
            Action::UseToken(job) => self.use_token(job),
            Action::Begin(fault) => self.begin_fault(fault),
            Action::Repeat(fault) => self.repeat_fault(fault),
            Action::End(fault) => self.end_fault(fault),
            Action::Resume(client) => {
                self.oracle.resuming(&self.world, client);
                self.world.resume_client(client);
            }
        }
    }

    fn observe(&mut self) {
        self.follow_change();
        self.stored.update(&self.world);
        self.record_state();

        // Handling an event can start an operation that ends at once.
        loop {
            let events = self.oracle.observe(&mut self.world, &mut self.timeline);
            if events.is_empty() {
                return;
            }
            for (client, event) in events {
                self.on_event(client, &event);
            }
        }
    }
}

/// Returns for how long the clients' restart guard ignores a server of each node.
fn guard_times(script: &Script, site: &Site, world: &World) -> Vec<Duration> {
    if !site.has_guard {
        return vec![Duration::ZERO; site.len()];
    }

    let of_node = |node| site.latest_guard_end(world, node, script.ttl);
    (0..site.len()).map(of_node).collect()
}

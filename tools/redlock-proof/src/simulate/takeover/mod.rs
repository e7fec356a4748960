//! Clients with the default settings, on servers that [lose a held lock](losses).
//!
//! No [rival](rivals) may get the lock before a deadline that its holder has reported, even if the
//! holder has reported the loss since (R25, R37).

mod losses;
mod rivals;

use self::losses::{Loss, Partition};
use super::oracle::{OperationKind, Oracle};
use super::site::Site;
use super::{Breakage, Dice, Lane, Outcome, Rule, Timeline, Topology};
use redlock_core::{AcquireRequest, Config, Event, Instant, LockId, NodeId, OperationId};
use redlock_sim::{Connects, Flow, Link, World};
use std::collections::BTreeSet;
use std::time::Duration;

const HOLDER: usize = 0;
const NAMES: [&str; 2] = ["a", "{a}1"];

/// A TTL that outlasts the time for which a new client waits for a new server.
const LONG_TTL: Duration = Duration::from_secs(30);

/// The time in which a holder reconnects after a restart, and restores its key.
const RESTORATION: Duration = Duration::from_secs(4);

/// What the holder does from the loss of its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    Running,
    Paused,
    Detached,
    /// It reaches no server.
    CutOff,
}

struct Run<'a> {
    dice: Dice<'a>,
    world: World,
    site: Site,
    oracle: Oracle,
    timeline: Timeline,
    loss: Loss,
    holder: Holder,
    ttl: Duration,
    is_shared: bool,
    /// How many of the [`NAMES`] the holder takes.
    names: usize,
    held: Option<LockId>,
    /// The latest deadline that the holder has reported.
    deadline: Instant,
    /// The end of the holder's `at_least` period.
    kept_until: Instant,
    partition: Option<Partition>,
    has_restarted_sentinels: bool,
    /// The acquires of other names that have no result yet, each with its client.
    bystanders: BTreeSet<(usize, OperationId)>,
    rival_grants: usize,
}

pub(super) fn run(
    topology: Topology,
    mut dice: Dice<'_>,
    breakage: Option<Breakage>,
    keep_timeline: bool,
) -> Outcome {
    let mut world = World::new(dice.seed());
    let loss = Loss::draw(topology, &mut dice);
    let mut site = if loss == Loss::MovedEndpoint {
        Site::behind_endpoints(1, &mut dice, &mut world)
    } else {
        let nodes = topology.nodes(dice.mostly(&[1, 1, 3], &[2, 5]));
        Site::build(topology, nodes, &mut dice, &mut world)
    };

    site.has_guard = true;
    break_assumption(&mut site, &mut world, breakage);

    // The oracle's own rules expect the servers to keep their keys.
    let oracle = Oracle::new(&site, &world, NAMES.map(Vec::from).into(), false);
    let is_shared = dice.chance(25);
    let mut holders = vec![
        Holder::Running,
        Holder::Running,
        Holder::Paused,
        Holder::CutOff,
    ];
    holders.extend((!is_shared).then_some(Holder::Detached));

    let mut run = Run {
        loss,
        holder: dice.pick(&holders),
        ttl: dice.pick(&[Config::DEFAULT_TTL, Config::DEFAULT_TTL, LONG_TTL]),
        is_shared,
        names: if is_shared { 1 } else { dice.pick(&[1, 1, 2]) },
        dice,
        world,
        site,
        oracle,
        timeline: Timeline::new(keep_timeline),
        held: None,
        deadline: Instant::ZERO,
        kept_until: Instant::ZERO,
        partition: None,
        has_restarted_sentinels: false,
        bystanders: BTreeSet::new(),
        rival_grants: 0,
    };

    run.play();
    Outcome::new(topology, run.oracle, run.timeline)
}

fn break_assumption(site: &mut Site, world: &mut World, breakage: Option<Breakage>) {
    if breakage == Some(Breakage::HiddenPromotions) {
        site.with_data_servers(world, |server, _| server.hide_history());
    }

    for node in 0..site.len() {
        if breakage == Some(Breakage::FalseDurability) {
            site.add_option(node, "durable=true");
        } else if breakage == Some(Breakage::IgnoredEvictions) {
            site.add_option(node, "eviction=allow");
        }
    }
}

impl Run<'_> {
    fn play(&mut self) -> Option<()> {
        self.prepare_loss();
        self.timeline.note(Instant::ZERO, Lane::World, || {
            let site = self.site.describe(&self.world);
            format!("{:?}, {:?}, {site}", self.loss, self.holder)
        });
        let latency = Duration::from_micros(self.dice.pick(&[100, 2_000, 20_000]));
        let link = Link {
            latency,
            jitter: latency / 4,
            ..Link::default()
        };
        self.world
            .with_network(|network, now| network.set_default_link(link, now));

        self.add_client()?;
        let mut idle = None;
        if !self.covers_new_rivals() || self.dice.chance(40) {
            idle = Some(self.add_client()?);
        }
        self.pass(Duration::from_secs(3));
        self.set_policy_late();

        self.hold()?;
        if let Some(rival) = idle.take_if(|_| self.dice.chance(50)) {
            self.compete(rival);
        }
        self.pass_up_to(self.ttl / 2);

        self.disable_holder();
        self.lose_lock()?;
        if self.loss == Loss::Crash && self.holder == Holder::Running && self.dice.chance(40) {
            self.drop_restored_lock();
        }
        self.let_rivals_arrive(idle)?;
        self.check_rivals();
        self.check_settled_server()
    }

    fn add_client(&mut self) -> Option<usize> {
        let config = self.site.config();
        self.oracle
            .add_client(&self.site, &mut self.world, config, Duration::ZERO, 0)
    }

    fn hold(&mut self) -> Option<()> {
        self.stall_replicas();

        let entropy = self.world.entropy();
        let request = AcquireRequest::all(NAMES.into_iter().take(self.names), entropy);
        let request = self.add_options(request.ttl(self.ttl), self.is_shared);
        let at_least = request.named_at_least();
        self.acquire(HOLDER, request, entropy)?;
        self.pass(Duration::from_millis(500));

        self.kept_until = self.world.now().saturating_add(at_least);
        self.held.map(drop)
    }

    fn disable_holder(&mut self) {
        match (self.holder, self.held) {
            (Holder::Paused, _) => {
                self.count("takeover: holder paused");
                self.world.pause_client(HOLDER);
            }
            (Holder::Detached, Some(lock)) => {
                self.count("takeover: holder detached");
                self.oracle.detach(&mut self.world, HOLDER, lock);
            }
            (Holder::CutOff, _) => {
                self.count("takeover: holder cut off");
                for node in (0..).map(NodeId::new).take(self.site.len()) {
                    let link = Link {
                        to_server: Flow::Lost,
                        to_client: Flow::Lost,
                        connects: Connects::Swallowed,
                        ..Link::default()
                    };
                    self.world
                        .with_network(|network, now| network.set_link(HOLDER, node, link, now));
                }
            }
            (Holder::Running | Holder::Detached, _) => {}
        }
    }

    /// Ends the holder's work, so that its deadline no longer counts.
    fn release(&mut self, lock: LockId) {
        self.held = None;
        self.deadline = Instant::ZERO;
        if let Some(operation) = self.world.release(HOLDER, lock) {
            self.oracle
                .started(HOLDER, operation, OperationKind::Release, Instant::MAX);
        }
        self.oracle.released(HOLDER, lock);
    }

    /// Checks that a holder releases the key that it has restored when it drops its guard.
    fn drop_restored_lock(&mut self) {
        self.pass(RESTORATION);
        let Some(lock) = self.held.take_if(|lock| !self.world.is_held(HOLDER, *lock)) else {
            return;
        };

        self.deadline = Instant::ZERO;
        self.oracle.drop_lost(&mut self.world, HOLDER, lock);
        self.pass(Duration::from_secs(1));

        // The guard still keeps every rival from setting the key.
        let key = self.site.key(NAMES[0].as_bytes());
        let has_key = |node| {
            let primary = self.site.primaries(&self.world, node, &key)[0];
            let value = self.world.servers()[primary].value(&key, self.world.now());
            value.is_some()
        };
        if self.world.now() > self.kept_until && (0..self.site.len()).any(has_key) {
            let text = format!("a restored key is left at {:?}", self.world.now());
            self.oracle.violations.add(Rule::Cleanup, text);
        }
    }

    fn add_options(&mut self, mut request: AcquireRequest, is_shared: bool) -> AcquireRequest {
        if is_shared {
            request = request.shared();
        } else if self.dice.chance(25) {
            request = request.fenced();
        }
        if !is_shared && self.dice.chance(15) {
            request = request.at_least(Config::DEFAULT_TTL);
        }
        if self.dice.chance(25) {
            request = request.watch_loss();
        }
        request
    }

    fn acquire(
        &mut self,
        client: usize,
        request: AcquireRequest,
        entropy: [u8; 16],
    ) -> Option<OperationId> {
        self.timeline
            .note(self.world.now(), Lane::Client(client), || {
                format!("{request:?}")
            });
        self.oracle
            .acquire(&mut self.world, client, request, entropy, Instant::MAX)
    }

    /// Adds a branch to the timeline and the coverage table.
    fn count(&mut self, branch: &'static str) {
        self.timeline
            .note(self.world.now(), Lane::World, || branch.into());
        self.oracle.coverage.hit(branch);
    }

    fn pass_up_to(&mut self, longest: Duration) {
        let span = self.dice.up_to(longest);
        self.pass(span);
    }

    fn pass(&mut self, span: Duration) {
        let end = self.world.now().saturating_add(span);
        self.observe();
        while self.oracle.violations.may_continue() && self.world.step_until(end) {
            self.observe();
        }
        self.world.run_until(end);
    }

    fn observe(&mut self) {
        self.enforce_partition();

        for (client, event) in self.oracle.observe(&mut self.world, &mut self.timeline) {
            if let Event::Acquired {
                operation, lock, ..
            } = event
            {
                self.on_grant(client, operation, lock);
            }
        }

        if let Some(lock) = self.held
            && self.world.is_held(HOLDER, lock)
            && let Some(view) = self.world.client(HOLDER).and_then(|it| it.lock(lock))
        {
            self.deadline = self.deadline.max(view.deadline());
        }
    }

    fn on_grant(&mut self, client: usize, operation: OperationId, lock: LockId) {
        if client == HOLDER {
            self.held = Some(lock);
            return;
        }
        if self.bystanders.remove(&(client, operation)) {
            return;
        }

        self.rival_grants += 1;
        if self.world.now() < self.deadline {
            let text = format!("client {client} got the lock before {:?}", self.deadline);
            self.oracle.violations.add(Rule::Exclusion, text);
        }
        self.check_exclusion_of_rivals();
    }
}

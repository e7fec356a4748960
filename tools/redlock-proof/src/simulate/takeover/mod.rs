//! Clients with the default settings, on servers that [lose a held lock](losses).
//!
//! No [rival](rivals) may get the lock before a deadline that its holder has reported, even if the
//! holder has reported the loss since (R25, R37). Each run goes on with an
//! [old eviction](old_evictions), and some end with a [crowd](crowds).

mod crowds;
mod losses;
mod old_evictions;
mod rivals;

use self::losses::{Loss, Partition};
use super::oracle::{OperationKind, Oracle};
use super::site::Site;
use super::{Breakage, Dice, Lane, Outcome, Rule, Timeline, Topology};
use redlock_core::{AcquireRequest, Config, Event, Instant, LockId, NodeId, OperationId};
use redlock_sim::{Connects, Flow, Imitation, Link, World};
use std::collections::BTreeSet;
use std::time::Duration;

const HOLDER: usize = 0;
const NAMES: [&str; 2] = ["a", "{a}1"];

/// A TTL that outlasts the time for which a new client waits for a new server.
const LONG_TTL: Duration = Duration::from_secs(30);

/// An `at_least` that outlasts every guard of either TTL, as that of a cron job does.
const LONG_AT_LEAST: Duration = Duration::from_secs(50);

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
    breakage: Option<Breakage>,
    /// For how long the holder and its rivals rely on a key without a reply.
    lease: Duration,
    /// Whether the lease comes from `at_least` without renewal, instead of from the TTL.
    is_unrenewed: bool,
    /// The `at_least` of the holder, and of some rivals.
    at_least: Duration,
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
    denies_dates: bool,
    /// The nodes that each client has last reported as quarantined.
    quarantined: BTreeSet<(usize, NodeId)>,
    /// The acquires of other names that have no result yet, each with its client.
    bystanders: BTreeSet<(usize, OperationId)>,
    /// Like `bystanders`, for those that a guard may refuse.
    refusable: BTreeSet<(usize, OperationId)>,
    /// The callers of a semaphore that may end with an outage, but must not find it busy.
    early_searches: BTreeSet<(usize, OperationId)>,
    rival_grants: usize,
}

pub(super) fn run(
    topology: Topology,
    mut dice: Dice<'_>,
    breakage: Option<Breakage>,
    keep_timeline: bool,
) -> Outcome {
    let mut world = World::new(dice.seed());
    let mut loss = Loss::draw(topology, &mut dice);
    if breakage == Some(Breakage::HiddenLoads) {
        loss = Loss::Snapshot;
    }
    let mut site = if loss == Loss::MovedEndpoint {
        Site::behind_endpoints(1, &mut dice, &mut world)
    } else {
        let nodes = topology.nodes(dice.mostly(&[1, 1, 3], &[2, 5]));
        Site::build(topology, nodes, &mut dice, &mut world)
    };

    site.has_guard = true;
    break_assumption(&mut site, &mut world, breakage);

    // The oracle's own rules expect the servers to keep their keys.
    let mut oracle = Oracle::new(&site, &world, NAMES.map(Vec::from).into(), false);
    oracle.facts.stores_dates = true;

    let is_shared = dice.chance(25);
    // Only a long lock depends on the keys that a server has loaded.
    let is_long = dice.chance(if loss == Loss::Snapshot { 75 } else { 33 });
    let lease = if is_long {
        LONG_TTL
    } else {
        Config::DEFAULT_TTL
    };
    let at_least = dice.pick(&[
        Duration::ZERO,
        Duration::ZERO,
        Config::DEFAULT_TTL,
        LONG_AT_LEAST,
    ]);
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
        breakage,
        lease,
        is_unrenewed: is_long && !is_shared && dice.chance(30),
        at_least: if is_shared { Duration::ZERO } else { at_least },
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
        denies_dates: false,
        quarantined: BTreeSet::new(),
        bystanders: BTreeSet::new(),
        refusable: BTreeSet::new(),
        early_searches: BTreeSet::new(),
        rival_grants: 0,
    };

    run.play();
    Outcome::new(topology, run.oracle, run.timeline)
}

fn break_assumption(site: &mut Site, world: &mut World, breakage: Option<Breakage>) {
    if breakage == Some(Breakage::HiddenPromotions) {
        site.with_data_servers(world, |server, _| server.hide_history());
    } else if breakage == Some(Breakage::HiddenLoads) {
        site.with_data_servers(world, |server, _| server.imitate(Imitation::Dragonfly));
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
        self.evict_earlier();

        self.hold()?;
        if let Some(rival) = idle.take_if(|_| self.dice.chance(50)) {
            self.compete(rival);
        }
        self.pass_up_to(self.lease / 2);

        self.disable_holder();
        self.lose_lock()?;
        if matches!(self.loss, Loss::Crash | Loss::Snapshot)
            && self.holder == Holder::Running
            && self.dice.chance(40)
        {
            self.drop_restored_lock();
        }
        self.let_rivals_arrive(idle)?;
        self.check_rivals();

        // Only Sentinels show the age of a hidden promotion.
        if self.site.hides_history && self.has_restarted_sentinels {
            return Some(());
        }
        self.check_settled_server()?;
        self.check_old_eviction()?;
        self.check_crowd()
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
        let request = self.add_options(request, self.is_shared);
        let mut request = self.add_lease(request, self.at_least);
        if self.breakage == Some(Breakage::TrustedAtLeast) && !self.is_shared {
            request = request.no_renewal().at_least(LONG_AT_LEAST);
        }

        let at_least = request.named_at_least();
        if self.is_unrenewed {
            self.count("takeover: at_least without renewal");
        } else if at_least > self.lease && self.loss.is_promotion() {
            self.count("takeover: long at_least in a failover");
        }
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

    /// Gives a request the run's lease. A renewed lock also gets `at_least`.
    fn add_lease(&self, request: AcquireRequest, at_least: Duration) -> AcquireRequest {
        if self.is_unrenewed {
            request.no_renewal().at_least(self.lease)
        } else {
            request.ttl(self.lease).at_least(at_least)
        }
    }

    fn add_options(&mut self, mut request: AcquireRequest, is_shared: bool) -> AcquireRequest {
        if is_shared {
            request = request.shared();
        } else if self.dice.chance(25) {
            request = request.fenced();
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
        // The steps since a critical violation were not observed, so further ones would be false.
        if !self.oracle.violations.may_continue() {
            return;
        }
        self.enforce_partition();

        for (client, event) in self.oracle.observe(&mut self.world, &mut self.timeline) {
            if let Event::Acquired {
                operation, lock, ..
            } = event
            {
                self.on_grant(client, operation, lock);
            } else if let Event::AcquireFailed { operation, error } = event {
                if error.is_no_quorum() && self.early_searches.contains(&(client, operation)) {
                    self.bystanders.remove(&(client, operation));
                }
            } else if let Event::NodeQuarantined { node, .. } = event {
                self.quarantined.insert((client, node));
            } else if let Event::QuarantineOver { node } = event {
                self.quarantined.remove(&(client, node));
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
        let acquire = (client, operation);
        if self.bystanders.remove(&acquire) || self.refusable.remove(&acquire) {
            return;
        }
        if client == HOLDER {
            self.held = Some(lock);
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

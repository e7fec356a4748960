//! Clients with the default settings, on servers that lose a held lock in a crash or a failover.
//!
//! No rival may get the lock before a deadline that its holder has reported, even if the holder has
//! reported the loss since. R25 promises that unless the rival is new, and cannot learn of the loss.

use super::oracle::{OperationKind, Oracle};
use super::site::Site;
use super::{Dice, Lane, Outcome, Rule, Timeline, Topology};
use redlock_core::{AcquireRequest, Config, Event, Instant, LockId, OperationId};
use redlock_sim::topology::Step;
use redlock_sim::{ConnectionFault, Link, Memory, World};
use std::time::Duration;

const HOLDER: usize = 0;
const NAMES: [&str; 2] = ["a", "{a}1"];

/// How long the simulated Sentinels wait before they replace a silent primary.
const DOWN_AFTER: Duration = Duration::from_secs(5);

/// The longest time from a server's return until every client has seen it: two backoffs (R23), and
/// a routine refresh of the slot map.
const NOTICE: Duration = Duration::from_secs(16);

/// How the servers lose the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// Every server crashes without persistence.
    Crash,
    /// The holder is cut off together with its primary, which the others replace.
    CutOff,
    /// A hostname moves to a replica that has long been up, as on a managed service.
    MovedEndpoint,
}

struct Run<'a> {
    dice: Dice<'a>,
    world: World,
    site: Site,
    oracle: Oracle,
    timeline: Timeline,
    ttl: Duration,
    is_shared: bool,
    held: Option<LockId>,
    /// The latest deadline that the holder has reported.
    deadline: Instant,
    /// The primary that only the holder can reach.
    cut_off: Option<usize>,
    rival_grants: usize,
}

pub(super) fn run(topology: Topology, mut dice: Dice<'_>, keep_timeline: bool) -> Outcome {
    let mut world = World::new(dice.seed());
    let loss = match topology {
        Topology::Standalone if dice.chance(25) => Loss::MovedEndpoint,
        Topology::Sentinel | Topology::Cluster if dice.chance(70) => Loss::CutOff,
        Topology::Standalone | Topology::Sentinel | Topology::Cluster | Topology::Mixed => {
            Loss::Crash
        }
    };

    let mut site = if loss == Loss::MovedEndpoint {
        Site::behind_endpoints(1, &mut dice, &mut world)
    } else {
        let nodes = topology.nodes(dice.mostly(&[1, 1, 3], &[2, 5]));
        Site::build(topology, nodes, &mut dice, &mut world)
    };

    site.has_guard = true;

    // The oracle's own rules expect the servers to keep their keys.
    let oracle = Oracle::new(&site, &world, NAMES.map(Vec::from).into(), false);
    let mut run = Run {
        ttl: dice.pick(&[Config::DEFAULT_TTL, Duration::from_secs(30)]),
        is_shared: dice.chance(25),
        dice,
        world,
        site,
        oracle,
        timeline: Timeline::new(keep_timeline),
        held: None,
        deadline: Instant::ZERO,
        cut_off: None,
        rival_grants: 0,
    };

    run.play(loss);
    Outcome::new(topology, run.oracle, run.timeline)
}

impl Run<'_> {
    fn play(&mut self, loss: Loss) -> Option<()> {
        self.timeline.note(Instant::ZERO, Lane::World, || {
            format!("{loss:?}, {}", self.site.describe(&self.world))
        });
        let latency = Duration::from_micros(self.dice.pick(&[100, 2_000, 20_000]));
        let link = Link {
            latency,
            jitter: latency / 4,
            ..Link::default()
        };
        self.world
            .with_network(|network, now| network.set_default_link(link, now));

        // A new client learns of a promotion only from the Sentinels. After a crash, it relies on
        // the holder to restore its key.
        let has_sentinels = self.site.topology == Topology::Sentinel;
        let may_be_new = loss == Loss::Crash || (loss == Loss::CutOff && has_sentinels);
        let is_new = may_be_new && self.dice.chance(50);
        let is_running = (is_new && loss == Loss::Crash) || self.dice.chance(60);

        self.add_client()?;
        let mut rivals = Vec::new();
        if !is_new {
            rivals.push(self.add_client()?);
        }
        self.hold(is_running)?;
        for rival in rivals
            .extract_if(.., |_| self.dice.chance(50))
            .collect::<Vec<_>>()
        {
            self.compete(rival);
        }
        let span = self.dice.up_to(self.ttl / 2);
        self.pass(span);

        match loss {
            Loss::Crash => self.crash(),
            Loss::CutOff => self.cut_off()?,
            Loss::MovedEndpoint => self.move_endpoint(),
        }

        // The attempts of several rivals get in the way of a holder that restores its key.
        if is_new {
            self.oracle.coverage.hit("new client after a takeover");
            for _ in 0..self.dice.mostly(&[1, 2], &[8]) {
                rivals.push(self.add_client()?);
            }
        }
        let span = self.dice.up_to(self.ttl / 4);
        let span = self.dice.pick(&[Duration::ZERO, span]);
        self.pass(span);
        for rival in rivals {
            self.compete(rival);
        }

        self.check_rivals();
        Some(())
    }

    /// Checks that a rival gets the lock in the end. A holder whose lock has survived releases it.
    fn check_rivals(&mut self) {
        self.pass(self.ttl + NOTICE);
        if let Some(lock) = self.held.filter(|lock| self.world.is_held(HOLDER, *lock)) {
            self.held = None;
            self.deadline = Instant::ZERO;
            if let Some(operation) = self.world.release(HOLDER, lock) {
                self.oracle
                    .started(HOLDER, operation, OperationKind::Release, Instant::MAX);
            }
            self.oracle.released(HOLDER, lock);
            self.pass(self.ttl);
        }

        if self.rival_grants == 0 {
            self.oracle
                .violations
                .add(Rule::Liveness, "no rival got the lock");
        }
    }

    fn add_client(&mut self) -> Option<usize> {
        let config = self.site.config();
        self.oracle
            .add_client(&self.site, &mut self.world, config, Duration::ZERO, 0)
    }

    /// Lets the holder take a lock that reaches no replica, and then detach it or run on.
    fn hold(&mut self, is_running: bool) -> Option<()> {
        self.pass(Duration::from_secs(3));
        for deployment in 0..self.world.deployments().len() {
            for replica in self.world.deployments()[deployment].data_servers() {
                let lag = Duration::MAX;
                self.world
                    .perform(deployment, Step::SetLag { replica, lag });
            }
        }

        let count = if self.is_shared {
            1
        } else {
            self.dice.pick(&[1, 1, 2])
        };
        self.acquire(HOLDER, count, self.is_shared)?;
        self.pass(Duration::from_millis(500));

        let lock = self.held?;
        if !is_running && !self.is_shared && self.dice.chance(50) {
            self.oracle.detach(&mut self.world, HOLDER, lock);
        } else if !is_running {
            self.world.pause_client(HOLDER);
        }
        Some(())
    }

    fn compete(&mut self, client: usize) {
        let is_shared = !self.is_shared && self.dice.chance(25);
        self.acquire(client, 1, is_shared);
    }

    fn acquire(&mut self, client: usize, names: usize, is_shared: bool) -> Option<OperationId> {
        let entropy = self.world.entropy();
        let mut request = AcquireRequest::all(NAMES.into_iter().take(names), entropy)
            .ttl(self.ttl)
            .wait(Duration::from_secs(600));
        if is_shared {
            request = request.shared();
        } else if self.dice.chance(25) {
            request = request.fenced();
        }
        if self.dice.chance(25) {
            request = request.watch_loss();
        }

        self.timeline
            .note(self.world.now(), Lane::Client(client), || {
                format!("{request:?}")
            });
        self.oracle
            .acquire(&mut self.world, client, request, entropy, Instant::MAX)
    }

    fn crash(&mut self) {
        self.oracle.coverage.hit("crash under default clients");
        let servers: Vec<usize> = (0..self.site.len())
            .flat_map(|node| self.site.data_servers(&self.world, node))
            .collect();
        for &server in &servers {
            self.world.with_server(server, |server, _| server.stop());
        }

        let span = self.dice.up_to(self.ttl / 2);
        self.pass(span);
        for server in servers {
            self.world
                .with_server(server, |server, now| server.restart(Memory::Lose, now));
        }
    }

    fn cut_off(&mut self) -> Option<()> {
        self.oracle.coverage.hit("primary cut off with its holder");
        let deployment = self.world.deployments().first()?;
        let shard =
            deployment.shards()[deployment.shard_of(&self.site.key(NAMES[0].as_bytes()))].clone();
        let sentinels = deployment.sentinels();
        let is_cluster = deployment.is_cluster();

        self.cut_off = Some(shard[0]);
        let election = self.dice.up_to(Duration::from_secs(1));
        self.pass(DOWN_AFTER + election);

        // A cluster's primary stops serving before the others replace it.
        if is_cluster {
            self.world.perform(0, Step::Stop(shard[0]));
        }
        self.world.perform(0, Step::Promote(shard[1]));
        for sentinel in sentinels {
            self.world.perform(0, Step::Announce { sentinel });
        }
        Some(())
    }

    fn move_endpoint(&mut self) {
        self.oracle
            .coverage
            .hit("endpoint moved to a stale replica");
        let shard = self.world.deployments()[0].shards()[0].clone();
        self.world.perform(0, Step::Stop(shard[0]));
        self.world.perform(0, Step::Promote(shard[1]));
        self.world.set_host(&self.site.urls()[0], Some(shard[1]));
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
        self.partition();

        for (client, event) in self.oracle.observe(&mut self.world, &mut self.timeline) {
            let Event::Acquired { lock, .. } = event else {
                continue;
            };
            if client == HOLDER {
                self.held = Some(lock);
                continue;
            }

            self.rival_grants += 1;
            if self.world.now() < self.deadline {
                let text = format!("client {client} got the lock before {:?}", self.deadline);
                self.oracle.violations.add(Rule::Exclusion, text);
            }
        }

        if let Some(lock) = self.held
            && self.world.is_held(HOLDER, lock)
            && let Some(view) = self.world.client(HOLDER).and_then(|it| it.lock(lock))
        {
            self.deadline = self.deadline.max(view.deadline());
        }
    }

    /// Silences the connections that cross the partition.
    fn partition(&mut self) {
        let Some(primary) = self.cut_off else {
            return;
        };

        for client in 0..self.oracle.clients() {
            for (connection, server) in self.world.network().open_connections(client) {
                if (client == HOLDER) != (server == primary) {
                    self.world.with_network(|network, now| {
                        network.disturb(client, connection, ConnectionFault::HalfOpen, now);
                    });
                }
            }
        }
    }
}

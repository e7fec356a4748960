//! Simultaneous tries, while a quorum is healthy and prompt and the other nodes may hang.
//!
//! A free lock must have a winner (R9), and free slots must serve as many callers as there are
//! slots (R30). A burst has its own servers and choices, so it can follow any scenario.
//! Some bursts are a [`crowd`] of waiters instead.

mod crowd;

use super::oracle::Oracle;
use super::site::Site;
use super::{Dice, Lane, Outcome, Timeline};
use redlock_core::{AcquireRequest, Event, Instant};
use redlock_sim::{Link, World};
use std::time::Duration;

/// The keys of the lock. Only a multi-key lock uses the second.
const KEYS: [&str; 2] = ["job", "{job}2"];

/// How much a packet's delay varies. More would let three attempts in a row split by chance.
const JITTER: Duration = Duration::from_millis(1);

/// Longer than a burst.
const FOR_EVER: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Fenced,
    /// Readers compete with writers.
    Shared,
    MultiKey,
}

struct Burst<'a> {
    dice: Dice<'static>,
    world: World,
    site: Site,
    oracle: Oracle,
    timeline: &'a mut Timeline,
    clients: usize,
    ttl: Duration,
}

/// Runs a burst, and adds its results to those of the preceding scenario.
pub(super) fn run_after(mut outcome: Outcome, mut dice: Dice<'static>) -> Outcome {
    let mut world = World::new(dice.seed());
    let nodes = outcome.topology.nodes(dice.pick(&[1, 3, 3, 5]));
    let mut site = Site::build(outcome.topology, nodes, &mut dice, &mut world);
    site.draw_acknowledgement(&world);

    // There may be one free slot too few, exactly enough, or some to spare.
    let clients = dice.pick(&[2, 3, 6]);
    let held = dice.pick(&[0, 20, 40]);
    let free = dice.pick(&[clients - 1, clients, 2 * clients]);
    let slots: Vec<String> = (0..held + free).map(|it| format!("slot:{it}")).collect();

    let mut resources: Vec<Vec<u8>> = KEYS.map(Vec::from).into();
    resources.extend(slots[held..].iter().cloned().map(Vec::from));
    let mut burst = Burst {
        oracle: Oracle::new(&site, &world, resources, true),
        timeline: &mut outcome.timeline,
        ttl: Duration::from_secs(dice.pick(&[10, 30])),
        dice,
        world,
        site,
        clients,
    };
    burst.play(&slots, held);

    outcome.violations.append(&mut burst.oracle.violations);
    outcome.coverage.add_run(&burst.oracle.coverage);
    outcome
}

impl Burst<'_> {
    fn play(&mut self, slots: &[String], held: usize) -> Option<()> {
        self.timeline.note(Instant::ZERO, Lane::World, || {
            format!(
                "a burst on new servers: {}",
                self.site.describe(&self.world)
            )
        });
        self.connect()?;

        if self.site.len() > 1 && self.dice.chance(70) {
            self.hang_a_minority();
        }

        if self.dice.chance(30) {
            self.wait_in_crowds(slots, held)
        } else if self.dice.chance(65) {
            self.try_lock()
        } else {
            self.try_slots(slots, held)
        }
    }

    fn connect(&mut self) -> Option<()> {
        let link = Link {
            latency: Duration::from_micros(self.dice.pick(&[100, 2_500, 10_000])),
            jitter: JITTER,
            ..Link::default()
        };
        self.world
            .with_network(|network, now| network.set_default_link(link, now));

        for _ in 0..self.clients {
            let config = self.site.config();
            self.oracle
                .add_client(&self.site, &mut self.world, config, Duration::ZERO, 0)?;
        }
        self.pass(Duration::from_millis(500));
        Some(())
    }

    fn hang_a_minority(&mut self) {
        let nodes = self.site.len();
        let first = self.dice.index(nodes);
        let last = first + self.dice.index(nodes / 2);
        for node in (first..=last).map(|node| node % nodes) {
            self.timeline.note(self.world.now(), Lane::World, || {
                format!("node {node} hangs")
            });
            self.site
                .with_servers(&mut self.world, node, |server, _| server.pause());
        }
        self.oracle.coverage.hit("burst with a hung minority");

        // A client that has used a hung node alternates between reconnecting and backing off.
        for client in 0..self.clients {
            if self.dice.chance(50) {
                let entropy = self.world.entropy();
                let request = AcquireRequest::all([format!("own:{client}")], entropy).ttl(FOR_EVER);
                self.oracle
                    .acquire(&mut self.world, client, request, entropy, Instant::MAX);
            }
        }
        self.count_grants();
        let span = self.dice.up_to(Duration::from_secs(6));
        self.pass(span);
    }

    fn try_lock(&mut self) -> Option<()> {
        let kind = self
            .dice
            .pick(&[Kind::Plain, Kind::Fenced, Kind::Shared, Kind::MultiKey]);
        let until = self.after_node_timeouts(3)?;
        for client in 0..self.clients {
            let entropy = self.world.entropy();
            let plain = AcquireRequest::all([KEYS[0]], entropy);
            let request = match kind {
                Kind::Shared if client % 2 == 0 => plain.shared(),
                Kind::Plain | Kind::Shared => plain,
                Kind::Fenced => plain.fenced(),
                Kind::MultiKey => AcquireRequest::all(KEYS, entropy),
            };
            let request = request.ttl(self.ttl).try_once();
            self.oracle
                .acquire(&mut self.world, client, request, entropy, until)?;
        }

        self.oracle.coverage.hit("simultaneous tries for a lock");
        if self.count_grants() == 0 {
            let text = format!("availability: no try for a free lock won ({kind:?})");
            self.oracle.violations.push(text);
        }
        Some(())
    }

    /// Lets every client try `slots`, of which the first `held` belong to others.
    fn try_slots(&mut self, slots: &[String], held: usize) -> Option<()> {
        for slot in &slots[..held] {
            self.occupy(slot);
        }

        // The search, the try that is running when it ends, and the last tries take three each.
        let until = self.after_node_timeouts(9)?;
        let is_fenced = self.dice.chance(25);
        for client in 0..self.clients {
            let mut request = AcquireRequest::all(slots.iter().cloned(), self.world.entropy())
                .ttl(self.ttl)
                .try_once();
            if is_fenced {
                request = request.fenced();
            }
            self.oracle
                .acquire_any(&mut self.world, client, request, until)?;
        }

        self.oracle.coverage.hit("simultaneous tries for slots");
        let free = slots.len() - held;
        let grants = self.count_grants();
        if grants != free.min(self.clients) {
            self.oracle.violations.push(format!(
                "availability: {grants} of {} tries for {free} free slots won",
                self.clients
            ));
        }
        Some(())
    }

    fn occupy(&mut self, slot: &str) {
        let key = self.site.key(slot.as_bytes());
        for node in 0..self.site.len() {
            let primary = self.site.primaries(&self.world, node, &key)[0];
            self.world.with_server(primary, |server, now| {
                server.put(&key, b"other", Some(FOR_EVER), now);
            });
        }
    }

    fn after_node_timeouts(&self, count: u32) -> Option<Instant> {
        let node_timeout = self.world.client(0)?.config().node_timeout_for(self.ttl);
        Some(self.world.now().saturating_add(node_timeout * count))
    }

    /// Runs until every acquire has ended, and returns how many were granted.
    fn count_grants(&mut self) -> usize {
        let mut grants = 0;
        loop {
            for (_, event) in self.oracle.observe(&mut self.world, self.timeline) {
                grants += usize::from(matches!(event, Event::Acquired { .. }));
            }

            let is_pending = (0..self.clients).any(|client| self.oracle.is_acquiring(client));
            if !is_pending || !self.oracle.violations.is_empty() || !self.world.step() {
                return grants;
            }
        }
    }

    fn pass(&mut self, span: Duration) {
        let end = self.world.now().saturating_add(span);
        while self.world.step_until(end) {
            self.oracle.observe(&mut self.world, self.timeline);
        }
        self.world.run_until(end);
    }
}

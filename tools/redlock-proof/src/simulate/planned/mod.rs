//! A planned Sentinel failover that every client can see, and that must therefore lose nothing that
//! a client has confirmed (R23).
//!
//! The leading Sentinel announces the failover well before the promotion, ends it within the limit
//! of the pause, and answers within the time of a lookup. The other Sentinels may stay stale, and
//! the old primary stays writable.

mod clients;
mod operations;
mod outdated;

use self::operations::Owner;
use super::oracle::Oracle;
use super::site::Site;
use super::{Breakage, Dice, Lane, Outcome, Rule, Timeline, Topology};
use redlock_core::Instant;
use redlock_sim::topology::Step;
use redlock_sim::{Link, World};
use std::time::Duration;

const RESOURCE: &str = "job";

/// The index of the only deployment.
const GROUP: usize = 0;

/// The server that is the primary at first.
const OLD_PRIMARY: usize = 0;

/// The time in which operations start. The failover takes at most the first 2 s.
const DURATION: Duration = Duration::from_millis(2_500);

/// The longest time between two operations.
const MAX_GAP: Duration = Duration::from_millis(400);

/// The latest start of the failover.
const MAX_START: Duration = Duration::from_millis(300);

/// The time from the start to the promotion, in which even a slow leader's announcement arrives.
const NOTICE: Duration = Duration::from_millis(250);

/// The longest time from the promotion until the leader announces it.
const MAX_UNANNOUNCED: Duration = Duration::from_millis(1_400);

/// The time in which every client reconnects and restores its TTL.
const SETTLING: Duration = Duration::from_secs(3);

/// An hour, and 100 days, whose milliseconds do not fit into 32 bits.
const LONG_TTLS: [Duration; 2] = [Duration::from_hours(1), Duration::from_hours(2400)];

/// Separates the choice of an outdated report from the others.
const OUTDATED_REPORT: u64 = 13;

struct Failover {
    dice: Dice<'static>,
    world: World,
    site: Site,
    oracle: Oracle,
    timeline: Timeline,
    /// The Sentinels that the clients list.
    sentinels: Vec<usize>,
    leader: usize,
    /// From when the leader names the new primary.
    announced_at: Instant,
    /// The clients that must not choose the old primary. They could reach no server until after
    /// `announced_at` and can reach the leader now, or they reach only a minority of the Sentinels.
    latecomers: Vec<usize>,
    owner: Owner,
    /// The TTL of the latest operation.
    ttl: Duration,
    /// The latest deadline that a client has reported, until a release starts. All clocks agree.
    confirmed_until: Instant,
}

pub(super) fn run(
    mut dice: Dice<'static>,
    breakage: Option<Breakage>,
    keep_timeline: bool,
) -> Outcome {
    let mut world = World::new(dice.seed());
    let mut site = Site::build(Topology::Sentinel, 1, &mut dice, &mut world);
    // Each client lists its own Sentinels, and has the default guard.
    site.has_guard = true;

    // The old primary still moves a guard's deadline, which the new one lacks for a while. The
    // rules of this module excuse nothing.
    let mut oracle = Oracle::new(&site, &world, vec![RESOURCE.into()], true);
    oracle.excuses_lost_writes = true;

    let listed = dice.pick(&[2, 3, usize::MAX]);
    let mut sentinels: Vec<usize> = world.deployments()[GROUP]
        .sentinels()
        .take(listed)
        .collect();
    let leader = dice.pick(&sentinels);
    if breakage == Some(Breakage::UnlistedLeader) {
        sentinels.retain(|sentinel| *sentinel != leader);
    }

    let mut failover = Failover {
        leader,
        sentinels,
        ttl: dice.mostly(&[Duration::ZERO], &LONG_TTLS),
        dice,
        world,
        site,
        oracle,
        timeline: Timeline::new(keep_timeline),
        announced_at: Instant::MAX,
        latecomers: Vec::new(),
        owner: Owner::None,
        confirmed_until: Instant::ZERO,
    };
    if failover.play().is_none() {
        let text = "a client has refused an operation on its lock";
        failover.oracle.violations.add(Rule::Durability, text);
    }

    Outcome::new(Topology::Sentinel, failover.oracle, failover.timeline)
}

impl Failover {
    /// Returns `None` if an operation cannot start.
    fn play(&mut self) -> Option<()> {
        self.timeline.note(Instant::ZERO, Lane::World, || {
            let site = self.site.describe(&self.world);
            format!("{site}, listed {:?}", self.sentinels)
        });
        self.set_default_link();
        if self.sentinels.len() > 2 && self.dice.fork(OUTDATED_REPORT).chance(30) {
            return self.play_with_outdated_report();
        }
        if self.dice.chance(20) {
            self.disable_a_follower();
        }

        // Most failovers begin while the lock is held or detached.
        for _ in 0..self.dice.mostly(&[0, 1, 2, 3], &[8]) {
            self.random_operation()?;
        }
        self.schedule_failover();

        let end = self.world.now().saturating_add(DURATION);
        while self.world.now() < end && self.oracle.violations.may_continue() {
            self.random_operation()?;
            let gap = self.dice.up_to(MAX_GAP);
            self.pass(gap);
        }

        self.pass(SETTLING);
        self.check_stored_ttl();
        Some(())
    }

    fn set_default_link(&mut self) {
        let latency = Duration::from_micros(self.dice.pick(&[100, 1_000, 5_000]));
        let link = Link {
            latency,
            jitter: latency,
            fragments: self.dice.chance(10),
            ..Link::default()
        };
        self.world
            .with_network(|network, now| network.set_default_link(link, now));
    }

    fn schedule_failover(&mut self) {
        let leader = self.leader;
        let start = self.dice.up_to(MAX_START);
        let promotion = start + NOTICE;
        let end = promotion + self.dice.up_to(MAX_UNANNOUNCED);

        self.schedule(start, Step::BeginFailover { sentinel: leader });
        if self.dice.chance(10) {
            return self.schedule(end, Step::AbortFailover { sentinel: leader });
        }

        self.schedule(promotion, Step::Promote(OLD_PRIMARY + 1));
        self.schedule(end, Step::Announce { sentinel: leader });
        self.announced_at = self.world.now().saturating_add(end);

        // The other Sentinels learn of it later, or never.
        for sentinel in self.followers() {
            if self.dice.chance(50) {
                let delay = end + self.dice.up_to(DURATION);
                self.schedule(delay, Step::Announce { sentinel });
            }
        }
    }

    fn schedule(&mut self, delay: Duration, step: Step) {
        self.note(Lane::World, || format!("in {delay:?}: {step:?}"));
        self.world.schedule(GROUP, delay, step);
    }

    /// Returns the listed Sentinels that do not lead the failover.
    fn followers(&self) -> Vec<usize> {
        let listed = self.sentinels.iter().copied();
        listed.filter(|sentinel| *sentinel != self.leader).collect()
    }

    fn disable_a_follower(&mut self) {
        let sentinel = self.dice.pick(&self.followers());
        if self.dice.chance(50) {
            self.schedule(Duration::ZERO, Step::Stop(sentinel));
        } else {
            self.note(Lane::World, || format!("Sentinel {sentinel} hangs"));
            self.world.with_server(sentinel, |server, _| server.pause());
        }
    }

    fn note(&mut self, lane: Lane, what: impl FnOnce() -> String) {
        self.timeline.note(self.world.now(), lane, what);
    }

    fn pass(&mut self, span: Duration) {
        let end = self.world.now().saturating_add(span);
        while self.oracle.violations.may_continue() && self.world.step_until(end) {
            self.observe();
        }
        self.world.run_until(end);
    }

    fn observe(&mut self) {
        for (client, event) in self.oracle.observe(&mut self.world, &mut self.timeline) {
            self.on_event(client, &event);
        }
        self.check_lookups();
    }

    /// Checks that no client chooses the old primary if the leader would have named the new one.
    fn check_lookups(&mut self) {
        for client in &self.latecomers {
            let open = self.world.network().open_connections(*client);
            if open.iter().any(|(_, server)| *server == OLD_PRIMARY) {
                self.oracle.violations.add(
                    Rule::Lookup,
                    format!(
                        "client {client} chose the replaced primary at {:?}",
                        self.world.now()
                    ),
                );
            }
        }
    }

    /// Checks that the current primary keeps the key for as long as a client has reported.
    fn check_stored_ttl(&mut self) {
        let now = self.world.now();
        let confirmed = self.confirmed_until.saturating_duration_since(now);
        if confirmed.is_zero() {
            return;
        }

        let key = self.site.key(RESOURCE.as_bytes());
        let primary = self.site.primaries(&self.world, 0, &key)[0];
        let millis = self.world.servers()[primary].pttl(&key, now).unwrap_or(0);
        let stored = Duration::from_millis(millis.unsigned_abs());

        self.oracle
            .coverage
            .hit("TTL checked in a planned failover");
        if stored < confirmed {
            self.oracle.violations.add(
                Rule::Durability,
                format!("the key lasts {stored:?} of the confirmed {confirmed:?} at {now:?}"),
            );
        }
    }
}

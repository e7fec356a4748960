//! The scenarios that draw a script, and the choices that they share.

mod brief;
mod burst;
mod minority;
mod outage;
mod queue;
mod service;

use super::{
    ClientSpec, End, FOR_EVER, Fault, FaultSpec, JobSpec, Kind, Moment, Phase, SEARCHERS,
    SHORT_NODE_TIMEOUT, Script, Servers, SitePlan,
};
use crate::simulate::site::{DISTANCES, distant_link};
use crate::simulate::{Dice, Topology};
use redlock_sim::{Condition, ConnectionFault, Link};
use std::ops::{Deref, DerefMut};
use std::time::Duration;

pub(in crate::simulate) use self::brief::brief;
pub(in crate::simulate) use self::burst::burst;
pub(in crate::simulate) use self::minority::minority;
pub(in crate::simulate) use self::outage::outage;
pub(in crate::simulate) use self::queue::queue;
pub(in crate::simulate) use self::service::service;

/// Long enough for every client to connect.
const START: Duration = millis(1_000);

/// The shortest TTL that outlasts a brief fault and the handshakes with distant nodes.
const MIN_DISTANT_TTL: Duration = millis(3_000);

/// The conditions in which a server refuses commands on the connections that it has.
const REFUSALS: [Condition; 9] = [
    Condition::Loading,
    Condition::Oom,
    Condition::Oom,
    Condition::Misconf,
    Condition::Noreplicas,
    Condition::Noreplicas,
    Condition::Busy,
    Condition::Readonly,
    Condition::Masterdown,
];

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A script that is being drawn.
struct Draft<'a, 'b> {
    dice: &'a mut Dice<'b>,
    script: Script,
}

impl Deref for Draft<'_, '_> {
    type Target = Script;

    fn deref(&self) -> &Script {
        &self.script
    }
}

impl DerefMut for Draft<'_, '_> {
    fn deref_mut(&mut self) -> &mut Script {
        &mut self.script
    }
}

impl<'a, 'b> Draft<'a, 'b> {
    /// Begins a script for an exclusive lock. Independent servers come in one of these numbers, or
    /// sometimes in an even or a large one.
    fn new(dice: &'a mut Dice<'b>, topology: Topology, nodes: &[usize]) -> Self {
        let nodes = if dice.chance(15) {
            dice.mostly(&[2, 4, 4, 6], &[7, 9])
        } else {
            dice.pick(nodes)
        };
        let site = SitePlan {
            topology,
            nodes: topology.nodes(nodes),
            seed: dice.seed(),
            may_acknowledge: false,
            has_short_timeouts: false,
            clients: Vec::new(),
        };

        let script = Script {
            site,
            kind: Kind::Exclusive,
            ttl: Duration::from_secs(10),
            jobs: Vec::new(),
            faults: Vec::new(),
            features: Vec::new(),
        };
        Self { dice, script }
    }

    /// Chooses any lock type, with this as the semaphore. Returns its position in [`Kind`].
    fn draw_kind(&mut self, semaphore: Kind) -> usize {
        let kinds = [
            Kind::Exclusive,
            Kind::Shared,
            self.multi_key(),
            semaphore,
            Kind::Election,
        ];
        let index = self.dice.pick(&[0, 0, 1, 1, 2, 2, 3, 3, 4]);
        self.kind = kinds[index];
        index
    }

    fn multi_key(&mut self) -> Kind {
        Kind::MultiKey {
            keys: self.dice.mostly(&[2, 2, 3], &[5]),
        }
    }

    /// Returns a duration of up to one of these numbers of milliseconds.
    fn up_to_one_of(&mut self, limits: &[u64]) -> Duration {
        let limit = self.dice.pick(limits);
        self.dice.up_to(millis(limit))
    }

    /// Adds a client. Each link has one of these latencies, so nodes can order two waiters
    /// differently.
    fn add_client(&mut self, latencies: &[Duration]) -> usize {
        let mut links = Vec::new();
        for _ in 0..self.site.nodes {
            let latency = self.dice.pick(latencies);
            links.push(Link {
                latency,
                jitter: latency / self.dice.pick(&[10, 10, 2]),
                ..Link::default()
            });
        }

        self.site.clients.push(ClientSpec {
            links,
            polls: false,
            starts_late: false,
        });
        self.site.clients.len() - 1
    }

    /// Chooses the latencies of one data centre or region.
    fn draw_latencies(&mut self) -> [Duration; 4] {
        let longest = Duration::from_micros(self.dice.pick(&[100, 700, 3_000]));
        [1, 1, 2, 5].map(|divisor| longest / divisor)
    }

    /// Returns a job with the options that the lock type allows.
    fn job(&mut self, client: usize, start: Moment) -> JobSpec {
        let mut job = JobSpec::new(client, start);
        job.is_reader = self.kind == Kind::Shared && self.dice.chance(55);
        job.is_fenced = !job.is_reader && self.dice.chance(30);
        job.watches_loss = self.dice.rarely();
        let kind = self.kind;
        job.name = match kind {
            Kind::MultiKey { keys } if self.dice.chance(35) => Some(self.dice.index(keys)),
            Kind::Semaphore { taken, free } if self.dice.chance(20) => {
                Some(self.dice.index(taken + free))
            }
            Kind::Exclusive
            | Kind::Shared
            | Kind::MultiKey { .. }
            | Kind::Semaphore { .. }
            | Kind::Election => None,
        };
        job
    }

    fn add_job(&mut self, job: JobSpec) -> usize {
        self.jobs.push(job);
        self.jobs.len() - 1
    }

    fn transfer(&mut self, to: usize, gap: Duration) -> End {
        if self.dice.chance(30) {
            End::Token { to, gap }
        } else {
            End::Adoption { to, gap }
        }
    }

    fn short_wait(&mut self) -> Duration {
        self.up_to_one_of(&[0, 0, 5, 300, 2_000])
    }

    /// Adds so many callers of a semaphore that their client parks some (R30).
    fn add_crowd(&mut self, client: usize, start: Moment, short_waits: u64) {
        let parked = 1 + self.dice.index(2 * self.kind.capacity() + 4);
        for _ in 0..SEARCHERS + parked {
            let mut job = self.job(client, start);
            job.hold = self.dice.up_to(millis(30));
            if self.dice.chance(short_waits) {
                job.wait = millis(1) + self.up_to_one_of(&[300, 300, 2_000]);
            } else if self.dice.chance(15) {
                job.stop = Some(start.plus(self.dice.up_to(millis(300))));
            }
            self.add_job(job);
        }
    }

    fn quorum(&self) -> usize {
        self.site.nodes / 2 + 1
    }

    /// Returns all nodes, beginning with a random one.
    fn rotated_nodes(&mut self) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.site.nodes).collect();
        nodes.rotate_left(self.dice.index(self.site.nodes));
        nodes
    }

    /// Returns at least `least` nodes.
    fn some_nodes(&mut self, least: usize) -> Vec<usize> {
        let mut nodes = self.rotated_nodes();
        nodes.truncate(least + self.dice.index(nodes.len() + 1 - least));
        nodes
    }

    /// Returns so many nodes that the others are no quorum.
    fn most_nodes(&mut self) -> Vec<usize> {
        self.some_nodes(self.site.nodes + 1 - self.quorum())
    }

    fn refusal(&mut self, servers: Servers) -> Fault {
        Fault::Erring(servers, REFUSALS[self.dice.index(REFUSALS.len())].clone())
    }

    /// Chooses a fault that keeps its nodes from answering, and can end without an operator.
    fn transient_fault(&mut self) -> Fault {
        let servers = self.dice.pick(&[Servers::All, Servers::Primary]);
        let clients = self.dice.index(2)..self.site.clients.len();
        match self.dice.below(17) {
            0 | 1 => Fault::Stopped(servers),
            2 | 3 => Fault::Hung(servers),
            4 => Fault::Partitioned(clients),
            5 | 6 => Fault::Refused(clients),
            7 => {
                let faults = [ConnectionFault::Reset, ConnectionFault::Strand];
                Fault::Broken(clients, self.dice.pick(&faults))
            }
            8 => Fault::Erring(servers, Condition::MaxClients),
            9 if self.site.topology == Topology::Cluster => {
                Fault::Erring(servers, Condition::Cluster { moved: None })
            }
            _ => self.refusal(servers),
        }
    }

    fn add_fault(&mut self, fault: Fault, nodes: Vec<usize>, start: Moment, span: Duration) {
        let is_instant = matches!(fault, Fault::Broken(..) | Fault::Vanish { .. });
        self.faults.push(FaultSpec {
            fault,
            nodes,
            start,
            span: if is_instant { Duration::ZERO } else { span },
        });
    }

    /// Returns a moment at or soon after a phase of any job.
    fn some_moment(&mut self) -> Moment {
        let job = self.dice.index(self.jobs.len());
        let phase = self
            .dice
            .pick(&[Phase::Arrival, Phase::Grant, Phase::Finish]);
        Moment::after(job, phase, self.up_to_one_of(&[0, 10, 300]))
    }

    /// Gives some writers an `at_least` period.
    fn draw_at_least(&mut self, job: &mut JobSpec) {
        if !job.is_reader && self.kind != Kind::Election && self.dice.chance(15) {
            job.at_least = self.up_to_one_of(&[300, 2_000]);
        }
    }

    /// Makes the round trips take up to 0.8 node timeouts.
    fn move_nodes_away(&mut self) {
        self.features.push("round trips near the node timeout");

        // Several rules have limits in seconds, which assume round trips of under 100 ms.
        self.site.has_short_timeouts = true;
        // A command can wait a round trip for an earlier `WAIT` (R28).
        self.site.may_acknowledge = false;

        for client in &mut self.script.site.clients {
            for link in &mut client.links {
                *link = distant_link(SHORT_NODE_TIMEOUT);
                link.latency = link.latency * self.dice.pick(&DISTANCES) / 100;
            }
        }

        // These waits end during the first round trips.
        for job in &mut self.script.jobs {
            if job.wait < FOR_EVER && self.dice.chance(50) {
                job.wait = self.dice.up_to(SHORT_NODE_TIMEOUT * 3);
            }
        }
    }

    /// Completes the script. Whatever its scenario, it may get further tasks with short waits, a
    /// crowd, a brief fault of a majority, or distant nodes.
    fn finish(mut self) -> Script {
        if self.dice.chance(30) {
            for _ in 0..=self.dice.below(3) {
                let other = self.dice.index(self.jobs.len());
                let start = self.some_moment();
                let mut job = self.job(self.jobs[other].client, start);
                job.wait = self.short_wait();
                job.hold = self.up_to_one_of(&[0, 20]);
                self.draw_at_least(&mut job);
                self.add_job(job);
            }
        }

        if self.kind.is_semaphore() && self.jobs.len() < SEARCHERS && self.dice.chance(3) {
            let start = self.some_moment();
            self.add_crowd(0, start, 100);
        }

        if self.dice.chance(12) {
            let fault = self.transient_fault();
            let nodes = self.most_nodes();
            let start = self.some_moment();
            let span = millis(50) + self.up_to_one_of(&[200, 1_500, 3_000]);
            self.add_fault(fault, nodes, start, span);
        }

        if self.ttl >= MIN_DISTANT_TTL && self.dice.rarely() {
            self.move_nodes_away();
        }
        self.script
    }
}

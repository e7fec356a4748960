//! The parameters of one run of the general scenario.

use super::Scenario;
use super::dice::Dice;
use super::site::{DISTANCES, Topology, distant_link};
use std::time::Duration;

/// The longest TTL of most runs.
pub(super) const USUAL_MAX_TTL: Duration = Duration::from_millis(800);

/// A deliberately broken assumption, which the oracle must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breakage {
    /// Nodes lose their data and restart without a delay, and clients have no restart guard.
    Forgetting,
    /// Nodes' wall clocks jump forward.
    ClockJumps,
    /// Clients treat half of the nodes as a quorum.
    HalfQuorum,
    /// Nodes' clocks run faster than the drift allows.
    FastClocks,
    /// Nodes lose their fencing counters and their clocks are set back.
    CountersBehind,
    /// Clients poll instead of queueing, which loses the order and leaves the lock idle.
    Polling,
    /// Clients get only half of `max_hold` and `at_least`, as if the wait had used up the rest.
    ShortPeriods,
    /// Failovers lose writes, and the oracle does not allow for that.
    LostWrites,
    /// Clients do not list the Sentinel that leads a planned failover.
    UnlistedLeader,
    /// Clients are paused as a brief fault ends, so they do not repeat their releases in time.
    PausedCleanup,
    /// As the first holder sends its release, servers lose its keys or get its vanished keys back.
    MisleadingServers,
    /// The URLs of servers without persistence have `durable=true`.
    FalseDurability,
    /// The URLs have `eviction=allow`.
    IgnoredEvictions,
    /// Servers hide their promotions, and rivals are new nevertheless.
    HiddenPromotions,
    /// Servers hide that they have loaded keys, and rivals for a long lock are new nevertheless.
    HiddenLoads,
    /// The holder relies on a long `at_least`, but its rivals' guard covers only the TTL.
    TrustedAtLeast,
    /// Servers deny the key that dates an eviction, and the oracle does not allow for that.
    DeniedDates,
}

impl Breakage {
    /// Returns the scenario in which the assumption matters.
    pub(super) const fn scenario(self) -> Scenario {
        match self {
            Self::Forgetting
            | Self::ClockJumps
            | Self::HalfQuorum
            | Self::FastClocks
            | Self::CountersBehind
            | Self::LostWrites => Scenario::General,
            Self::Polling | Self::ShortPeriods => Scenario::Queue,
            Self::UnlistedLeader => Scenario::Planned,
            Self::PausedCleanup | Self::MisleadingServers => Scenario::Brief,
            Self::FalseDurability
            | Self::IgnoredEvictions
            | Self::HiddenPromotions
            | Self::HiddenLoads
            | Self::TrustedAtLeast
            | Self::DeniedDates => Scenario::Takeover,
        }
    }
}

/// The size of a run. Small runs reveal most faults and are the easiest to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    /// Two clients, mostly one to three nodes, and up to a dozen operations and faults.
    Small,
    /// Up to five nodes, mostly up to three clients, a few lifetimes of a lock.
    Medium,
    /// Mostly up to nine nodes and three clients, many retries and renewals.
    Large,
}

/// How the latency differs between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Distance {
    /// All links have the same latency.
    Same,
    /// A minority of the nodes has ten times the latency, for every client.
    FarMinority,
    /// Each client has one node with a tenth of the latency.
    OwnNear,
    /// The longest round trip is [near the node timeout](distant_link), and the others are shorter.
    NearTimeout,
}

/// Returns names that share a cluster slot.
pub(super) fn names_in_one_slot(count: usize) -> Vec<String> {
    let mut names = vec!["a".into()];
    names.extend((1..count).map(|index| format!("{{a}}{index}")));
    names
}

/// The parameters that hold for the whole run.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) size: Size,
    pub(super) nodes: usize,
    pub(super) clients: usize,
    pub(super) resources: Vec<String>,
    pub(super) ttl: Duration,
    /// The longest TTL of any operation, and thus the restart delay of a node that lost data.
    pub(super) max_ttl: Duration,
    pub(super) node_timeout: Duration,
    /// The one-way latency to most nodes.
    pub(super) latency: Duration,
    /// The most that a packet adds to the latency.
    pub(super) jitter: Duration,
    pub(super) distance: Distance,
    pub(super) late: Duration,
    pub(super) breakage: Option<Breakage>,
    /// An operator deletes keys. All properties except mutual exclusion still apply.
    pub(super) is_deleting: bool,
    /// Two of the first client's addresses are one server.
    pub(super) is_aliased: bool,
    /// Servers move to the addresses of other nodes.
    pub(super) has_moves: bool,
    /// Most locks are fenced.
    pub(super) is_fenced: bool,
    /// Nodes lose data or restore an old snapshot, and delay their restart by the longest TTL.
    pub(super) is_forgetful: bool,
    /// Clients are candidates of an election.
    pub(super) is_election: bool,
    /// Most single-key acquires are shared.
    pub(super) has_readers: bool,
    /// Holders detach their locks, and any client adopts, extends or releases them.
    pub(super) has_transfers: bool,
    /// Two clients try to adopt each detached lock.
    pub(super) has_adoption_races: bool,
    /// Clients take several locks at once, and release them together.
    pub(super) has_batches: bool,
    /// Clients use the restart guard, and standalone nodes that lose their data restart at once.
    pub(super) has_restart_guard: bool,
    /// Unless it is an election, the run begins with commands that overlap topology changes.
    pub(super) has_overlaps: bool,
    /// The second client polls instead of using the queue.
    pub(super) has_polling_client: bool,
}

impl Plan {
    /// Returns how many nodes may fail.
    pub(super) const fn minority(&self) -> usize {
        self.nodes.saturating_sub(1) / 2
    }

    /// Returns the one-way latency between a client and a node.
    pub(super) fn latency(&self, client: usize, node: usize) -> Duration {
        match self.distance {
            Distance::FarMinority if node + self.minority() >= self.nodes => self.latency * 10,
            Distance::OwnNear if node == client % self.nodes => self.latency / 10,
            Distance::NearTimeout => {
                self.latency * DISTANCES[(client + node) % DISTANCES.len()] / 100
            }
            Distance::Same | Distance::FarMinority | Distance::OwnNear => self.latency,
        }
    }

    /// Makes the round trips take up to 0.8 node timeouts.
    pub(super) fn move_nodes_away(&mut self) {
        let link = distant_link(self.node_timeout);
        self.distance = Distance::NearTimeout;
        self.latency = link.latency;
        self.jitter = link.jitter;
    }

    /// Returns the resource names.
    pub(super) fn names(&self) -> Vec<Vec<u8>> {
        self.resources
            .iter()
            .map(|name| name.clone().into_bytes())
            .collect()
    }
}

/// Draws a plan.
pub(super) fn plan(topology: Topology, dice: &mut Dice<'_>, breakage: Option<Breakage>) -> Plan {
    let size = match dice.below(100) {
        0..=84 => Size::Small,
        85..=96 => Size::Medium,
        _ => Size::Large,
    };

    let nodes = match (breakage, size, dice.below(10)) {
        (Some(Breakage::HalfQuorum), ..) => 4,
        (Some(_), ..) | (None, Size::Small, 0..=6) | (None, _, 0..=4) => 3,
        (None, Size::Small, _) => dice.between(1, 4),
        (None, _, 5..=6) => 5,
        (None, Size::Medium, _) => dice.between(1, 5),
        (None, Size::Large, _) if dice.rarely() => dice.between(10, 15),
        (None, Size::Large, _) => dice.between(1, 9),
    };
    let nodes = topology.nodes(usize::try_from(nodes).unwrap_or(3));
    let (clients, longest_ttl) = match size {
        Size::Small => (2, 250),
        Size::Medium => (dice.mostly(&[2, 3], &[4, 6]), 400),
        Size::Large => (dice.mostly(&[2, 3], &[4, 6]), 600),
    };

    // In one room, in one data centre, between data centres, between countries.
    let (latency, jitter) = match dice.below(100) {
        0..=29 => (50, 2_000),
        30..=59 => (250, 2_000),
        60..=94 => (1_000, 2_000),
        _ => (10_000, 5_000),
    };
    let is_distant = latency == 10_000;
    let ttl = Duration::from_millis(dice.between(if is_distant { 200 } else { 40 }, longest_ttl));
    let is_forgetful = breakage.is_none() && dice.chance(14);

    let node_timeout = if is_distant {
        Duration::from_millis(dice.between(70, 120))
    } else if dice.chance(25) {
        // With a timeout above the TTL, an attempt can run out of validity.
        ttl * 2
    } else {
        Duration::from_millis(dice.between(15, 60))
    };

    let has_batches = breakage.is_none() && dice.chance(13);
    let resources = match dice.below(100) {
        _ if has_batches => names_in_one_slot(dice.mostly(&[3], &[2, 6])),
        // A cluster rejects a lock across slots, but the other nodes are a quorum.
        0..=14 if topology == Topology::Mixed => vec!["a".into(), "b".into()],
        0..=19 => names_in_one_slot(dice.mostly(&[2, 2, 3], &[5, 9])),
        _ => names_in_one_slot(1),
    };

    // Clusters get the largest share, because only they redirect commands.
    let overlap_percent = match topology {
        Topology::Standalone => 0,
        Topology::Sentinel | Topology::Mixed => 15,
        Topology::Cluster => 60,
    };

    let mut plan = Plan {
        size,
        nodes,
        clients,
        resources,
        ttl,
        max_ttl: USUAL_MAX_TTL * dice.mostly(&[1], &[5, 20]),
        node_timeout,
        latency: Duration::from_micros(latency),
        jitter: Duration::from_micros(dice.below(jitter)),
        distance: match dice.below(10) {
            0..=1 if nodes > 2 => Distance::FarMinority,
            2..=3 if nodes > 1 => Distance::OwnNear,
            _ => Distance::Same,
        },
        late: ttl.mul_f64(dice.below(200) as f64 / 100.0),
        breakage,
        is_deleting: breakage.is_none() && !is_forgetful && dice.chance(8),
        is_aliased: breakage.is_none()
            && topology == Topology::Standalone
            && nodes > 2
            && dice.chance(4),
        has_moves: false,
        is_fenced: breakage == Some(Breakage::CountersBehind) || dice.chance(30),
        is_forgetful,
        is_election: breakage.is_none() && dice.chance(6),
        has_readers: breakage.is_none() && dice.chance(25),
        has_transfers: breakage.is_none() && dice.chance(25),
        has_adoption_races: dice.fork(5).chance(30),
        has_batches,
        has_restart_guard: is_forgetful && dice.chance(50),
        has_overlaps: dice.fork(10).chance(overlap_percent),
        has_polling_client: dice.rarely(),
    };

    if dice.rarely() {
        // The liveness checks need a TTL that outlasts the round trips of a grant.
        plan.ttl = Duration::from_millis(longest_ttl);
        plan.node_timeout = plan.ttl / 8;
        plan.move_nodes_away();
    }
    plan
}

//! Situations in which one mistake gives a lock two holders.
//!
//! Each client reaches only a bare quorum, whose members keep changing. Commands are held back
//! across those changes, servers lose data or change their addresses, and a rival often tries right
//! afterwards.
//!
//! The scenario uses the driver of the general one. It omits the liveness checks, and spends their
//! time on further steps.

mod batches;
mod faults;
mod logins;
mod moves;
mod operations;
mod waiters;

use super::plan::{Distance, Plan, Size, USUAL_MAX_TTL, names_in_one_slot};
use super::scenario::Run;
use super::{Dice, Lane, Outcome, Topology};
use std::time::Duration;

/// The number of operations and faults in most runs.
const STEPS: usize = 48;

/// Separates the choice whether servers move from the other choices.
const MOVES: u64 = 12;

/// Ends the one name that a sharding proxy keeps on its second backend.
const APART: &str = "-apart";

pub(super) fn run(topology: Topology, mut dice: Dice<'_>, keep_timeline: bool) -> Outcome {
    let plan = plan(topology, &mut dice);
    let mut run = Run::new(topology, plan, dice, keep_timeline);
    run.disguise_servers();
    run.prepare_logins();
    run.build();
    run.pass(run.plan.node_timeout);
    run.extend_through_duplicate();
    if run.plan.has_readers {
        run.wait_behind_stray_keys(1);
    }
    for client in 0..run.plan.clients {
        run.change_quorum(client);
    }

    // A single node has no quorum that could change.
    let steps = if run.plan.nodes > 1 { STEPS } else { STEPS / 3 };
    for _ in 0..steps * run.dice.mostly(&[1], &[2]) {
        if run.dice.is_empty() || !run.oracle.violations.may_continue() {
            break;
        }
        run.take_step();
    }

    run.lock_in_batches();

    // The commands that are still held back run under the last holder.
    for client in 0..run.plan.clients {
        run.restore_links(client);
    }
    run.pass(USUAL_MAX_TTL);
    Outcome::new(topology, run.oracle, run.timeline)
}

fn plan(topology: Topology, dice: &mut Dice<'_>) -> Plan {
    let nodes = topology.nodes(dice.mostly(&[1, 3, 3, 3, 3, 3, 4, 5], &[2, 6, 7, 9]));
    let latency = Duration::from_micros(dice.pick(&[250, 1_000]));
    let is_forgetful = dice.chance(45);
    let has_restart_guard = is_forgetful && dice.chance(80);

    let names = dice.mostly(&[1, 1, 1, 2, 3, 3], &[4, 5, 9]);
    let mut resources = names_in_one_slot(names);
    if names > 1 {
        let any = 1 + dice.index(names - 1);
        resources[dice.pick(&[any, names - 1])].push_str(APART);
    }

    // A queue entry lasts for 2 to 10 s, so the longer TTLs outlast it.
    // They also lengthen the restart delay, which takes many steps.
    let usual: &[u32] = if is_forgetful {
        &[1, 1, 1, 3]
    } else {
        &[1, 5, 5]
    };
    let max_ttl = USUAL_MAX_TTL * dice.mostly(usual, &[10, 20]);

    let mut plan = Plan {
        size: Size::Small,
        nodes,
        clients: dice.mostly(&[3], &[2, 5]),
        resources,
        ttl: dice.mostly(&[USUAL_MAX_TTL / 2, USUAL_MAX_TTL], &[max_ttl]),
        max_ttl,
        node_timeout: Duration::from_millis(dice.between(30, 80)),
        latency,
        jitter: dice.up_to(latency),
        distance: Distance::Same,
        late: dice.up_to(USUAL_MAX_TTL / 2),
        breakage: None,
        is_deleting: false,
        is_aliased: topology == Topology::Standalone
            && nodes > 2
            && !has_restart_guard
            && dice.chance(20),
        has_moves: false,
        is_fenced: dice.chance(40),
        is_forgetful,
        is_election: false,
        has_readers: dice.chance(40),
        has_transfers: dice.chance(60),
        has_adoption_races: false,
        has_batches: names > 1 && dice.chance(50),
        has_restart_guard,
        has_overlaps: false,
        has_polling_client: dice.chance(15),
    };
    if dice.rarely() {
        plan.move_nodes_away();
    }
    plan.has_moves = nodes > 1 && !plan.is_aliased && dice.fork(MOVES).chance(40);
    plan
}

/// Returns the backend of a sharding proxy that has a key.
fn backend(key: &[u8]) -> usize {
    usize::from(
        key.windows(APART.len())
            .any(|part| part == APART.as_bytes()),
    )
}

impl Run<'_> {
    /// Gives some servers properties that a handshake does not reveal.
    fn disguise_servers(&mut self) {
        if self.plan.is_aliased && self.dice.chance(75) {
            self.count(Lane::Node(0), "a second address without a run ID");
            self.oracle.client_with_hidden_duplicate = Some(0);
            self.deny_info(0);
        }

        // Under the restart guard, a server without `INFO` never votes.
        if self.plan.has_moves && !self.plan.has_restart_guard && self.dice.chance(40) {
            for server in 0..self.world.servers().len() {
                if self.dice.chance(80) {
                    self.deny_info(server);
                }
            }
        }

        if self.plan.resources.len() > 1 && self.dice.chance(50) {
            for node in 0..self.plan.nodes {
                if self.site.is_standalone(node) && self.dice.chance(50) {
                    self.count(Lane::Node(node), "a sharding proxy");
                    self.site
                        .with_servers(&mut self.world, node, |server, _| server.shard_by(backend));
                }
            }
        }
    }

    fn deny_info(&mut self, server: usize) {
        self.note(Lane::World, || format!("server {server} denies INFO"));
        self.oracle.without_run_id.insert(server);

        // The default guard refuses a RESP3 server that has renamed `INFO`, but not a proxy's error.
        let error = if self.site.has_guard {
            "ERR unsupported command 'INFO'"
        } else {
            "ERR unknown command 'INFO'"
        };
        self.world
            .with_server(server, |server, _| server.fail_always("info", error));
    }

    fn take_step(&mut self) {
        self.draw_login();
        if self.dice.chance(55) {
            self.use_lock();
        } else {
            self.disturb_lock();
            if self.dice.chance(50) {
                self.pass_some_time();
                self.try_as_rival();
            }
        }
        self.pass_some_time();
    }

    /// Passes part of a round trip, a few round trips, or the time for a reconnect and a repair.
    fn pass_some_time(&mut self) {
        let Plan {
            latency,
            node_timeout,
            ..
        } = self.plan;
        let longest = self
            .dice
            .pick(&[latency * 2, latency * 12, node_timeout, node_timeout * 3]);
        let span = self.dice.up_to(longest);
        self.observe();
        self.pass(span);
    }

    /// Passes the time in which a healthy node answers a command and the one that follows it.
    fn pass_two_round_trips(&mut self) {
        self.observe();
        self.pass((self.plan.latency + self.plan.jitter) * 4);
    }

    /// Adds a branch to the timeline and the coverage table.
    fn count(&mut self, lane: Lane, branch: &'static str) {
        self.note(lane, || branch.into());
        self.oracle.coverage.hit(branch);
    }
}

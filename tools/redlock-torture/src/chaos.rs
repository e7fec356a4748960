//! Starts faults on servers, workers and the network. [`World::poll`] ends them.

use crate::clock;
use crate::dice::Dice;
use crate::options::Plant;
use crate::record::What;
use crate::server::{MAX_TTL, Server};
use crate::wall_clock::WallClock;
use crate::world::World;
use redlock_test::{AfterCut, Direction, Program};
use std::time::Duration;

/// A fault's name, weight, precondition and function. The function returns a description if it had
/// an effect.
struct Action(
    &'static str,
    u64,
    When,
    fn(&mut World, Target) -> Option<String>,
);

/// The precondition of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    Always,
    /// The action disables one server, and at most a minority may be unhealthy afterwards.
    OneMayFail,
    /// The action disables a minority, so all servers must be healthy.
    AllHealthy,
}
use When::{AllHealthy, Always, OneMayFail};

/// The chance that a turn of `--crashes` or `--evictions` takes a held lock from the servers.
const LOSS_PERCENT: u64 = 50;

/// The victim and duration of a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) node: usize,
    pub(crate) span: Duration,
    /// The process that holds the lock, for faults that affect workers.
    pub(crate) holder: Option<u32>,
}

/// Routine maintenance, in the order in which `--day` performs it.
static OPERATIONS: [Action; 11] = [
    Action("password added", 1, Always, World::add_password),
    Action("clients killed", 6, Always, World::kill_clients),
    Action(DNS_OUTAGE, 2, Always, World::fail_dns),
    Action(KILLED, 16, OneMayFail, World::kill_server),
    Action(OTHER_VERSION, 2, OneMayFail, World::replace),
    Action(RESTORED, 3, OneMayFail, World::restore),
    Action("server emptied", 2, OneMayFail, World::empty),
    Action("failover", 2, OneMayFail, World::fail_over),
    Action(
        "permissions revoked",
        5,
        OneMayFail,
        World::revoke_permissions,
    ),
    Action(CLOCK_SLEWED, 3, Always, World::slew_clock),
    Action(CLOCK_SET, 3, OneMayFail, World::set_clock),
];

/// Unplanned failures.
static FAILURES: [Action; 17] = [
    Action("late delivery", 6, Always, World::deliver_late),
    Action("connection cut", 13, Always, World::cut),
    Action("majority down", 2, Always, World::take_majority),
    Action("majority silent", 3, Always, World::silence_majority),
    Action("minority hung", 2, AllHealthy, World::hang_minority),
    Action(ROLLING_OUTAGE, 2, AllHealthy, World::rolling_outage),
    Action("network delays", 8, Always, World::delay),
    Action(LATENCY_CHANGED, 3, Always, World::change_latency),
    Action("network silent", 8, Always, World::silence),
    Action("rolling restart", 2, AllHealthy, World::rolling_restart),
    Action("scripts flushed", 3, Always, World::flush_scripts),
    Action("server out of memory", 4, Always, World::fill_memory),
    Action(STOPPED, 16, OneMayFail, World::stop_server),
    Action("snapshot taken", 2, Always, World::take_snapshot),
    Action(WORKER_KILLED, 4, Always, World::kill_worker),
    Action("worker stopped", 11, Always, World::stop_worker),
    Action("worker stopped long", 2, Always, World::stop_worker_long),
];

/// The share of draws that go to actions that have never run. It is not all of them, because an
/// action can fail repeatedly, and must not keep the others from running.
const OVERDUE_PERCENT: u64 = 25;

const CLOCK_SET: &str = "clock set";
const CLOCK_SLEWED: &str = "clock slewed";
const KILLED: &str = "server killed";
const ROLLING_OUTAGE: &str = "rolling outage";
const DNS_OUTAGE: &str = "dns outage";
pub(crate) const LATENCY_CHANGED: &str = "latency changed";
const OTHER_VERSION: &str = "server replaced";
const RESTORED: &str = "snapshot restored";
const STOPPED: &str = "server stopped";
const WORKER_KILLED: &str = "worker killed";

/// Closes all client connections. Subscribers are a separate client type.
const DISCONNECT: [&str; 2] = [
    "CLIENT KILL SKIPME yes TYPE normal",
    "CLIENT KILL SKIPME yes TYPE pubsub",
];

/// ACL rules that an operator might apply to the default user by mistake.
const REVOCATIONS: [&str; 9] = [
    "-@all",
    "-@scripting",
    "-@write",
    "-eval -evalsha",
    "-set",
    "-del",
    "-get",
    "-info -ping",
    "resetkeys ~side",
];

/// Returns the names of the maintenance actions.
pub(crate) fn operations() -> impl Iterator<Item = &'static str> {
    OPERATIONS.iter().map(|Action(name, ..)| *name)
}

fn all() -> impl Iterator<Item = &'static Action> {
    OPERATIONS.iter().chain(&FAILURES)
}

/// Draws an action according to the weights, or one of `overdue`, which have never run but can now.
///
/// A run fails if it misses an action. The weights alone can miss one that has a low weight, or a
/// precondition that rarely holds.
fn draw_action(dice: &mut Dice, overdue: &[&'static Action]) -> Option<&'static Action> {
    if !overdue.is_empty() && dice.chance(OVERDUE_PERCENT) {
        return overdue.get(dice.index(overdue.len())).copied();
    }

    let total_weight = all().map(|Action(_, weight, ..)| weight).sum();
    let mut offset = dice.below(total_weight);
    for action @ Action(_, weight, ..) in all() {
        if offset < *weight {
            return Some(action);
        }
        offset -= weight;
    }
    None
}

impl World {
    /// Injects a random fault. Faults that affect workers prefer `holder`.
    pub(crate) fn inject_fault(&mut self, holder: Option<u32>) {
        if self.workers.setup.has_crashes {
            return self.crash_majority(holder);
        }
        if self.workers.setup.has_evictions {
            return self.evict_on_majority(holder);
        }
        if self.workers.setup.plant == Some(Plant::Forgetting)
            && (holder.is_some() || self.dice.chance(30))
        {
            return self.flush_majority();
        }

        let target = Target {
            node: self.dice.index(self.servers.len()),
            span: self.random_span(),
            holder,
        };
        let overdue: Vec<&Action> = self
            .never_done()
            .filter(|Action(_, _, when, _)| self.allows(*when))
            .collect();

        if let Some(Action(name, _, when, _)) = draw_action(&mut self.dice, &overdue)
            && self.allows(*when)
        {
            self.act(name, target);
        }
    }

    /// Returns whether a precondition holds now.
    fn allows(&self, when: When) -> bool {
        let unhealthy = self
            .servers
            .iter()
            .filter(|server| !server.is_healthy())
            .count();
        match when {
            Always => true,
            OneMayFail => unhealthy < self.minority().max(1),
            AllHealthy => unhealthy == 0,
        }
    }

    /// Runs the named action if it is possible now.
    pub(crate) fn act(&mut self, name: &str, target: Target) {
        let Some(Action(name, _, _, act)) = all().find(|Action(action, ..)| *action == name) else {
            return;
        };

        if self.is_possible(name)
            && let Some(text) = act(self, target)
        {
            self.update_nodes();
            *self.done.entry(name).or_default() += 1;
            self.recorder.write(clock::now(), What::Chaos(text));
        }
    }

    fn is_possible(&self, name: &str) -> bool {
        match name {
            ROLLING_OUTAGE => self.minority() > 0,
            OTHER_VERSION => self.programs.len() > 1,
            CLOCK_SET | CLOCK_SLEWED | DNS_OUTAGE => self.workers.setup.shim.is_some(),
            _ => true,
        }
    }

    fn never_done(&self) -> impl Iterator<Item = &'static Action> {
        all().filter(|Action(name, ..)| self.is_possible(name) && !self.done.contains_key(name))
    }

    /// Returns the names of the possible actions that have never run.
    pub(crate) fn missed(&self) -> impl Iterator<Item = &'static str> {
        self.never_done().map(|Action(name, ..)| *name)
    }

    /// Returns a duration that is usually short, and sometimes exceeds the longest TTL.
    fn random_span(&mut self) -> Duration {
        match self.dice.below(10) {
            0..5 => self.millis(5, 150),
            5..9 => self.millis(100, 700),
            _ => self.millis(700, 2_500),
        }
    }

    fn millis(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(self.dice.between(least, most))
    }

    const fn minority(&self) -> usize {
        self.servers.len().saturating_sub(1) / 2
    }

    /// Returns `count` nodes, starting at `first` and wrapping around.
    fn nodes_from(&self, first: usize, count: usize) -> impl Iterator<Item = usize> + use<> {
        let nodes = self.servers.len();
        (first..first + count).map(move |node| node % nodes)
    }

    fn up(&mut self, node: usize) -> Option<&mut Server> {
        self.servers.get_mut(node).filter(|server| server.is_up())
    }

    /// Like [`up`](Self::up), for a restart that may lose data. The proxy must refuse clients
    /// before the new process starts, because the controller may not be scheduled again until it
    /// accepts connections.
    fn take_offline(&mut self, node: usize) -> Option<&mut Server> {
        let server = self.servers.get_mut(node).filter(|server| server.is_up())?;
        self.proxies.get(node)?.set_target(None);
        Some(server)
    }

    fn later(&mut self, after: Duration, name: &'static str, target: Target) {
        self.agenda
            .push((clock::now().saturating_add(after), name, target));
    }

    // Maintenance.

    /// Adds a second password. The old one remains valid.
    fn add_password(&mut self, Target { node, .. }: Target) -> Option<String> {
        self.up(node)?.command("ACL SETUSER default >another");
        for command in DISCONNECT {
            self.up(node)?.command(command);
        }

        Some(format!(
            "server {node} adds a second password and closes all connections"
        ))
    }

    fn kill_clients(&mut self, Target { node, .. }: Target) -> Option<String> {
        for command in DISCONNECT {
            self.up(node)?.command(command);
        }
        Some(format!("server {node} closes all connections"))
    }

    /// Makes DNS lookups hang, and forces clients to resolve one node again.
    fn fail_dns(&mut self, target: Target) -> Option<String> {
        self.up(target.node)?;
        self.workers
            .fail_dns(clock::now().saturating_add(target.span))
            .ok()?;

        for command in DISCONNECT {
            self.up(target.node)?.command(command);
        }

        Some(format!(
            "DNS lookups hang for {:?}, and server {} closes all connections",
            target.span, target.node
        ))
    }

    fn kill_server(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        self.up(node)?.kill_for(span);
        Some(format!("server {node} is killed for {span:?}"))
    }

    /// Restarts the server as another version, which keeps the data if it can read it.
    fn replace(&mut self, Target { node, .. }: Target) -> Option<String> {
        let old = self.up(node)?.program.clone();
        let is_old = |program: &Program| program.path == old.path;
        let new = self
            .programs
            .iter()
            .cycle()
            .skip_while(|program| !is_old(program))
            .nth(1)
            .cloned()?;

        let text = format!("server {node} changes from {old} to {new}");
        self.take_offline(node)?.replace(new).ok()?;
        Some(text)
    }

    fn take_snapshot(&mut self, Target { node, .. }: Target) -> Option<String> {
        self.up(node)?.take_snapshot().ok()?;
        Some(format!("server {node} takes a snapshot"))
    }

    /// Restarts the server from its snapshot, taking one first if it has none.
    fn restore(&mut self, Target { node, .. }: Target) -> Option<String> {
        let server = self.up(node)?;
        if !server.has_snapshot() {
            server.take_snapshot().ok()?;
        }

        self.take_offline(node)?.restore().ok()?;
        Some(format!("server {node} restarts from its snapshot"))
    }

    fn empty(&mut self, Target { node, .. }: Target) -> Option<String> {
        self.take_offline(node)?.empty().ok()?;
        Some(format!("server {node} restarts without data"))
    }

    /// Starts a replica, which replaces the server once it is in sync.
    fn fail_over(&mut self, Target { node, .. }: Target) -> Option<String> {
        let number = self.done.get("failover").copied().unwrap_or_default();
        let folder = self.folder.join(format!("replica-{number}"));
        let server = self.servers.get(node).filter(|server| server.is_up())?;
        let slot = self.replicas.get_mut(node).filter(|slot| slot.is_none())?;

        *slot = Some(server.replica(folder, &mut self.dice).ok()?);
        Some(format!("server {node} starts a failover to a new replica"))
    }

    /// Restricts the default user. This also affects existing connections.
    fn revoke_permissions(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let rules = REVOCATIONS
            .get(self.dice.index(REVOCATIONS.len()))
            .copied()
            .unwrap_or("-@all");
        self.up(node)?
            .refuse_for(span, &format!("ACL SETUSER default {rules}"));
        Some(format!(
            "server {node} revokes permissions ({rules}) for {span:?}"
        ))
    }

    fn slew_clock(&mut self, Target { node, .. }: Target) -> Option<String> {
        let ahead = WallClock::random_offset(&mut self.dice);
        self.up(node)?.slew_clock(ahead);
        Some(format!(
            "server {node} slews its clock to an offset of {ahead} us"
        ))
    }

    fn set_clock(&mut self, Target { node, .. }: Target) -> Option<String> {
        let ahead = WallClock::random_offset(&mut self.dice);
        self.take_offline(node)?.set_clock(ahead).ok()?;
        Some(format!(
            "server {node} steps its clock to an offset of {ahead} us"
        ))
    }

    // Failures.

    fn stop_server(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        self.up(node)?.stop_for(span);
        Some(format!("server {node} is paused for {span:?}"))
    }

    /// Restarts the servers one by one with their data, as in an upgrade.
    fn rolling_restart(&mut self, target: Target) -> Option<String> {
        let pause = self.millis(150, 500);
        let span = self.millis(5, 100);
        let mut after = Duration::ZERO;
        for node in self.nodes_from(target.node, self.servers.len()) {
            self.later(
                after,
                KILLED,
                Target {
                    node,
                    span,
                    holder: None,
                },
            );
            after += pause;
        }

        Some(format!("all servers restart, one every {pause:?}"))
    }

    /// Leaves no server with a complete history, although at most a minority is down at any time.
    fn rolling_outage(&mut self, target: Target) -> Option<String> {
        let first = target.node;
        let minority = self.minority();
        let span = self.millis(300, 1_000);
        if minority == 0 {
            return None;
        }

        self.up(first)?.take_snapshot().ok()?;
        for node in self.nodes_from(first + 1, minority) {
            self.act(
                STOPPED,
                Target {
                    node,
                    span,
                    ..target
                },
            );
        }

        for node in self.nodes_from(first + 1 + minority, minority) {
            // Give clients time to reconnect to the servers that have returned.
            let after = span + MAX_TTL + Duration::from_millis(50);
            self.later(
                after,
                STOPPED,
                Target {
                    node,
                    span: MAX_TTL,
                    ..target
                },
            );
        }

        self.later(span, RESTORED, target);
        Some(format!(
            "a minority pauses for {span:?}, server {first} rolls back, then the rest pause"
        ))
    }

    /// Pauses the largest possible minority for longer than a short TTL.
    fn hang_minority(&mut self, target: Target) -> Option<String> {
        let span = self.millis(500, 3_000);
        for node in self.nodes_from(target.node, self.minority()) {
            self.act(
                STOPPED,
                Target {
                    node,
                    span,
                    ..target
                },
            );
        }

        Some(format!("a minority hangs for {span:?}"))
    }

    /// Kills or pauses a majority, so that no acquire can succeed.
    fn take_majority(&mut self, target: Target) -> Option<String> {
        let span = self.millis(50, 1_200);
        for node in self.nodes_from(target.node, self.servers.len() / 2 + 1) {
            let name = if self.dice.chance(50) {
                STOPPED
            } else {
                KILLED
            };
            self.act(
                name,
                Target {
                    node,
                    span,
                    ..target
                },
            );
        }

        Some(format!("a majority is down for {span:?}"))
    }

    /// Makes the server reject new keys without evicting any.
    fn fill_memory(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        self.up(node)?.refuse_for(span, "CONFIG SET maxmemory 1");
        Some(format!("server {node} is out of memory for {span:?}"))
    }

    fn flush_scripts(&mut self, Target { node, .. }: Target) -> Option<String> {
        self.up(node)?.command("SCRIPT FLUSH");
        Some(format!("server {node} flushes its script cache"))
    }

    fn stop_worker(&mut self, Target { span, holder, .. }: Target) -> Option<String> {
        let process =
            self.workers
                .stop(holder, clock::now().saturating_add(span), &mut self.dice)?;
        Some(format!("process {process} is paused for {span:?}"))
    }

    fn stop_worker_long(&mut self, target: Target) -> Option<String> {
        let span = self.millis(1_000, 4_000);
        self.stop_worker(Target { span, ..target })
    }

    fn kill_worker(&mut self, Target { holder, .. }: Target) -> Option<String> {
        let until = clock::now().saturating_add(self.millis(1, 400));
        let process = self.workers.kill(holder, until, &mut self.dice)?;
        Some(format!("process {process} is killed"))
    }

    /// Picks a latency between that of a rack and that of a continent. It applies to all nodes, or
    /// two nodes are ten times as far, or each client is near one node.
    fn change_latency(&mut self, Target { node: first, .. }: Target) -> Option<String> {
        let nodes = self.servers.len();
        let latency = [50, 250, 1_000, 10_000]
            .get(self.dice.index(4))
            .copied()
            .unwrap_or(50);
        let latency = Duration::from_micros(latency);
        let shape = self.dice.below(3);

        for (node, proxy) in self.proxies.iter().enumerate() {
            let is_far = shape == 1 && (node + nodes - first) % nodes < 2.min(nodes / 2);
            for slot in 0..self.workers.setup.nodes.len() {
                let is_beside = shape == 2 && slot % nodes == node;
                let latency = match (is_far, is_beside) {
                    (true, _) => latency * 10,
                    (_, true) => latency / 10,
                    (false, false) => latency,
                };
                proxy.set_latency(slot, latency);
            }
        }

        let shape = match shape {
            0 => "to all nodes".to_owned(),
            1 => format!("and ten times that to node {first} and the next"),
            _ => "and a tenth of that to one node per client".to_owned(),
        };
        Some(format!("one-way latency is {latency:?} {shape}"))
    }

    fn delay(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let most = self.millis(1, 80);
        self.proxies.get(node)?.delay(most, span);
        Some(format!(
            "proxy {node} delays traffic by up to {most:?} for {span:?}"
        ))
    }

    fn silence(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let direction = self.direction();
        self.proxies.get(node)?.stall(direction, span);
        Some(format!(
            "proxy {node} withholds traffic ({direction:?}) for {span:?}"
        ))
    }

    /// Stalls a majority in one direction, so that commands may run without being acknowledged.
    fn silence_majority(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let direction = self.direction();
        for node in self.nodes_from(node, self.servers.len() / 2 + 1) {
            self.proxies.get(node)?.stall(direction, span);
        }
        Some(format!(
            "a majority of proxies withholds traffic ({direction:?}) for {span:?}"
        ))
    }

    fn direction(&mut self) -> Direction {
        if self.dice.chance(50) {
            Direction::Requests
        } else {
            Direction::Replies
        }
    }

    fn cut(&mut self, Target { node, .. }: Target) -> Option<String> {
        let direction = self.direction();
        let after = self.dice.index(400);
        self.proxies
            .get(node)?
            .cut(direction, after, AfterCut::Lose);
        Some(format!(
            "proxy {node} disconnects after {after} bytes ({direction:?})"
        ))
    }

    fn deliver_late(&mut self, Target { node, .. }: Target) -> Option<String> {
        let after = self.dice.index(400);
        let late = self.millis(1, 3_000);
        self.proxies
            .get(node)?
            .cut(Direction::Requests, after, AfterCut::DeliverLate(late));
        Some(format!(
            "proxy {node} disconnects after {after} request bytes and delivers the rest \
             {late:?} later"
        ))
    }

    /// Sometimes returns how many servers to spare, so that at least a majority loses a held lock.
    fn draw_loss(&mut self, holder: Option<u32>) -> Option<usize> {
        // The clients' delay must have time to end, or no lock would be left to lose.
        let is_due = holder.is_some() && self.allows(AllHealthy) && self.dice.chance(LOSS_PERCENT);
        is_due.then(|| self.dice.index(self.minority() + 1))
    }

    /// Sometimes makes at least a majority of the servers evict their keys under a holder.
    fn evict_on_majority(&mut self, holder: Option<u32>) {
        let Some(spared) = self.draw_loss(holder) else {
            return;
        };

        for server in self.servers.iter().skip(spared) {
            server.evict();
        }

        *self.done.entry("majority evicted").or_default() += 1;
        let text = "a majority evicts its locks".into();
        self.recorder.write(clock::now(), What::Chaos(text));
    }

    /// Sometimes kills at least a majority of the servers under a holder. They return empty.
    fn crash_majority(&mut self, holder: Option<u32>) {
        let Some(spared) = self.draw_loss(holder) else {
            return;
        };

        let span = Duration::from_millis(self.dice.between(0, 300));
        for server in self.servers.iter_mut().skip(spared) {
            server.kill_for(span);
        }

        self.update_nodes();
        *self.done.entry("majority crashed").or_default() += 1;
        let text = format!("a majority crashes without persistence for {span:?}");
        self.recorder.write(clock::now(), What::Chaos(text));

        // A killed holder cannot restore its key, and the worker that replaces it has only clients
        // that have not seen the crash.
        let node = 0;
        self.act(WORKER_KILLED, Target { node, span, holder });
    }

    /// Breaks the assumptions: a majority loses its keys and stays reachable.
    fn flush_majority(&self) {
        let majority = self.servers.len() / 2 + 1;
        for server in self
            .servers
            .iter()
            .filter(|server| server.is_up())
            .take(majority)
        {
            server.command("FLUSHALL");
        }

        self.recorder.write(
            clock::now(),
            What::Chaos("a majority loses all data".into()),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_is_drawn_early_in_a_run() {
        /// A run of a minute makes several hundred draws.
        const DRAWS: usize = 200;

        for seed in 0..1_000 {
            let mut dice = Dice::seeded(seed);
            let mut overdue: Vec<&Action> = all().collect();
            for _ in 0..DRAWS {
                let Action(drawn, ..) = draw_action(&mut dice, &overdue).unwrap();
                overdue.retain(|Action(name, ..)| name != drawn);
            }

            let missed: Vec<&str> = overdue.iter().map(|Action(name, ..)| *name).collect();
            assert!(missed.is_empty(), "seed {seed}: {missed:?}");
        }
    }
}

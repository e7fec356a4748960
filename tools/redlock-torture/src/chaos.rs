//! What is done to servers, workers and the network between them. How it ends is for the [`World`] to see to.

use crate::clock;
use crate::options::Plant;
use crate::record::What;
use crate::server::{LONGEST_TTL, Server};
use crate::wall_clock::WallClock;
use crate::world::World;
use core::time::Duration;
use redlock_test::{AfterCut, Direction, Program};

/// Its name, how often it is done in proportion to the others, when it may be, and how; what that says was done, if it was.
struct Deed(&'static str, u64, When, fn(&mut World, Target) -> Option<String>);

/// When something may be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    Always,
    /// While fewer than a minority are ill: it takes a server away.
    ServersMayMiss,
    /// While all servers are well: it takes a minority of them away.
    ServersAreWell,
}
use When::{Always, ServersAreWell, ServersMayMiss};

/// To whom, and for how long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) node: usize,
    pub(crate) span: Duration,
    /// The process that holds the lock, for what is done to workers.
    pub(crate) holder: Option<u32>,
}

/// What operators do, in the order of a day.
static OPERATIONS: [Deed; 11] = [
    Deed("password added", 1, Always, World::add_password),
    Deed("clients killed", 6, Always, World::kill_clients),
    Deed(NAMES_LOST, 2, Always, World::lose_names),
    Deed(KILLED, 16, ServersMayMiss, World::kill_server),
    Deed(OTHER_VERSION, 2, ServersMayMiss, World::replace),
    Deed(RESTORED, 3, ServersMayMiss, World::restore),
    Deed("server emptied", 2, ServersMayMiss, World::empty),
    Deed("failover", 2, ServersMayMiss, World::fail_over),
    Deed("permissions revoked", 5, ServersMayMiss, World::take_rights),
    Deed(CLOCK_SLEWED, 3, Always, World::slew_clock),
    Deed(CLOCK_SET, 3, ServersMayMiss, World::set_clock),
];

/// What goes wrong by itself.
static ACCIDENTS: [Deed; 17] = [
    Deed("late delivery", 6, Always, World::deliver_late),
    Deed("connection cut", 13, Always, World::cut),
    Deed("majority down", 2, Always, World::take_majority),
    Deed("majority silent", 3, Always, World::silence_majority),
    Deed("minority hung", 2, ServersAreWell, World::hang_minority),
    Deed(MISSED_IN_TURN, 2, ServersAreWell, World::miss_in_turn),
    Deed("network delays", 8, Always, World::delay),
    Deed(NETWORK_MOVED, 3, Always, World::move_network),
    Deed("network silent", 8, Always, World::silence),
    Deed("rolling restart", 2, ServersAreWell, World::restart_in_turn),
    Deed("scripts flushed", 3, Always, World::flush_scripts),
    Deed("server out of memory", 4, Always, World::fill_memory),
    Deed(STOPPED, 16, ServersMayMiss, World::stop_server),
    Deed("snapshot taken", 2, Always, World::take_snapshot),
    Deed("worker killed", 4, Always, World::kill_worker),
    Deed("worker stopped", 11, Always, World::stop_worker),
    Deed("worker stopped long", 2, Always, World::stop_worker_long),
];

const CLOCK_SET: &str = "clock set";
const CLOCK_SLEWED: &str = "clock slewed";
const KILLED: &str = "server killed";
const MISSED_IN_TURN: &str = "rolling outage";
const NAMES_LOST: &str = "dns outage";
pub(crate) const NETWORK_MOVED: &str = "latency changed";
const OTHER_VERSION: &str = "server replaced";
const RESTORED: &str = "snapshot restored";
const STOPPED: &str = "server stopped";

/// Closes the connections of all clients; who listens to a channel is of a type of its own.
const HANG_UP: [&str; 2] = ["CLIENT KILL SKIPME yes TYPE normal", "CLIENT KILL SKIPME yes TYPE pubsub"];

/// What is taken from everybody but the operator, as those do who narrow rights down to what they believe is needed.
const RIGHTS: [&str; 9] = [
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

/// The names of what operators do.
pub(crate) fn operations() -> impl Iterator<Item = &'static str> {
    OPERATIONS.iter().map(|Deed(name, ..)| *name)
}

fn all() -> impl Iterator<Item = &'static Deed> {
    OPERATIONS.iter().chain(&ACCIDENTS)
}

impl World {
    /// Does something to somebody; preferably to `holder`, where it is a worker.
    pub(crate) fn strike(&mut self, holder: Option<u32>) {
        if self.workers.school.plant == Some(Plant::Forgetting) && (holder.is_some() || self.dice.chance(30))
        {
            return self.make_forget();
        }
        let target = Target { node: self.dice.index(self.servers.len()), span: self.a_while(), holder };
        // What needs others to be well is rarely possible: it is tried until it was done once.
        let never: Vec<&Deed> = self.never_done().filter(|Deed(_, _, when, _)| *when != Always).collect();
        let rare = never.get(self.dice.index(never.len())).filter(|_| self.dice.chance(15));
        let mut left = self.dice.below(all().map(|Deed(_, share, ..)| share).sum());
        let any = all().find(|Deed(_, share, ..)| {
            let is_it = left < *share;
            left = left.saturating_sub(*share);
            is_it
        });
        let Some(Deed(name, _, when, _)) = rare.copied().or(any) else { return };
        let ill = self.servers.iter().filter(|server| !server.is_well()).count();
        let may_be = match when {
            Always => true,
            ServersMayMiss => ill < self.minority().max(1),
            ServersAreWell => ill == 0,
        };
        if may_be {
            self.act(name, target);
        }
    }

    /// Does this, where it can be done now.
    pub(crate) fn act(&mut self, name: &str, target: Target) {
        let Some(Deed(name, _, _, act)) = all().find(|Deed(deed, ..)| *deed == name) else { return };
        if self.is_possible(name)
            && let Some(text) = act(self, target)
        {
            self.look_at_nodes();
            *self.done.entry(name).or_default() += 1;
            self.recorder.write(clock::now(), What::Chaos(text));
        }
    }

    fn is_possible(&self, name: &str) -> bool {
        match name {
            MISSED_IN_TURN => self.minority() > 0,
            OTHER_VERSION => self.programs.len() > 1,
            CLOCK_SET | CLOCK_SLEWED | NAMES_LOST => self.workers.school.shim.is_some(),
            _ => true,
        }
    }

    fn never_done(&self) -> impl Iterator<Item = &'static Deed> {
        all().filter(|Deed(name, ..)| self.is_possible(name) && !self.done.contains_key(name))
    }

    /// The names of what was never done, though it could be.
    pub(crate) fn missed(&self) -> impl Iterator<Item = &'static str> {
        self.never_done().map(|Deed(name, ..)| *name)
    }

    /// Mostly short, sometimes longer than any lock lives.
    fn a_while(&mut self) -> Duration {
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

    /// So many nodes from this one on.
    fn nodes_from(&self, first: usize, count: usize) -> impl Iterator<Item = usize> + use<> {
        let nodes = self.servers.len();
        (first..first + count).map(move |node| node % nodes)
    }

    fn up(&mut self, node: usize) -> Option<&mut Server> {
        self.servers.get_mut(node).filter(|server| server.is_up())
    }

    /// Like [`up`](Self::up), for a restart that may lose data. The proxy must refuse clients before the new
    /// process starts, because the controller may not be scheduled again until it accepts connections.
    fn take_offline(&mut self, node: usize) -> Option<&mut Server> {
        let server = self.servers.get_mut(node).filter(|server| server.is_up())?;
        self.proxies.get(node)?.set_target(None);
        Some(server)
    }

    fn later(&mut self, after: Duration, name: &'static str, target: Target) {
        self.agenda.push((clock::now().saturating_add(after), name, target));
    }

    // What operators do.

    /// From now on there are two; who is connected, or comes with the old one, is let in.
    fn add_password(&mut self, Target { node, .. }: Target) -> Option<String> {
        self.up(node)?.command("ACL SETUSER default >another");
        for command in HANG_UP {
            self.up(node)?.command(command);
        }
        Some(format!("server {node} adds a second password and closes all connections"))
    }

    fn kill_clients(&mut self, Target { node, .. }: Target) -> Option<String> {
        for command in HANG_UP {
            self.up(node)?.command(command);
        }
        Some(format!("server {node} closes all connections"))
    }

    /// Nobody can look names up, and one node is to be looked up again.
    fn lose_names(&mut self, target: Target) -> Option<String> {
        self.up(target.node)?;
        self.workers.lose_names(clock::now().saturating_add(target.span)).ok()?;
        for command in HANG_UP {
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

    /// Another version goes on with its files, or without, if it cannot read them.
    fn replace(&mut self, Target { node, .. }: Target) -> Option<String> {
        let old = self.up(node)?.program.clone();
        let is_it = |program: &Program| program.path == old.path;
        let new = self.programs.iter().cycle().skip_while(|program| !is_it(program)).nth(1).cloned()?;
        let text = format!("server {node} changes from {old} to {new}");
        self.take_offline(node)?.replace(new).ok()?;
        Some(text)
    }

    fn take_snapshot(&mut self, Target { node, .. }: Target) -> Option<String> {
        self.up(node)?.take_snapshot().ok()?;
        Some(format!("server {node} takes a snapshot"))
    }

    /// It starts with what it knew some time ago; just now, where there is no older snapshot.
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

    /// A replica is started, and takes the server's place as soon as it can.
    fn fail_over(&mut self, Target { node, .. }: Target) -> Option<String> {
        let number = self.done.get("failover").copied().unwrap_or_default();
        let folder = self.folder.join(format!("replica-{number}"));
        let server = self.servers.get(node).filter(|server| server.is_up())?;
        let slot = self.replicas.get_mut(node).filter(|slot| slot.is_none())?;
        *slot = Some(server.replica(folder, &mut self.dice).ok()?);
        Some(format!("server {node} starts a failover to a new replica"))
    }

    /// Everybody but the operator may do less, on connections that stand, too.
    fn take_rights(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let rights = RIGHTS.get(self.dice.index(RIGHTS.len())).copied().unwrap_or("-@all");
        self.up(node)?.refuse_for(span, &format!("ACL SETUSER default {rights}"));
        Some(format!("server {node} revokes permissions ({rights}) for {span:?}"))
    }

    fn slew_clock(&mut self, Target { node, .. }: Target) -> Option<String> {
        let ahead = WallClock::any(&mut self.dice);
        self.up(node)?.slew_clock(ahead);
        Some(format!("server {node} slews its clock to an offset of {ahead} us"))
    }

    fn set_clock(&mut self, Target { node, .. }: Target) -> Option<String> {
        let ahead = WallClock::any(&mut self.dice);
        self.take_offline(node)?.set_clock(ahead).ok()?;
        Some(format!("server {node} steps its clock to an offset of {ahead} us"))
    }

    // What goes wrong by itself.

    fn stop_server(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        self.up(node)?.stop_for(span);
        Some(format!("server {node} is paused for {span:?}"))
    }

    /// As in an upgrade: one after the other, each with what it knew.
    fn restart_in_turn(&mut self, target: Target) -> Option<String> {
        let (pause, span) = (self.millis(150, 500), self.millis(5, 100));
        let mut after = Duration::ZERO;
        for node in self.nodes_from(target.node, self.servers.len()) {
            self.later(after, KILLED, Target { node, span, holder: None });
            after += pause;
        }
        Some(format!("all servers restart, one every {pause:?}"))
    }

    /// Never more than a minority is missing, and yet none is left that knows all: some miss what happens now, one forgets it, and
    /// when that one is back the others are gone.
    fn miss_in_turn(&mut self, target: Target) -> Option<String> {
        let (first, minority, span) = (target.node, self.minority(), self.millis(300, 1_000));
        if minority == 0 {
            return None;
        }
        self.up(first)?.take_snapshot().ok()?;
        for node in self.nodes_from(first + 1, minority) {
            self.act(STOPPED, Target { node, span, ..target });
        }
        for node in self.nodes_from(first + 1 + minority, minority) {
            // Long enough for clients to find those that are back.
            let after = span + LONGEST_TTL + Duration::from_millis(50);
            self.later(after, STOPPED, Target { node, span: LONGEST_TTL, ..target });
        }
        self.later(span, RESTORED, target);
        Some(format!("a minority pauses for {span:?}, server {first} rolls back, then the rest pause"))
    }

    /// As many as may be missing hang for seconds, longer than short locks live.
    fn hang_minority(&mut self, target: Target) -> Option<String> {
        let span = self.millis(500, 3_000);
        for node in self.nodes_from(target.node, self.minority()) {
            self.act(STOPPED, Target { node, span, ..target });
        }
        Some(format!("a minority hangs for {span:?}"))
    }

    /// So many at once that nobody can get in.
    fn take_majority(&mut self, target: Target) -> Option<String> {
        let span = self.millis(50, 1_200);
        for node in self.nodes_from(target.node, self.servers.len() / 2 + 1) {
            let name = if self.dice.chance(50) { STOPPED } else { KILLED };
            self.act(name, Target { node, span, ..target });
        }
        Some(format!("a majority is down for {span:?}"))
    }

    /// It takes nothing new, and forgets nothing either.
    fn fill_memory(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        self.up(node)?.refuse_for(span, "CONFIG SET maxmemory 1");
        Some(format!("server {node} is out of memory for {span:?}"))
    }

    fn flush_scripts(&mut self, Target { node, .. }: Target) -> Option<String> {
        self.up(node)?.command("SCRIPT FLUSH");
        Some(format!("server {node} flushes its script cache"))
    }

    fn stop_worker(&mut self, Target { span, holder, .. }: Target) -> Option<String> {
        let process = self.workers.stop(holder, clock::now().saturating_add(span), &mut self.dice)?;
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

    /// Nodes and clients are as far from each other as in one rack, one zone, several zones, or several countries; all alike,
    /// two nodes ten times as far, or each client beside a node of its own.
    fn move_network(&mut self, Target { node: first, .. }: Target) -> Option<String> {
        let nodes = self.servers.len();
        let distance = [50, 250, 1_000, 10_000].get(self.dice.index(4)).copied().unwrap_or(50);
        let distance = Duration::from_micros(distance);
        let shape = self.dice.below(3);
        for (node, proxy) in self.proxies.iter().enumerate() {
            let is_far = shape == 1 && (node + nodes - first) % nodes < 2.min(nodes / 2);
            for place in 0..self.workers.school.nodes.len() {
                let is_beside = shape == 2 && place % nodes == node;
                proxy.set_latency(
                    place,
                    match (is_far, is_beside) {
                        (true, _) => distance * 10,
                        (_, true) => distance / 10,
                        (false, false) => distance,
                    },
                );
            }
        }
        let shape = match shape {
            0 => "to all nodes".to_owned(),
            1 => format!("and ten times that to node {first} and the next"),
            _ => "and a tenth of that to one node per client".to_owned(),
        };
        Some(format!("one-way latency is {distance:?} {shape}"))
    }

    fn delay(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let most = self.millis(1, 80);
        self.proxies.get(node)?.delay(most, span);
        Some(format!("proxy {node} delays traffic by up to {most:?} for {span:?}"))
    }

    fn silence(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let way = self.way();
        self.proxies.get(node)?.stall(way, span);
        Some(format!("proxy {node} withholds traffic ({way:?}) for {span:?}"))
    }

    /// What a majority is told or says is under way for so long: it may act, and nobody hears of it.
    fn silence_majority(&mut self, Target { node, span, .. }: Target) -> Option<String> {
        let way = self.way();
        for node in self.nodes_from(node, self.servers.len() / 2 + 1) {
            self.proxies.get(node)?.stall(way, span);
        }
        Some(format!("a majority of proxies withholds traffic ({way:?}) for {span:?}"))
    }

    fn way(&mut self) -> Direction {
        if self.dice.chance(50) { Direction::Requests } else { Direction::Replies }
    }

    fn cut(&mut self, Target { node, .. }: Target) -> Option<String> {
        let (way, after) = (self.way(), self.dice.index(400));
        self.proxies.get(node)?.cut(way, after, AfterCut::Lose);
        Some(format!("proxy {node} disconnects after {after} bytes ({way:?})"))
    }

    fn deliver_late(&mut self, Target { node, .. }: Target) -> Option<String> {
        let (after, late) = (self.dice.index(400), self.millis(1, 3_000));
        self.proxies.get(node)?.cut(Direction::Requests, after, AfterCut::DeliverLate(late));
        Some(format!(
            "proxy {node} disconnects after {after} request bytes and delivers the rest {late:?} later"
        ))
    }

    /// What may never happen: a majority forgets what it granted.
    fn make_forget(&self) {
        let majority = self.servers.len() / 2 + 1;
        for server in self.servers.iter().filter(|server| server.is_up()).take(majority) {
            server.command("FLUSHALL");
        }
        self.recorder.write(clock::now(), What::Chaos("a majority loses all data".into()));
    }
}

//! Random contention during random failovers, migrations and disconnects. Replication loses no write here, so
//! every guarantee must hold. `REDLOCK_TOPOLOGY_SEEDS` sets the number of runs.

use super::*;
use redlock_core::internals::cluster::slot;
use redlock_core::{Fence, LostReason, NodeFault};
use redlock_sim::Memory;

const NAMES: [&str; 3] = ["a", "{a}x", "b"];
const CLIENTS: usize = 3;

struct Scenario {
    net: Deployment,
    seed: u64,
    holders: [Option<(usize, LockId)>; NAMES.len()],
    fences: [Option<Fence>; NAMES.len()],
    grants: usize,
}

impl Scenario {
    fn pick(&mut self, count: usize) -> usize {
        self.net.below(count as u64).try_into().unwrap()
    }

    fn contend(&mut self, millis: u64) {
        for _ in 0..millis {
            self.act();
            self.net.run(1);
            self.check();
        }
    }

    fn act(&mut self) {
        let (action, name, now) = (self.pick(400), self.pick(NAMES.len()), self.net.now);
        match (action, self.holders[name]) {
            (0..12, _) => {
                let (client, wait) = (self.pick(CLIENTS), ms(500 * self.net.below(3)));
                self.net.start(client, NAMES[name], |request| {
                    match (action % 4, request.ttl(ms(2_000)).wait(wait)) {
                        (0, request) => request.fenced(),
                        (1, request) => request.watch_loss(),
                        (2, request) => request.auto_renew(Duration::MAX),
                        (_, request) => request,
                    }
                });
            }
            // Extensions of different lengths reveal any reordering.
            (12..70, Some((client, lock))) => {
                let ttl = ms(300 + self.net.below(3_000));
                _ = self.net.clients[client].extend(lock, ttl, now);
            }
            (70..78, Some((client, lock))) => _ = self.net.clients[client].release(lock, now),
            (78, _) if !self.net.pipes.is_empty() => {
                let pipe = self.pick(self.net.pipes.len());
                self.net.cut(pipe);
            }
            _ => {}
        }
    }

    fn check(&mut self) {
        let (seed, now) = (self.seed, self.net.now);
        for (name, holder) in NAMES.iter().zip(&mut self.holders) {
            *holder = holder.filter(|(client, lock)| self.net.is_held(*client, *lock));
            if let Some((client, lock)) = *holder {
                let stored = self.net.servers.pttl(name, now).unwrap_or(0).try_into().unwrap();
                let deadline = self.net.clients[client].lock(lock).unwrap().deadline();
                assert!(
                    deadline <= now.saturating_add(ms(stored)),
                    "seed {seed}: {name} expires early at {now:?}"
                );
            }
        }
        for client in 0..CLIENTS {
            for event in std::mem::take(&mut self.net.events[client]) {
                match event {
                    Event::Acquired { lock, fence, .. } => self.on_grant(client, lock, fence),
                    Event::Lost { reason: LostReason::TokenGone, .. }
                    | Event::AliasSuspected { .. }
                    | Event::NodeDown { fault: NodeFault::Protocol(_), .. } => {
                        panic!("seed {seed}: {event:?}")
                    }
                    _ => {}
                }
            }
        }
    }

    fn on_grant(&mut self, client: usize, lock: LockId, fence: Option<Fence>) {
        let view = self.net.clients[client].lock(lock).unwrap();
        let name = NAMES.iter().position(|name| view.keys()[0] == *name).unwrap();
        assert_eq!(self.holders[name].replace((client, lock)), None, "seed {}: two holders", self.seed);
        assert!(fence.is_none() || fence > self.fences[name], "seed {}: the fence did not grow", self.seed);
        self.fences[name] = fence.or(self.fences[name]);
        self.grants += 1;
    }

    /// Checks that no command is stuck and that every client can still get every lock.
    fn finish(mut self) {
        for name in NAMES {
            if self.net.servers.migrating.contains_key(&slot(name.as_bytes())) {
                self.net.servers.finish_migration(name, self.net.now);
            }
        }
        for _ in 0..6_000 {
            for (client, lock) in self.holders.into_iter().flatten() {
                _ = self.net.clients[client].release(lock, self.net.now);
            }
            self.net.run(1);
            self.check();
        }
        assert!(self.grants > 10, "seed {}: only {} grants", self.seed, self.grants);
        for client in 0..CLIENTS {
            assert!(self.net.clients[client].is_idle(), "seed {}: {:?}", self.seed, self.net.clients[client]);
            for name in NAMES {
                self.net.start(client, name, |request| request.wait(ms(900)));
                let lock =
                    self.net.acquired(client).unwrap_or_else(|error| panic!("seed {}: {error}", self.seed));
                self.net.release(client, lock);
            }
        }
    }
}

fn simulate(kind: Kind, url: &str, disturb: fn(&mut Scenario)) {
    let seeds = std::env::var("REDLOCK_TOPOLOGY_SEEDS").map_or(4, |count| count.parse().unwrap());
    for seed in 0..seeds {
        let mut net = Deployment::new(kind, seed);
        (net.latency, net.servers.asks_if_split) = (1 + net.below(20), seed % 2 == 0);
        (0..CLIENTS).for_each(|_| _ = net.connect(url));
        let mut scenario = Scenario { net, seed, holders: [None; _], fences: [None; _], grants: 0 };
        while scenario.net.now < Instant::from_secs(15) {
            let pause = 50 + scenario.net.below(300);
            scenario.contend(pause);
            disturb(&mut scenario);
        }
        scenario.finish();
    }
}

#[test]
fn r23_locks_stay_exclusive_through_resharding_and_cluster_failovers() {
    simulate(Kind::Cluster, "s0", |it| {
        let (name, other, action) = (NAMES[it.pick(NAMES.len())], it.pick(servers::COUNT), it.pick(6));
        let (servers, now) = (&mut it.net.servers, it.net.now);
        let owner = servers.owner(name);
        let is_spare = !servers.owners.iter().chain(servers.migrating.values()).any(|used| *used == other);
        match (action, servers.migrating.contains_key(&slot(name.as_bytes()))) {
            (0 | 1, _) if is_spare => {
                if action == 0 {
                    servers.all[owner].stop();
                    it.contend(400);
                }
                let (servers, now) = (&mut it.net.servers, it.net.now);
                servers.replicate(owner, other, now);
                servers.promote(owner, other);
                it.contend(400);
                it.net.servers.all[owner].restart(Memory::Lose, it.net.now);
            }
            (0..4, true) => servers.move_keys(name, 1, now),
            (_, true) => servers.finish_migration(name, now),
            (_, false) if other != owner => servers.begin_migration(name, other),
            (_, false) => {}
        }
    });
}

/// The old primary comes back empty and writable, and one Sentinel never hears of the failover.
#[test]
fn r23_locks_stay_exclusive_through_sentinel_failovers() {
    simulate(Kind::Sentinel, GROUP, |it| {
        let (epoch, old) = *it.net.servers.views.iter().max().unwrap();
        let (new, leader) = ((old + 1 + it.pick(2)) % 3, it.pick(3));
        it.net.servers.all[old].stop();
        it.contend(300);
        it.net.servers.replicate(old, new, it.net.now);
        for sentinel in [leader, (leader + 1) % 3] {
            it.net.announce(sentinel, (epoch + 1, new));
            it.contend(200);
        }
        it.net.servers.all[old].restart(Memory::Lose, it.net.now);
        it.contend(1_500);
    });
}

//! Cluster and Sentinel behaviour on top of simulated servers. The server with index `i` has the host `si`.

use crate::bench::bulk;
use redlock_core::Instant;
use redlock_core::internals::cluster::{SLOTS, slot};
use redlock_core::internals::command::encode;
use redlock_sim::{Dialect, Server, SessionId};
use std::collections::BTreeMap;

pub(super) const COUNT: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Servers 0 to 2 start as primaries.
    Cluster,
    /// Servers 3 to 5 are Sentinels.
    Sentinel,
    /// Standalone servers that reject keys from different slots.
    EnforcesSlots,
}

pub(super) struct Servers {
    kind: Kind,
    pub(super) all: Vec<Server>,
    pub(super) owners: Vec<usize>,
    /// The target of each migrating slot.
    pub(super) migrating: BTreeMap<u16, usize>,
    /// Whether a source that lacks some of the keys replies `ASK`, like Redis 6.2, instead of `TRYAGAIN`.
    pub(super) asks_if_split: bool,
    /// The epoch and primary that each Sentinel reports.
    pub(super) views: [(u32, usize); 3],
    /// Commands that the ACL denies.
    pub(super) denied: Vec<&'static str>,
    /// The number of commands with keys that each server has received.
    pub(super) keyed: [usize; COUNT],
}

impl Servers {
    pub(super) fn new(kind: Kind) -> Self {
        // Mixed versions make redirected commands fall back to other variants.
        let dialects = [Dialect::Redis84, Dialect::Valkey9, Dialect::Redis7].into_iter().cycle();
        Self {
            kind,
            all: dialects.zip(0..).take(COUNT).map(|(dialect, seed)| Server::new(dialect, seed)).collect(),
            owners: (0..SLOTS).map(|slot| usize::from(slot * 3 / SLOTS)).collect(),
            migrating: BTreeMap::new(),
            asks_if_split: false,
            views: [(0, 0); 3],
            denied: Vec::new(),
            keyed: [0; COUNT],
        }
    }

    pub(super) fn owner(&self, key: &str) -> usize {
        match self.kind {
            Kind::Cluster => self.owners[usize::from(slot(key.as_bytes()))],
            Kind::Sentinel | Kind::EnforcesSlots => self.views.iter().max().unwrap().1,
        }
    }

    /// Returns the TTL that a new client would find, in milliseconds.
    pub(super) fn pttl(&self, key: &str, now: Instant) -> Option<i64> {
        let on = |server: usize| self.all[server].pttl(key.as_bytes(), now);
        on(self.owner(key)).or_else(|| on(*self.migrating.get(&slot(key.as_bytes()))?))
    }

    pub(super) fn begin_migration(&mut self, key: &str, to: usize) {
        self.migrating.insert(slot(key.as_bytes()), to);
    }

    /// Moves up to `count` keys of the migrating slot of `key`.
    pub(super) fn move_keys(&mut self, key: &str, count: usize, now: Instant) {
        let (from, moving) = (self.owner(key), slot(key.as_bytes()));
        let [source, target] = self.all.get_disjoint_mut([from, self.migrating[&moving]]).unwrap();
        for key in source.keys(now).iter().filter(|key| slot(key) == moving).take(count) {
            target.copy_from(source, key, now);
            source.remove(key, now);
        }
    }

    pub(super) fn finish_migration(&mut self, key: &str, now: Instant) {
        self.move_keys(key, usize::MAX, now);
        let slot = slot(key.as_bytes());
        self.owners[usize::from(slot)] = self.migrating.remove(&slot).unwrap();
    }

    pub(super) fn replicate(&mut self, from: usize, to: usize, now: Instant) {
        let [source, target] = self.all.get_disjoint_mut([from, to]).unwrap();
        target.keys(now).iter().for_each(|key| _ = target.remove(key, now));
        source.keys(now).iter().for_each(|key| target.copy_from(source, key, now));
    }

    /// Gives the slots and imports of one cluster member to another.
    pub(super) fn promote(&mut self, from: usize, to: usize) {
        let owners = self.owners.iter_mut().chain(self.migrating.values_mut());
        owners.filter(|owner| **owner == from).for_each(|owner| *owner = to);
    }

    /// Runs one command and returns the session's output.
    pub(super) fn run(
        &mut self,
        at: usize,
        session: SessionId,
        is_asking: &mut bool,
        args: &[Vec<u8>],
        now: Instant,
    ) -> Vec<u8> {
        let words: Vec<&str> = args.iter().map(|arg| str::from_utf8(arg).unwrap()).collect();
        if let Some(reply) = self.intercept(at, is_asking, &words, now) {
            return [self.all[at].output(session), reply.into()].concat();
        }
        self.all[at].receive(session, &encode(&args.iter().map(Vec::as_slice).collect::<Vec<_>>()), now);
        let output = self.all[at].output(session);
        let mode = match (words[0], self.kind) {
            ("HELLO", Kind::Cluster) => "cluster",
            ("HELLO", Kind::Sentinel) if at >= 3 => "sentinel",
            _ => return output,
        };
        String::from_utf8(output).unwrap().replace(&bulk("standalone"), &bulk(mode)).into()
    }

    fn intercept(&mut self, at: usize, is_asking: &mut bool, words: &[&str], now: Instant) -> Option<String> {
        let was_asking = std::mem::take(is_asking);
        if self.denied.iter().any(|denied| words.join(" ").starts_with(denied)) {
            return Some("-NOPERM denied\r\n".into());
        }
        Some(match words {
            ["ASKING"] => {
                *is_asking = true;
                "+OK\r\n".into()
            }
            ["CLUSTER", "INFO"] => bulk("cluster_size:3\r\n"),
            ["CLUSTER", "SLOTS"] => self.slot_map(),
            ["INFO", _] if self.kind == Kind::Sentinel && at >= 3 => bulk("redis_mode:sentinel\r\n"),
            ["SENTINEL", "MASTER", "locks"] => {
                format!("%1\r\n{}{}", bulk("config-epoch"), bulk(&self.views[at - 3].0.to_string()))
            }
            ["SENTINEL", _, "locks"] => format!("*2\r\n$2\r\ns{}\r\n$4\r\n6379\r\n", self.views[at - 3].1),
            ["SENTINEL", "MASTER", _] => "-ERR No such master with that name\r\n".into(),
            ["SENTINEL", ..] => "_\r\n".into(),
            ["EVAL" | "EVALSHA", _, count, rest @ ..] => {
                self.redirect(at, was_asking, &rest[..count.parse().unwrap()], now)?
            }
            ["SET" | "GET" | "GETRANGE" | "PTTL" | "DELEX" | "DELIFEQ", key, ..] => {
                self.redirect(at, was_asking, &[key], now)?
            }
            _ => return None,
        })
    }

    fn redirect(&mut self, at: usize, is_asking: bool, keys: &[&str], now: Instant) -> Option<String> {
        self.keyed[at] += 1;
        let (first, owner) = (slot(keys[0].as_bytes()), self.owner(keys[0]));
        if self.kind != Kind::Sentinel && keys.iter().any(|key| slot(key.as_bytes()) != first) {
            return Some("-CROSSSLOT Keys in request don't hash to the same slot\r\n".into());
        }
        let stored = self.all[at].keys(now);
        let missing = keys.iter().filter(|key| !stored.iter().any(|it| it == key.as_bytes())).count();
        let try_again = || "-TRYAGAIN Multiple keys request during rehashing of slot\r\n".into();
        match self.migrating.get(&first) {
            Some(to) if at == owner && missing > 0 => {
                let asks = missing == keys.len() || self.asks_if_split;
                Some(if asks { format!("-ASK {first} s{to}:6379\r\n") } else { try_again() })
            }
            Some(to) if at == *to && is_asking => (keys.len() > 1 && missing > 0).then(try_again),
            _ => (self.kind == Kind::Cluster && at != owner)
                .then(|| format!("-MOVED {first} s{owner}:6379\r\n")),
        }
    }

    /// Lists all servers without slots as replicas.
    fn slot_map(&self) -> String {
        let member = |index: usize| format!("*2\r\n$2\r\ns{index}\r\n:6379\r\n");
        let runs: Vec<&[usize]> = self.owners.chunk_by(|a, b| a == b).collect();
        let replicas: Vec<_> =
            (0..COUNT).filter(|it| runs.iter().all(|run| run[0] != *it)).map(member).collect();
        let (mut map, mut first) = (format!("*{}\r\n", runs.len()), 0);
        for run in runs {
            let (fields, last) = (3 + replicas.len(), first + run.len() - 1);
            map += &format!("*{fields}\r\n:{first}\r\n:{last}\r\n{}{}", member(run[0]), replicas.concat());
            first = last + 1;
        }
        map
    }
}

//! A simulated server that is set up and inspected in the table's [notation](crate::notation).

use std::assert_matches;
use std::collections::BTreeMap;

use redlock_core::Instant;
use redlock_core::internals::decode::Decoder;
use redlock_core::internals::reply::Reply;
use redlock_core::internals::{command, script};
use redlock_sim::{Dialect, Server, SessionId};

use crate::faults::Faults;
use crate::notation::{SUBSCRIBERS, channel, describe, expand, shorten};

/// When the keys are stored. It precedes [`NOW`], so a key with a negative TTL expires in between.
const START: Instant = Instant::ZERO;

/// When the script runs.
const NOW: Instant = Instant::from_micros(1_002_345);

const DEFAULT_LIFETIME: &str = "2000";
const NOTIFICATION_CODE_LENGTH: usize = 4;

/// The contents and TTL of each key.
pub(crate) type Keys = BTreeMap<String, String>;

pub(crate) struct Node {
    server: Server,
    pub(crate) faults: Faults,
    session: SessionId,
    subscriber: SessionId,
}

impl Node {
    pub(crate) fn new<'a>(dialect: Dialect, setup: impl Iterator<Item = &'a str>) -> Self {
        let mut keys = BTreeMap::new();
        let mut faults = Faults::default();
        for word in setup {
            if let Some((key, contents)) = word.split_once('=') {
                keys.insert(key, contents);
            } else {
                faults.add(word);
            }
        }

        let mut server = Server::new(dialect, 1).with_user("caller", "secret", &faults.acl());
        let subscriber = server.open(START);
        for client in SUBSCRIBERS {
            let subscribe = command::encode(&[b"SUBSCRIBE", channel(client).as_bytes()]);
            server.receive(subscriber, &subscribe, START);
        }
        drop(server.output(subscriber));

        let mut node = Self {
            session: server.open(START),
            server,
            faults,
            subscriber,
        };
        for (key, contents) in keys {
            node.store(key, contents);
        }
        node.prepare(&["AUTH", "caller", "secret"]);
        node.faults.inject(&mut node.server);
        node
    }

    /// Runs `SCRIPT KEY… , ARGUMENT…` and returns the reply.
    pub(crate) fn call(&mut self, call: &str) -> String {
        self.eval(call, Faults::wrap)
    }

    /// Like [`call`](Self::call), but returns how many commands the script calls.
    pub(crate) fn count_calls(&mut self, call: &str) -> usize {
        self.eval(call, Faults::wrap_to_count).parse().unwrap()
    }

    fn eval(&mut self, call: &str, wrap: fn(&Faults, &str) -> String) -> String {
        let (name, rest) = call.split_once(' ').unwrap();
        let (keys, arguments) = rest.split_once(',').unwrap();
        let script = script::ALL.iter().find(|script| script.name == name);
        let text = wrap(&self.faults, script.unwrap().text);
        let key_count = keys.split_whitespace().count().to_string();

        let mut words = vec!["EVAL", &text, &key_count];
        words.extend(keys.split_whitespace());
        words.extend(arguments.split_whitespace());
        describe(&self.send(&words, NOW))
    }

    pub(crate) fn keys(&self) -> Keys {
        let keys = self.server.keys(NOW);
        keys.iter()
            .map(|key| (shorten(key), self.contents(key)))
            .collect()
    }

    pub(crate) fn changes_since(&self, before: &Keys) -> Vec<String> {
        let after = self.keys();
        let deleted = before
            .keys()
            .filter(|key| !after.contains_key(*key))
            .map(|key| format!("{key}=-"));
        let written = after
            .iter()
            .filter(|(key, contents)| before.get(*key) != Some(*contents))
            .map(|(key, contents)| format!("{key}={contents}"));
        deleted.chain(written).collect()
    }

    pub(crate) fn notifications(&mut self) -> Vec<String> {
        let mut notifications = Vec::new();
        for message in self.replies(self.subscriber) {
            let Reply::Array(parts) = message else {
                panic!("not a message: {message}");
            };

            // The payload is the code, the recipient's token and the lock key.
            let payload = parts[2].as_bytes().unwrap();
            let (code, rest) = payload.split_at(NOTIFICATION_CODE_LENGTH);
            let client = shorten(rest.strip_suffix(b"a").unwrap());
            assert_eq!(parts[1].as_bytes(), Some(channel(&client).as_bytes()));
            notifications.push(format!("{client}<-{}", shorten(code)));
        }
        notifications
    }

    fn store(&mut self, key: &str, contents: &str) {
        let (value, ttl) = contents.split_once('/').unwrap_or((contents, ""));
        if value == "list" {
            self.server
                .put_list(key.as_bytes(), &[b"item"], None, START);
        } else if let Some(members) = value.strip_prefix('[') {
            for member in members.split_terminator([',', ']']) {
                self.store_member(key, member);
            }
        } else {
            self.prepare(&["SET", key, value]);
        }

        if !ttl.is_empty() {
            self.prepare(&["PEXPIREAT", key, &self.time_after(ttl)]);
        }
    }

    /// Stores a queue entry or a lease.
    fn store_member(&mut self, key: &str, member: &str) {
        let (name, left) = member.split_once(':').unwrap_or((member, DEFAULT_LIFETIME));
        let expiry = self.time_after(left);

        if let Some((waiter, ticket)) = name.split_once('#') {
            let expiry_member = format!("~{}", expand(waiter));
            self.prepare(&["ZADD", key, ticket, waiter]);
            self.prepare(&["ZADD", key, &format!("-{expiry}"), &expiry_member]);
        } else {
            self.prepare(&["ZADD", key, &expiry, name]);
        }
    }

    fn time_after(&self, millis: &str) -> String {
        (self.server.unix_millis(NOW) + millis.parse::<i64>().unwrap()).to_string()
    }

    fn contents(&self, key: &[u8]) -> String {
        let members = self.members(key);
        let value = match self.server.value(key, NOW) {
            Some(value) => shorten(&value),
            None if members.is_empty() => "list".into(),
            None => format!("[{}]", members.join(",")),
        };

        match self.server.pttl(key, NOW) {
            Some(ttl) => format!("{value}/{ttl}"),
            None => value,
        }
    }

    /// Returns the queue entries or leases in the order of their scores.
    fn members(&self, key: &[u8]) -> Vec<String> {
        let now = self.server.unix_millis(NOW) as f64;
        let scores: BTreeMap<_, _> = self.server.members(key, NOW).collect();
        let mut ordered: Vec<_> = scores.iter().collect();
        ordered.sort_by(|left, right| left.1.total_cmp(right.1));

        let mut members = Vec::new();
        for (&member, score) in ordered {
            // The expiry of a queue entry is shown with its waiter.
            if member.starts_with(b"~") && scores.contains_key(&member[1..]) {
                continue;
            }

            let name = shorten(member);
            let Some(negated_expiry) = scores.get([b"~", member].concat().as_slice()) else {
                members.push(format!("{name}:{}", score - now));
                continue;
            };

            let ticket = shorten(score.to_string().as_bytes());
            let lifetime = (-negated_expiry - now).to_string();
            if lifetime == DEFAULT_LIFETIME {
                members.push(format!("{name}#{ticket}"));
            } else {
                members.push(format!("{name}#{ticket}:{lifetime}"));
            }
        }
        members
    }

    /// Sends a command of the set-up.
    fn prepare(&mut self, words: &[&str]) {
        let reply = self.send(words, START);
        assert_matches!(reply, Reply::Ok | Reply::Integer(1), "{words:?}: {reply}");
    }

    fn send(&mut self, words: &[&str], at: Instant) -> Reply {
        let words: Vec<_> = words.iter().copied().map(expand).collect();
        let parts: Vec<_> = words.iter().map(String::as_bytes).collect();
        self.server
            .receive(self.session, &command::encode(&parts), at);
        self.replies(self.session).remove(0)
    }

    fn replies(&mut self, session: SessionId) -> Vec<Reply> {
        let output = self.server.output(session);
        let mut input = output.as_slice();
        let mut decoder = Decoder::new();
        std::iter::from_fn(|| decoder.next(&mut input).unwrap()).collect()
    }
}

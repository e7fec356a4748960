//! Random states of a server, and random calls of scripts.

use redlock_sim::Random;

use super::target::Fault;

const LOCKS: [&str; 2] = ["a", "b"];

/// The keys of both locks.
pub(super) const KEYS: [&str; 8] = [
    "a",
    "a:waiting",
    "a:readers",
    "a:fence",
    "b",
    "b:waiting",
    "b:readers",
    "b:fence",
];

/// `observe.lua` treats every client but `gone` as subscribed.
const CLIENTS: [&str; 3] = ["ann", "bob", "gone"];

const COMMANDS: [&str; 18] = [
    "get",
    "set",
    "del",
    "exists",
    "incr",
    "time",
    "pttl",
    "pexpire",
    "pexpireat",
    "persist",
    "zadd",
    "zrem",
    "zscore",
    "zrevrange",
    "zrangebyscore",
    "zremrangebyscore",
    "publish",
    "pubsub",
];

/// The keys and arguments of a script.
#[derive(Clone, Debug, Default)]
pub(super) struct Call {
    pub(super) keys: Vec<String>,
    pub(super) arguments: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Case {
    pub(super) seed: u64,
    /// The time that scripts see, in Unix milliseconds.
    pub(super) now: i64,
    /// The microseconds after `now`.
    pub(super) micros: i64,
    /// The commands that create the data.
    pub(super) setup: Vec<String>,
    pub(super) fault: Fault,
    unit: i64,
    random: Random,
}

impl Case {
    pub(super) fn new(seed: u64, now: i64, unit: i64) -> Self {
        let mut random = Random::new(seed);
        let fault = match random.below(8) {
            0 => Fault::Full,
            1..=3 => Fault::Denied(random.pick(&COMMANDS)),
            _ => Fault::None,
        };
        let mut case = Self {
            seed,
            now,
            micros: random.pick(&[0, 1, 999]),
            setup: Vec::new(),
            fault,
            unit,
            random,
        };

        // The keys are independent of each other, because a server can evict any of them.
        for lock in LOCKS {
            case.add_lock_key(lock);
            case.add_queue(&format!("{lock}:waiting"));
            case.add_leases(&format!("{lock}:readers"));
            case.add_counter(&format!("{lock}:fence"));
        }
        case
    }

    /// Returns two to four calls.
    pub(super) fn several(&mut self, call: fn(&mut Self) -> Call) -> Vec<Call> {
        let count = self.random.pick(&[2, 3, 4]);
        (0..count).map(|_| call(self)).collect()
    }

    /// Returns a release, whose TTL is 0, or an extension.
    pub(super) fn release_or_extension(&mut self) -> Call {
        let ttl = self.random.pick(&[0, self.unit]);
        Call {
            keys: vec![self.random.pick(&LOCKS).into()],
            arguments: vec![self.writer(), ttl.to_string()],
        }
    }

    pub(super) fn shared_set(&mut self) -> Call {
        Call {
            keys: self.reader_keys(),
            arguments: vec![self.reader(), self.ttl().to_string(), self.flag()],
        }
    }

    pub(super) fn shared_release(&mut self) -> Call {
        Call {
            keys: self.reader_keys(),
            arguments: vec![self.reader(), self.flag()],
        }
    }

    fn reader_keys(&mut self) -> Vec<String> {
        let lock = self.random.pick(&LOCKS);
        let suffixes = ["", ":waiting", ":readers"];
        suffixes.map(|suffix| format!("{lock}{suffix}")).into()
    }

    fn flag(&mut self) -> String {
        self.random.below(2).to_string()
    }

    pub(super) fn fenced_set(&mut self) -> Call {
        let retention = self.random.pick(&[0, 5 * self.unit]);
        let clock_unit = self.random.pick(&[1, 5_000, 1_000_000]);
        Call {
            keys: vec!["a".into(), "a:fence".into()],
            arguments: vec![
                self.writer(),
                self.ttl().to_string(),
                retention.to_string(),
                clock_unit.to_string(),
            ],
        }
    }

    fn add_lock_key(&mut self, key: &str) {
        let value = match self.random.below(12) {
            0..=2 => return,
            3 => return self.add_other_data(key),
            4..=5 => self.writer(),
            6 => return self.add_reservation(key),
            _ => "redlock-readers".into(),
        };
        self.setup.push(format!("SET {key} {value}"));
        self.add_expiry(key);
    }

    /// A reservation always expires. Otherwise its lease would last 1 ms, and the real time would
    /// decide the result.
    fn add_reservation(&mut self, key: &str) {
        let reader = self.reader();
        let ttl = self.ttl();
        self.setup.push(format!("SET {key} {reader} PX {ttl}"));
    }

    fn add_queue(&mut self, key: &str) {
        match self.random.below(10) {
            0..=5 => return,
            6 => return self.add_other_data(key),
            _ => {}
        }

        for ticket in 1..=self.random.pick(&[1, 2, 3]) {
            let waiters = [self.writer(), self.reader()];
            let waiter = &waiters[self.random.index(waiters.len())];
            let expiry = self.now + self.random.pick(&[0, 10_000, 10_000]);
            self.setup
                .push(format!("ZADD {key} {ticket} {waiter} -{expiry} ~{waiter}"));
        }
        self.add_expiry(key);
    }

    fn add_leases(&mut self, key: &str) {
        match self.random.below(10) {
            0..=1 => return,
            2 => return self.add_other_data(key),
            _ => {}
        }

        for _ in 0..self.random.pick(&[1, 2, 4]) {
            let reader = self.reader();
            // Some leases have ended.
            let expiry = self.now + self.random.pick(&[-1, 0, 1, 2, 3, 4]) * self.unit;
            self.setup.push(format!("ZADD {key} {expiry} {reader}"));
        }
        self.add_expiry(key);
    }

    fn add_counter(&mut self, key: &str) {
        let clock = self.now * 1_000 + self.micros;
        let value = match self.random.below(10) {
            0..=1 => return,
            2 => return self.add_other_data(key),
            3..=6 => (clock + self.random.pick(&[-5_000_000, -2, -1, 0, 1, 7_000])).to_string(),
            // These are at the limits of a counter's syntax, of Lua numbers and of 64 bits.
            _ => String::from(self.random.pick(&[
                "0",
                "7",
                "007",
                "-7",
                "1e3",
                "8999999999999999",
                "9007199254740991",
                "9007199254740992",
                "9223372036854775807",
                "12345678901234567890",
            ])),
        };
        self.setup.push(format!("SET {key} {value}"));
        self.add_expiry(key);
    }

    /// Stores an application's data in a key that a script needs.
    fn add_other_data(&mut self, key: &str) {
        let command = match self.random.below(2) {
            0 => format!("SET {key} text"),
            _ => format!("ZADD {key} {} text", self.now + self.ttl()),
        };
        self.setup.push(command);
        self.add_expiry(key);
    }

    /// Gives most keys an expiry.
    fn add_expiry(&mut self, key: &str) {
        if self.random.below(8) > 0 {
            let ttl = self.ttl();
            self.setup.push(format!("PEXPIRE {key} {ttl}"));
        }
    }

    fn ttl(&mut self) -> i64 {
        self.random.pick(&[1, 2, 3, 4]) * self.unit
    }

    fn writer(&mut self) -> String {
        format!("{:0<40}", self.random.pick(&CLIENTS))
    }

    fn reader(&mut self) -> String {
        self.writer() + "+shared"
    }
}

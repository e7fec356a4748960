//! Well-formed replies that no correct server would send at that point.

use std::ops::Range;

use proptest::prelude::*;
use proptest::sample::select;
use redlock_core::NodeId;
use redlock_core::internals::{TOKEN_DIGITS, cluster::slot};
use redlock_sim::Random;
use redlock_sim::topology::{host, server_at};

use super::calls::NAMES;
use super::frame::Frame;

/// Takes the place of the command for a push message.
pub(super) const PUSH: &str = "push";

/// A host to which connection attempts hang.
pub(super) const SILENT_HOST: &str = "silent";

/// Prefixes of command names. The empty one matches every reply.
#[rustfmt::skip]
const COMMANDS: &[&str] = &[
    "", "", "EVAL", "EVAL", "EVAL", "EVAL", "EVAL", "SET", "DEL", "PTTL", "GETRANGE", PUSH, PUSH,
    "HELLO", "INFO", "TIME", "CLIENT", "WAIT", "CLUSTER", "CLUSTER", "SENTINEL", "SENTINEL",
];

#[rustfmt::skip]
const NUMBERS: [i64; 20] = [
    0, 0, 1, 1, 2, 3, -1, -2, -3, 256, 16_383, 16_384, 65_536, 1_000_000_000, 1 << 32,
    (1 << 53) + 1, i64::MAX / 1_000_000, i64::MAX - 1, i64::MAX, i64::MIN,
];

#[rustfmt::skip]
pub(super) const ERRORS: [&str; 33] = [
    "ERR", "", "é", "NOAUTH x", "WRONGPASS x", "NOPERM x", "NOPERM No permissions to access a key",
    "NOPERM User u has no permissions to run the 'eval' command", "READONLY x", "MASTERDOWN x",
    "LOADING x", "BUSY x", "OOM x", "MISCONF x", "NOREPLICAS x", "CLUSTERDOWN x", "MOVED",
    "CROSSSLOT x", "TRYAGAIN x", "NOSCRIPT x", "NOPROTO x", "WRONGTYPE x", "DENIED x",
    "KEYCOLLISION key \"é", "UNBLOCKED x", "ERR unknown command 'x'", "ERR unknown subcommand 'x'",
    "ERR syntax error", "ERR wrong number of arguments", "ERR invalid expire time",
    "ERR max number of clients reached", "ERR Protocol error: x", "ERR ACL failure in script: x",
];

/// Strings that have a meaning in some reply, and one with multi-byte characters.
#[rustfmt::skip]
const WORDS: [&str; 13] = [
    "", "master", "slave", "replica", "master,failover_in_progress", "cluster", "sentinel",
    "standalone", "subscribe", "redlock-readers", "2.0.0", "99999999999.0.0",
    "éééééééééééééééééééééxééééééééé",
];

const NOTIFICATION_CODES: [&str; 5] = ["have", "more", "wait", "look", "open"];
const CODE_LENGTH: usize = 4;
const SLOTS: i64 = 16_384;

/// A rule that replaces some of one client's replies.
#[derive(Clone, Debug)]
pub(super) struct Replacement {
    command: &'static str,
    is_for_all_nodes: bool,
    /// The number of matching replies that pass unchanged first.
    skip: u32,
    times: u32,
    /// Whether each reply gets a different change.
    varies: bool,
    seed: u64,
}

prop_compose! {
    pub(super) fn replacement()(
        command in select(COMMANDS),
        is_for_all_nodes in any::<bool>(),
        skip in select(vec![0, 0, 1, 2, 5]),
        times in select(vec![1, 1, 1, 2, 3, 5, 30, u32::MAX]),
        varies in any::<bool>(),
        seed in any::<u64>().no_shrink(),
    ) -> Replacement {
        Replacement { command, is_for_all_nodes, skip, times, varies, seed }
    }
}

impl Replacement {
    /// Returns what replaces a reply of `node`, which consists of `servers`, if the rule applies.
    pub(super) fn apply(
        &mut self,
        node: NodeId,
        servers: Range<usize>,
        command: &str,
        reply: &Frame,
    ) -> Option<Frame> {
        let is_for_node = self.is_for_all_nodes || node.index() == 0;
        if self.times == 0 || !is_for_node || !command.starts_with(self.command) {
            return None;
        }
        if self.skip > 0 {
            self.skip -= 1;
            return None;
        }

        let mut generator = Generator {
            random: Random::new(self.seed),
            servers,
        };
        self.times -= 1;
        self.seed = self.seed.wrapping_add(self.varies.into());
        Some(generator.replace(command, reply))
    }
}

struct Generator {
    random: Random,
    /// The servers that a reply may name. Those of another node would make the two duplicates.
    servers: Range<usize>,
}

impl Generator {
    fn replace(&mut self, command: &str, reply: &Frame) -> Frame {
        let new = match self.random.below(4) {
            0 if !reply.is_push() => self.error(),
            1 | 2 if command == "CLUSTER" => self.slot_map(),
            _ => self.change(reply),
        };

        // Any other frame would count as the reply to a command.
        if reply.is_push() && !new.is_push() {
            return Frame::List('>', vec![Frame::bulk("invalidate"), new]);
        }
        new
    }

    // ---- changes that mostly keep the type, and so get past the engine's parser ----

    fn change(&mut self, frame: &Frame) -> Frame {
        if self.one_in(5) {
            return self.any_frame();
        }

        match frame {
            Frame::Line(':', _) if self.one_in(2) => Frame::integer(self.number()),
            Frame::Line(':', value) => Frame::integer((value == "0").into()),
            Frame::Line('+', _) => Frame::Line('_', String::new()),
            Frame::Line(..) => Frame::Line('+', "OK".into()),
            Frame::Bulk(kind, body) => Frame::Bulk(
                *kind,
                self.change_text(&String::from_utf8_lossy(body)).into(),
            ),
            Frame::List(kind, items) => Frame::List(*kind, self.change_items(items.clone())),
        }
    }

    fn change_items(&mut self, mut items: Vec<Frame>) -> Vec<Frame> {
        if items.is_empty() {
            return vec![self.any_frame()];
        }

        let index = self.random.index(items.len());
        match self.random.below(12) {
            0 => items.truncate(index),
            1 => items.extend(vec![items[index].clone(); self.random.pick(&[1, 2, 300])]),
            2 => drop(items.remove(index)),
            _ => items[index] = self.change(&items[index]),
        }
        items
    }

    fn change_text(&mut self, text: &str) -> String {
        if text.parse::<i64>().is_ok() {
            return self.number().to_string();
        }
        if server_at(text).is_some() {
            return self.host();
        }
        if text.contains("\r\n") {
            return self.change_info(text);
        }

        let key_start = CODE_LENGTH + TOKEN_DIGITS;
        let is_notification = text.len() > key_start && text.is_ascii();
        if !is_notification {
            self.random.pick(&WORDS).into()
        } else if self.one_in(3) {
            [&text[..key_start], self.random.pick(&NAMES)].concat()
        } else {
            [self.random.pick(&NOTIFICATION_CODES), &text[CODE_LENGTH..]].concat()
        }
    }

    fn change_info(&mut self, text: &str) -> String {
        let mut changed = String::new();
        for line in text.lines() {
            let is_changed = self.one_in(4);
            changed += &match line.rsplit_once(':') {
                // Two nodes with this run ID look like one server (R24).
                Some(("run_id", _)) if is_changed => format!("run_id:{:040}\r\n", 0),
                Some((name, value)) if is_changed => {
                    format!("{name}:{}\r\n", self.change_text(value))
                }
                _ => format!("{line}\r\n"),
            };
        }
        changed
    }

    // ---- new frames ----

    fn any_frame(&mut self) -> Frame {
        match self.random.below(8) {
            0 | 1 => Frame::integer(self.number()),
            2 => Frame::bulk(&self.number().to_string()),
            3 => {
                let kind = self.random.pick(&['*', '*', '%', '~']);
                let length = self.random.below(4);
                Frame::List(kind, (0..length).map(|_| self.any_frame()).collect())
            }
            4 | 5 => {
                let lines = ["_", "+OK", "+PONG", "+", ",inf", "#t", "(9", "$-1", "*-1"];
                let mut line = self.random.pick(&lines).to_owned();
                Frame::Line(line.remove(0), line)
            }
            _ => self.error(),
        }
    }

    fn error(&mut self) -> Frame {
        let mut text = if self.one_in(4) {
            self.redirect()
        } else {
            self.random.pick(&ERRORS).into()
        };
        if self.one_in(6) {
            text += " script: abc, on @user_script:1.";
        }
        Frame::Line('-', text)
    }

    fn redirect(&mut self) -> String {
        let code = self.random.pick(&["MOVED", "ASK"]);
        let name = self.random.pick(&NAMES);
        let slot = self.mostly(slot(name.as_bytes()).into());
        format!("{code} {slot} {}:{}", self.host(), self.mostly(6379))
    }

    /// Returns a reply to `CLUSTER SLOTS`, which may have gaps.
    fn slot_map(&mut self) -> Frame {
        let count = self.random.pick(&[1, 2, 4]);
        let width = SLOTS / count;

        let mut ranges = Vec::new();
        for first in (0..count).map(|index| index * width) {
            let mut range = vec![Frame::integer(first), Frame::integer(first + width - 1)];
            for _ in 0..=self.random.below(3) {
                let host = Frame::bulk(&self.host());
                let port = Frame::integer(self.mostly(6379));
                range.push(Frame::List('*', vec![host, port]));
            }
            if !self.one_in(5) {
                ranges.push(Frame::List('*', range));
            }
        }
        Frame::List('*', ranges)
    }

    fn host(&mut self) -> String {
        if self.one_in(5) {
            return self
                .random
                .pick(&["", "?", "gone", SILENT_HOST, "é"])
                .into();
        }
        host(self.servers.start + self.random.index(self.servers.len()))
    }

    fn mostly(&mut self, usual: i64) -> i64 {
        if self.one_in(8) { self.number() } else { usual }
    }

    fn number(&mut self) -> i64 {
        self.random.pick(&NUMBERS)
    }

    fn one_in(&mut self, odds: u64) -> bool {
        self.random.below(odds) == 0
    }
}

//! The simulated and real servers on which the scripts run.

use std::path::Path;

use redlock_core::Instant;
use redlock_core::internals::command;
use redlock_core::internals::decode::Decoder;
use redlock_core::internals::reply::Reply;
use redlock_sim::{Condition, Dialect, Server, SessionId};

use crate::real::{Connection, RealServer};
use crate::simulated::multibulk;

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    None,
    /// The server has reached `maxmemory`.
    Full,
    /// The ACL denies the command.
    Denied(&'static str),
}

impl Fault {
    fn acl(self) -> String {
        match self {
            Self::Denied(command) => format!("+@all ~* &* -{command}"),
            Self::None | Self::Full => "+@all ~* &*".into(),
        }
    }
}

pub(super) trait Target {
    /// The unit of all TTLs in milliseconds. Two runs must be much less than that apart.
    const UNIT: i64;

    fn unix_millis(&mut self) -> i64;

    /// Replaces the data with the result of the commands in `setup`, and injects the fault.
    fn prepare(&mut self, setup: &[String], fault: Fault);

    /// Sends a command as the user that the fault applies to.
    fn call(&mut self, words: &[&str]) -> Reply;

    /// Sends a command with all permissions.
    fn inspect(&mut self, words: &[&str]) -> Reply;
}

pub(super) struct Simulated {
    server: Server,
    user: SessionId,
    admin: SessionId,
}

impl Simulated {
    pub(super) fn new(dialect: Dialect, fault: Fault) -> Self {
        let acl = fault.acl();
        let rules: Vec<_> = acl.split(' ').collect();
        let mut server = Server::new(dialect, 1).with_user("u", "p", &rules);
        Self {
            user: server.open(Instant::ZERO),
            admin: server.open(Instant::ZERO),
            server,
        }
    }

    fn send(&mut self, session: SessionId, words: &[&str]) -> Reply {
        self.server.receive(session, &encode(words), Instant::ZERO);
        decode(&self.server.output(session))
    }
}

impl Target for Simulated {
    const UNIT: i64 = 1;

    fn unix_millis(&mut self) -> i64 {
        self.server.unix_millis(Instant::ZERO)
    }

    fn prepare(&mut self, setup: &[String], fault: Fault) {
        *self = Self::new(self.server.dialect(), fault);
        for line in setup {
            let reply = self.inspect(&line.split(' ').collect::<Vec<_>>());
            assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply}");
        }

        assert_eq!(self.call(&["AUTH", "u", "p"]), Reply::Ok);
        if matches!(fault, Fault::Full) {
            self.server.set_condition(Some(Condition::Oom));
        }
    }

    fn call(&mut self, words: &[&str]) -> Reply {
        self.send(self.user, words)
    }

    fn inspect(&mut self, words: &[&str]) -> Reply {
        self.send(self.admin, words)
    }
}

pub(super) struct Real {
    server: RealServer,
    user: Connection,
    admin: Connection,
}

impl Real {
    pub(super) fn start(program: &Path) -> Self {
        let server = RealServer::start(program, &[]);
        Self {
            user: server.connect(),
            admin: server.connect(),
            server,
        }
    }
}

impl Target for Real {
    const UNIT: i64 = 100_000;

    fn unix_millis(&mut self) -> i64 {
        let seconds = text(&self.inspect(&["EVAL", "return redis.call('time')[1]", "0"]));
        seconds.parse::<i64>().unwrap() * 1_000
    }

    fn prepare(&mut self, setup: &[String], fault: Fault) {
        let set_user = format!("ACL SETUSER u on >p {}", fault.acl());
        let mut lines = vec!["CONFIG SET maxmemory 0", "FLUSHALL", &set_user];
        lines.extend(setup.iter().map(String::as_str));

        // One write for all commands is much faster than a round trip for each.
        let pipeline: Vec<_> = lines.iter().copied().flat_map(multibulk).collect();
        self.admin.send(&pipeline);
        for line in lines {
            let reply = decode(&self.admin.ask(&[]));
            assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply}");
        }

        assert_eq!(self.call(&["AUTH", "u", "p"]), Reply::Ok);
        if matches!(fault, Fault::Full) {
            self.server.set_condition("oom");
        }
    }

    fn call(&mut self, words: &[&str]) -> Reply {
        decode(&self.user.ask(&encode(words)))
    }

    fn inspect(&mut self, words: &[&str]) -> Reply {
        decode(&self.admin.ask(&encode(words)))
    }
}

/// Returns the text of a string reply.
pub(super) fn text(reply: &Reply) -> String {
    let bytes = reply.as_bytes().unwrap_or_else(|| panic!("{reply}"));
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn encode(words: &[&str]) -> Vec<u8> {
    let parts: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
    command::encode(&parts).to_vec()
}

fn decode(mut bytes: &[u8]) -> Reply {
    Decoder::new().next(&mut bytes).unwrap().unwrap()
}

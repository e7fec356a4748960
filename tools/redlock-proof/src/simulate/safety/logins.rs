//! New credentials on Dragonfly, whose `AUTH` selects database 0. If it refuses the `SELECT` that
//! follows, the next commands run where a held lock looks free (R22).

use crate::simulate::scenario::Run;
use crate::simulate::sent::{Verb, classify};
use crate::simulate::{Dice, Lane};
use redlock_sim::{Imitation, LogEntry};
use std::collections::BTreeSet;

/// Separates the choices of logins and refusals from the other choices.
const LOGINS: u64 = 22;

/// Only the first is transient.
const REFUSALS: [&str; 3] = [
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
    "NOPERM User default has no permissions to run the 'select' command",
    "ERR DB index is out of range",
];

impl Run<'_> {
    fn has_logins(&self) -> bool {
        self.site.imitation == Some(Imitation::Dragonfly)
    }

    /// Moves the locks out of database 0, and sometimes refuses the first handshakes.
    pub(super) fn prepare_logins(&mut self) {
        if !self.has_logins() {
            return;
        }
        self.site.use_other_database(&mut self.world);

        // Each handshake repeats a refused `SELECT` once.
        let mut dice = self.dice.fork(LOGINS);
        if dice.chance(30) {
            self.refuse_select(&mut dice, self.plan.clients * 2);
        }
    }

    /// Sometimes gives a client new credentials. It uses a lock before `AUTH` is answered.
    pub(super) fn draw_login(&mut self) {
        let mut dice = self.dice.fork(LOGINS);
        if !self.has_logins() || !dice.chance(12) {
            return;
        }

        let client = dice.index(self.plan.clients);
        if dice.chance(60) {
            let times = dice.pick(&[1, 1, 1, 3]);
            self.refuse_select(&mut dice, times);
        }

        let logged = self.start_logs();
        self.count(Lane::Client(client), "new credentials among faults");
        self.world.with_client(client, |engine, now| {
            engine.set_credentials("", "renewed", now);
        });
        match self.oracle.held(client) {
            Some(lock) if dice.chance(70) => self.extend(client, lock),
            Some(_) => self.release_together(client),
            None if self.token.is_some() && dice.chance(30) => self.use_last_token(client),
            None => self.request_lock(client, dice.up_to(self.plan.ttl / 2)),
        }
        self.pass_two_round_trips();

        for (server, from) in logged.into_iter().enumerate() {
            if has_misplaced_attempt(&self.world.servers()[server].log()[from..]) {
                self.count(Lane::World, "attempt behind a refused SELECT");
            }
            self.world
                .with_server(server, |server, _| server.keep_log(false));
        }
    }

    /// Makes most primaries refuse `SELECT` this many times.
    fn refuse_select(&mut self, dice: &mut Dice<'_>, times: usize) {
        let error = dice.pick(&REFUSALS);
        for node in 0..self.plan.nodes {
            // A refusal ends a connection, so its replies are lost.
            if self.is_hidden_duplicate(0, node) || dice.chance(15) {
                continue;
            }

            self.note(Lane::Node(node), || {
                format!("refuses SELECT {times} times: {error}")
            });
            let primary = self.site.primaries(&self.world, node, &self.key())[0];
            for _ in 0..times {
                self.world
                    .with_server(primary, |server, _| server.fail_next("select", error));
            }
        }
    }

    /// Makes all servers log their commands, and returns where each log continues.
    fn start_logs(&mut self) -> Vec<usize> {
        for server in 0..self.world.servers().len() {
            self.world
                .with_server(server, |server, _| server.keep_log(true));
        }
        let servers = self.world.servers().iter();
        servers.map(|server| server.log().len()).collect()
    }
}

/// Returns whether a connection that a refused `SELECT` has left in database 0 tries to set a lock.
fn has_misplaced_attempt(log: &[LogEntry]) -> bool {
    let mut misplaced = BTreeSet::new();
    log.iter().any(|entry| {
        if entry.is("select") && entry.reply.starts_with(b"-") {
            misplaced.insert(entry.session);
        }

        let command: Vec<&[u8]> = entry.args.iter().map(Vec::as_slice).collect();
        misplaced.contains(&entry.session)
            && entry.database == 0
            && matches!(classify(&command), Some((Verb::Set, _)))
    })
}

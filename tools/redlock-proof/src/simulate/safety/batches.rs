//! Rounds of acquires whose commands share batches, with faults inside those batches.

use crate::simulate::Lane;
use crate::simulate::scenario::Run;
use redlock_core::AcquireRequest;
use redlock_sim::{ConnectionFault, Direction};
use std::time::Duration;

/// Two multi-key locks need this many names to share a batch.
const MIN_NAMES: usize = 4;

/// About the size of a fenced acquire's `SET`, and of its reply.
const SET_BYTES: usize = 110;
const SET_REPLY_BYTES: usize = 5;

const SCRIPT_REFUSALS: [&str; 3] = [
    "ERR injected",
    "BUSY Redis is busy running a script",
    "NOPERM injected",
];

impl Run<'_> {
    /// Two clients take turns to lock all names at once, or compete for them.
    pub(super) fn lock_in_batches(&mut self) {
        for number in self.plan.resources.len()..MIN_NAMES {
            let name = format!("{{a}}batch{number}");
            self.oracle.add_resource(name.as_bytes());
            self.plan.resources.push(name);
        }

        for client in 0..self.plan.clients {
            self.restore_links(client);
            self.release_together(client);
        }
        self.pass(self.plan.node_timeout);

        for round in 0..self.dice.between(8, 12) {
            if self.dice.is_empty() || !self.oracle.violations.may_continue() {
                return;
            }

            // The first rounds send a script's text and a probe, in place of a batch.
            let client = usize::from(round % 2 == 1);
            if round > 3 && self.dice.chance(60) {
                self.disturb_batch(client);
            }
            self.request_in_one_turn(client);
            if self.dice.chance(25) {
                self.request_in_one_turn(1 - client);
            }

            self.pass_two_round_trips();
            if self.dice.chance(30) {
                self.pass_some_time();
            }
            if self.dice.chance(30) {
                self.request_in_one_turn(client);
                self.pass_two_round_trips();
            }
            self.release_together(client);
            self.release_together(1 - client);
            self.pass_two_round_trips();
        }
    }

    /// Requests a fenced lock for each name, or a multi-key lock for each pair. The releases
    /// of any held locks go between those requests.
    fn request_in_one_turn(&mut self, client: usize) {
        // A queue entry is no refusal, so it would not reveal a hidden duplicate (R24).
        let may_wait = self.oracle.client_with_hidden_duplicate != Some(client);
        let wait = if may_wait && self.dice.chance(50) {
            self.plan.node_timeout
        } else {
            Duration::ZERO
        };

        let names = self.plan.names();
        let in_pairs = self.dice.chance(30);
        let mut held = self.oracle.all_held(client);

        self.world.set_gathering(client, true);
        for names in names.chunks(if in_pairs { 2 } else { 1 }) {
            if let Some(lock) = held.pop() {
                self.release(client, lock);
            }

            let entropy = self.world.entropy();
            let mut request = AcquireRequest::all(names.to_vec(), entropy).wait(wait);
            if !in_pairs {
                request = request.fenced();
            }
            self.start_acquire(client, request, entropy);
        }
        self.world.set_gathering(client, false);
    }

    /// Lets a node run the `SET`s of the next batch without its script, or lose the later replies.
    fn disturb_batch(&mut self, client: usize) {
        let node = self.dice.index(self.plan.nodes);
        // Any client's script could get the error.
        if (0..self.plan.clients).any(|client| self.is_hidden_duplicate(client, node)) {
            return;
        }

        let commands = 1 + self.dice.index(self.plan.resources.len() + 1);
        match self.dice.below(5) {
            0 => self.cut_after(client, node, Direction::ToServer, commands * SET_BYTES),
            1 => self.cut_after(
                client,
                node,
                Direction::ToClient,
                commands * SET_REPLY_BYTES,
            ),
            2 => self.occupy(node),
            _ => {
                let error = self.dice.pick(&SCRIPT_REFUSALS);
                self.count(Lane::Node(node), "the script of a batch refused");
                self.site.with_servers(&mut self.world, node, |server, _| {
                    server.fail_next("eval", error);
                });
            }
        }
    }

    fn cut_after(&mut self, client: usize, node: usize, direction: Direction, bytes: usize) {
        self.count(Lane::Client(client), "connection cut within a batch");
        let fault = ConnectionFault::CutAfter(direction, bytes);
        self.world.with_network(|network, now| {
            for (connection, _) in network.open_connections(client) {
                if connection.node.index() == node {
                    network.disturb(client, connection, fault, now);
                }
            }
        });
    }
}

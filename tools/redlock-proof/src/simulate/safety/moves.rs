//! Addresses that move to the server of another node, which keeps running or restarts with its
//! data (R24).

use super::faults::node_id;
use crate::simulate::Lane;
use crate::simulate::scenario::Run;
use redlock_sim::{ConnectionFault, Memory};

/// How often the scenario waits half a node timeout for a client to reconnect.
const MAX_BACKOFF_STEPS: usize = 8;

/// A server that changes its address. Both fields are nodes of the clients' configuration.
#[derive(Clone, Copy)]
struct Move {
    from: usize,
    to: usize,
}

impl Run<'_> {
    /// Moves a server while a client depends on it. A swap sometimes stays for the rest of the run.
    pub(super) fn move_server(&mut self) {
        let mut movable: Vec<usize> = (0..self.plan.nodes).collect();
        movable.retain(|node| self.site.may_move(&self.world, *node));
        if movable.len() < 2 {
            return;
        }
        let from = movable.remove(self.dice.index(movable.len()));
        let to = self.dice.pick(&movable);
        let change = Move { from, to };
        let targets = [from, to].map(|node| (node, self.site.target(node)));

        let holder = self.some_holder();
        let client = holder.map_or_else(|| self.dice.index(self.plan.clients), |it| it.client);
        self.restore_links(client);
        for node in 0..self.plan.nodes {
            self.await_connection(client, node);
        }

        if self.dice.chance(65) {
            self.move_under_holder(client, change);
        } else {
            self.move_during_request(client, change);
        }
        self.try_as_rival();
        self.pass_some_time();

        if self.site.target(from) == self.site.target(to) || self.dice.chance(50) {
            for (node, target) in targets {
                self.lead(client, node, target);
            }
        }
        self.change_quorum(client);
    }

    /// One extension reaches the server at its old address, and the next at its new one. Neither
    /// usually reaches a quorum.
    fn move_under_holder(&mut self, client: usize, change: Move) {
        if self.oracle.held(client).is_none() {
            self.request_lock(client, self.plan.ttl);
            self.pass(self.plan.node_timeout);
        }
        let Some(lock) = self.oracle.held(client) else {
            return;
        };

        let others = self.other_nodes(change);
        let distant = &others[..self.plan.minority()];
        let is_confirmed = self.dice.chance(25);
        self.withhold(client, change.to);
        for node in distant.iter().skip(usize::from(is_confirmed)) {
            self.withhold(client, *node);
        }
        self.extend_to(client, lock, self.plan.max_ttl);
        self.pass_some_time();

        if is_confirmed && let Some(node) = distant.first() {
            self.refuse(client, *node);
        }
        self.change_address(client, change);
        if self.dice.chance(80) {
            self.await_connection(client, change.to);
        }

        if is_confirmed || self.dice.chance(20) {
            self.extend(client, lock);
        } else {
            self.extend_to(client, lock, self.plan.max_ttl);
        }
        self.pass(self.plan.node_timeout);
    }

    /// The server moves between the commands of an acquire or of an operation by token, which
    /// needs both addresses for its quorum.
    fn move_during_request(&mut self, client: usize, change: Move) {
        match self.oracle.held(client) {
            Some(lock) if self.plan.has_transfers => {
                self.token = self.oracle.detach(&mut self.world, client, lock);
            }
            Some(_) | None => self.release_together(client),
        }
        self.pass_two_round_trips();
        for node in &self.other_nodes(change)[..self.plan.minority()] {
            self.withhold(client, *node);
        }

        if self.oracle.has_detached_lock(&self.world) {
            self.withhold(client, change.to);
            self.use_last_token(client);
        } else {
            self.request_lock(client, self.plan.ttl / 2);
        }
        self.observe();
        let span = self.dice.up_to((self.plan.latency + self.plan.jitter) * 4);
        self.pass(span);

        self.count(Lane::Client(client), "server moved during a request");
        self.change_address(client, change);
        self.pass(self.plan.node_timeout);
    }

    /// Keeps a client's commands from a node, whose key then falls behind the others.
    fn withhold(&mut self, client: usize, node: usize) {
        if self.dice.chance(50) {
            self.hold_commands(client, node);
        } else {
            self.refuse(client, node);
        }
    }

    /// Passes the time in which a client mostly ends its backoff and completes a handshake.
    fn await_connection(&mut self, client: usize, node: usize) {
        for _ in 0..MAX_BACKOFF_STEPS {
            self.pass_two_round_trips();
            let open = self.world.network().open_connections(client);
            if open.iter().any(|(id, _)| id.node.index() == node) {
                return self.pass_two_round_trips();
            }
            self.pass(self.plan.node_timeout / 2);
        }
    }

    /// Returns the nodes whose addresses stay, in a random order.
    fn other_nodes(&mut self, Move { from, to }: Move) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.plan.nodes).collect();
        nodes.rotate_left(self.dice.index(self.plan.nodes));
        nodes.retain(|node| ![from, to].contains(node));
        nodes
    }

    /// Moves the server, and makes `client` connect to its new address. The old address leads to
    /// the other server, fails, or still leads to the same one.
    fn change_address(&mut self, client: usize, Move { from, to }: Move) {
        let moved = self.site.target(from);
        let displaced = self.site.target(to);

        // The fault comes first, so that it can hide the end of the old connection.
        let is_swap = self.dice.chance(40) || !self.may_share_server();
        if !is_swap && self.dice.chance(80) {
            self.cut(client, from);
        }

        let branch = if self.dice.chance(65) && self.restart_with_data(moved) {
            "restarted server moved"
        } else {
            "running server moved"
        };
        self.count(Lane::Node(moved), branch);
        let server = self.site.primaries(&self.world, moved, &self.key())[0];
        if self.oracle.without_run_id.contains(&server) {
            self.count(Lane::Node(moved), "server without a run ID moved");
        }

        if self.dice.chance(70) {
            self.world
                .with_network(|network, now| network.reset(client, node_id(to), now));
        }
        self.lead(client, to, moved);
        self.open_link(client, to);

        if is_swap {
            self.count(Lane::Node(displaced), "two servers swapped addresses");
            if self.dice.chance(50) {
                self.restart_with_data(displaced);
            }
            self.lead(client, from, displaced);
        }
    }

    /// Returns whether a client may reach one server through two addresses at the same time.
    /// Without run IDs, no client could tell it from two servers.
    fn may_share_server(&self) -> bool {
        self.oracle.without_run_id.is_empty()
    }

    /// Restarts a node's primary, unless it is waiting for its restart delay. Returns whether it
    /// has restarted.
    fn restart_with_data(&mut self, node: usize) -> bool {
        if self.restarts[node].is_some() {
            return false;
        }

        self.note(Lane::Node(node), || "restarted with its data".into());
        let server = self.site.primaries(&self.world, node, &self.key())[0];
        self.world
            .with_server(server, |server, now| server.restart(Memory::Keep, now));
        true
    }

    /// Makes a node's address lead to the server of `target`. The connections of `client` break,
    /// but some other clients stay on the previous server.
    fn lead(&mut self, client: usize, node: usize, target: usize) {
        if self.site.target(node) == target {
            return;
        }

        self.note(Lane::World, || {
            format!("the address of node {node} leads to the server of node {target}")
        });
        self.site.lead(&mut self.world, node, target);
        self.oracle.facts.is_aliased = true;

        for other in 0..self.plan.clients {
            if other == client || self.dice.chance(70) || !self.may_share_server() {
                self.strand(other, node);
            }
        }
    }

    /// Discards the commands in flight that the manual excepts: an extension to a server's old
    /// address can shorten the key on which its new address relies.
    pub(in crate::simulate) fn discard_late_extensions(&mut self) {
        for client in 0..self.oracle.clients() {
            for connection in self.oracle.take_superseded(&self.world, client) {
                self.note(Lane::Client(client), || {
                    format!("late commands of {connection:?} are discarded")
                });
                self.world.with_network(|network, now| {
                    network.disturb(client, connection, ConnectionFault::Reset, now);
                });
            }
        }
    }
}

//! Addresses that move to the server of another node, which keeps running or restarts with its
//! data (R24).

use crate::simulate::Lane;
use crate::simulate::scenario::Run;
use redlock_sim::{Belief, ConnectionFault, Memory};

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

        let client = match self.some_holder() {
            Some(holder) if self.dice.chance(70) => self.move_under_holder(holder, change),
            holder => self.move_during_request(holder, change),
        };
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
    /// usually reaches a quorum. Returns the holder's client.
    fn move_under_holder(&mut self, Belief { client, lock }: Belief, change: Move) -> usize {
        let others = self.other_nodes(change);
        let (distant, _) = others.split_at(self.plan.minority());
        let is_confirmed = self.dice.chance(25);

        self.restore_links(client);
        self.pass(self.plan.node_timeout);
        self.cut(client, change.to);
        for node in distant.iter().skip(usize::from(is_confirmed)) {
            self.cut(client, *node);
        }
        self.extend_to(client, lock, self.plan.max_ttl);
        self.pass_some_time();

        if is_confirmed && let Some(node) = distant.first() {
            self.cut(client, *node);
        }
        self.change_address(client, change);
        self.pass_some_time();

        match self.dice.below(4) {
            0 => {}
            1 => self.extend(client, lock),
            _ => self.extend_to(client, lock, self.plan.max_ttl),
        }
        self.pass_two_round_trips();
        client
    }

    /// The server moves between the commands of an acquire or of an operation by token, which
    /// needs both addresses for its quorum. Returns the client of that operation.
    fn move_during_request(&mut self, holder: Option<Belief>, change: Move) -> usize {
        let client = self.dice.index(self.plan.clients);
        self.restore_links(client);
        if let Some(holder) = holder {
            self.release_together(holder.client);
        }
        self.pass(self.plan.node_timeout);
        for node in &self.other_nodes(change)[..self.plan.minority()] {
            self.cut(client, *node);
        }

        if self.oracle.has_detached_lock(&self.world) {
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
        client
    }

    /// Returns the nodes whose addresses stay, in a random order.
    fn other_nodes(&mut self, Move { from, to }: Move) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.plan.nodes).collect();
        nodes.rotate_left(self.dice.index(self.plan.nodes));
        nodes.retain(|node| ![from, to].contains(node));
        nodes
    }

    /// Moves the server, and makes `client` connect to its new address. The old address leads to the
    /// other server, fails, or still leads to the same one.
    fn change_address(&mut self, client: usize, Move { from, to }: Move) {
        let moved = self.site.target(from);
        let displaced = self.site.target(to);

        // The fault comes first, so that it can hide the end of the old connection.
        let is_swap = self.dice.chance(40);
        if !is_swap && self.dice.chance(80) {
            self.cut(client, from);
        }

        let branch = if self.dice.chance(65) && self.restart_with_data(moved) {
            "restarted server moved"
        } else {
            "running server moved"
        };
        self.count(Lane::Node(moved), branch);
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
            if other == client || self.dice.chance(70) {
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

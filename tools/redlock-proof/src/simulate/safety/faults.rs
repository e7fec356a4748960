//! The faults of the safety scenario. None of them may give a lock two holders.

use crate::simulate::Lane;
use crate::simulate::scenario::Run;
use crate::simulate::site::is_stable;
use redlock_core::{Instant, NodeId};
use redlock_sim::{ConnectionFault, Connects, Flow, Link};
use std::time::Duration;

/// A third migration in quick succession is a documented way to two holders.
const QUICK_MIGRATIONS: u64 = 2;

impl Run<'_> {
    pub(super) fn disturb_lock(&mut self) {
        if self.plan.has_moves && self.dice.chance(15) {
            return self.move_server();
        }

        let client = match self.some_holder() {
            Some(holder) if self.dice.chance(70) => holder.client,
            Some(_) | None => self.dice.index(self.plan.clients),
        };
        let node = self.dice.index(self.plan.nodes);

        match self.dice.below(12) {
            0..=3 if !self.site.is_standalone(node) => self.disturb_deployment(),
            0 | 1 if self.plan.is_forgetful => self.restart_with_old_data(node),
            4 => self.pause_across_a_change(client),
            5 => self.occupy(node),
            6 | 7 => self.restore_links(client),
            _ => self.change_quorum(client),
        }
    }

    /// Cuts a client off from another minority of the nodes.
    pub(super) fn change_quorum(&mut self, client: usize) {
        self.restore_links(client);
        let first = self.dice.index(self.plan.nodes);
        for node in first..first + self.plan.minority() {
            self.oracle.coverage.hit("a bare quorum changed");
            self.cut(client, node % self.plan.nodes);
        }
    }

    /// Returns whether this is one of a client's two addresses of a server without a run ID.
    ///
    /// These links get no faults. Only a refusal can reveal such a duplicate (R14a), so after a lost
    /// command or reply it looks like two servers to any client (R24).
    pub(super) fn is_hidden_duplicate(&self, client: usize, node: usize) -> bool {
        self.oracle.client_with_hidden_duplicate == Some(client)
            && (node == 0 || node == self.plan.nodes - 1)
    }

    pub(super) fn cut(&mut self, client: usize, node: usize) {
        if self.is_hidden_duplicate(client, node) {
            return;
        }

        match self.dice.below(4) {
            0 => self.hold_replies(client, node),
            1 => self.hold_commands(client, node),
            _ => self.refuse(client, node),
        }
    }

    pub(super) fn refuse(&mut self, client: usize, node: usize) {
        self.note(Lane::Client(client), || {
            format!("node {node} refuses connections")
        });
        self.change_link(client, node, |link| link.connects = Connects::Refused);
        self.strand(client, node);
    }

    pub(super) fn hold_commands(&mut self, client: usize, node: usize) {
        if self.is_hidden_duplicate(client, node) {
            return;
        }

        self.note(Lane::Client(client), || {
            format!("commands to node {node} are held")
        });
        self.change_link(client, node, |link| link.to_server = Flow::Held);
    }

    pub(super) fn hold_replies(&mut self, client: usize, node: usize) {
        if self.is_hidden_duplicate(client, node) {
            return;
        }

        self.note(Lane::Client(client), || {
            format!("replies of node {node} are held")
        });
        self.change_link(client, node, |link| link.to_client = Flow::Held);
    }

    /// Ends a client's network faults. Held commands run now, or after those of a new connection.
    pub(super) fn restore_links(&mut self, client: usize) {
        self.note(Lane::Client(client), || "links restored".into());
        for node in 0..self.plan.nodes {
            let was_held = self.world.network().link(client, node_id(node)).to_server == Flow::Held;
            self.open_link(client, node);

            if was_held && self.dice.chance(30) {
                self.oracle
                    .coverage
                    .hit("held commands lost their connection");
                self.strand(client, node);
            }
        }
    }

    pub(super) fn open_link(&mut self, client: usize, node: usize) {
        self.change_link(client, node, |link| {
            link.to_server = Flow::Open;
            link.to_client = Flow::Open;
            link.connects = Connects::Normal;
        });
    }

    /// Breaks a client's connections to a node. The commands in flight still run, but late.
    pub(super) fn strand(&mut self, client: usize, node: usize) {
        if self.is_hidden_duplicate(client, node) {
            return;
        }

        self.note(Lane::Client(client), || {
            format!("connections to node {node} break")
        });
        self.world.with_network(|network, now| {
            for (connection, _) in network.open_connections(client) {
                if connection.node.index() == node {
                    network.disturb(client, connection, ConnectionFault::Strand, now);
                }
            }
        });
    }

    fn change_link(&mut self, client: usize, node: usize, change: impl FnOnce(&mut Link)) {
        let node = node_id(node);
        let mut link = self.world.network().link(client, node).clone();
        change(&mut link);
        self.world
            .with_network(|network, now| network.set_link(client, node, link, now));
    }

    /// The client then acts on replies that describe an earlier state.
    fn pause_across_a_change(&mut self, client: usize) {
        self.count(Lane::Client(client), "paused across a change");
        self.world.pause_client(client);

        let rival = (client + 1) % self.plan.clients;
        self.change_quorum(rival);
        let span = self.dice.up_to(self.plan.ttl);
        self.pass(span);
        self.request_lock(rival, self.plan.node_timeout);
        self.pass_some_time();

        self.resume(client);
    }

    fn resume(&mut self, client: usize) {
        self.note(Lane::Client(client), || "resumes".into());
        self.oracle.resuming(&self.world, client);
        self.world.resume_client(client);
        self.observe();
    }

    /// Briefly gives a free key to another program, so that the next holder must repair the node.
    pub(super) fn occupy(&mut self, node: usize) {
        let name = self.dice.index(self.plan.resources.len());
        let ttl = self.dice.up_to(self.plan.ttl / 4);
        self.put_stray_key(node, name, ttl);
    }

    /// Gives the name with this index to another program, if it is free on a standalone node.
    pub(super) fn put_stray_key(&mut self, node: usize, name: usize, ttl: Duration) {
        let key = self.site.key(self.plan.resources[name].as_bytes());
        if !self.site.is_standalone(node) {
            return;
        }

        self.note(Lane::Node(node), || {
            format!("name {name} is occupied for {ttl:?} if it is free")
        });
        self.site
            .with_servers(&mut self.world, node, |server, now| {
                if server.value(&key, now).is_none() {
                    server.put(&key, b"other", Some(ttl), now);
                }
            });
    }

    /// Takes a snapshot, lets the lock change, and restarts the node from that snapshot or empty.
    fn restart_with_old_data(&mut self, node: usize) {
        // With several nodes out of use, most of the run would pass without a holder.
        if self.restarts.iter().any(Option::is_some) {
            return;
        }

        // A restart loses replies too.
        if self.is_hidden_duplicate(0, node) {
            return;
        }

        self.note(Lane::Node(node), || "snapshot saved".into());
        self.site
            .with_servers(&mut self.world, node, |server, _| server.save());
        for _ in 0..self.dice.below(3) {
            self.use_lock();
            self.pass_some_time();
        }

        self.lose_memory(node);
        let guard_end = self.world.now().saturating_add(self.plan.max_ttl);
        if self.plan.has_transfers
            && let Some(holder) = self.some_holder()
        {
            self.token = self
                .oracle
                .detach(&mut self.world, holder.client, holder.lock);
        }
        self.pass(self.plan.node_timeout);

        // The snapshot may have a token, whether or not that is still valid.
        for client in 0..self.plan.clients {
            self.extend_by_token(client);
        }
        self.pass_some_time();
        self.use_lock();

        if self.plan.has_restart_guard && self.dice.chance(50) {
            self.try_before_guard_ends(node, guard_end);
        }
    }

    /// A client reconnects late in a node's restart guard, and needs that node for a quorum.
    fn try_before_guard_ends(&mut self, node: usize, guard_end: Instant) {
        let left = guard_end.saturating_duration_since(self.world.now());
        self.pass(left.saturating_sub(self.plan.node_timeout * 3));

        let client = self.dice.index(self.plan.clients);
        self.restore_links(client);
        self.strand(client, node);
        for other in 1..=self.plan.minority() {
            self.cut(client, (node + other) % self.plan.nodes);
        }
        self.request_lock(client, self.plan.ttl);
    }

    fn disturb_deployment(&mut self) {
        let longest = self.plan.node_timeout / self.dice.pick(&[1, 5, 5]);
        self.set_lags(longest);
        if self.dice.chance(60) || !is_stable(&self.world) {
            return;
        }

        // Another node's address could stay on the old primary, which would give the group two
        // votes.
        if self.site.has_moved_group {
            return;
        }

        // The manual asks for this time between migrations.
        if self.oracle.coverage.count("slot migrated") >= QUICK_MIGRATIONS {
            self.pass(self.plan.node_timeout);
        }
        let longest = self.dice.mostly(&[self.plan.ttl / 4], &[self.plan.ttl * 4]);
        self.start_change(longest);
    }
}

pub(super) fn node_id(node: usize) -> NodeId {
    NodeId::new(u8::try_from(node).unwrap_or(0))
}

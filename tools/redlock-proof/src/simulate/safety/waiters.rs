//! Waits that reach a grant on an unusual path. Random operations rarely take these paths.

use crate::simulate::Lane;
use crate::simulate::scenario::Run;
use redlock_core::AcquireRequest;
use std::time::Duration;

impl Run<'_> {
    /// A waiter gets the lock without a minority, which keeps its queue entries. It then repairs
    /// those nodes and depends on them, while the next waiter uses their queues.
    pub(super) fn wait_behind_stray_keys(&mut self, client: usize) {
        let minority = self.plan.minority();
        if minority == 0 || self.plan.is_aliased {
            return;
        }
        let node_timeout = self.plan.node_timeout;
        let is_shared = self.plan.has_readers;
        let next = (client + 1) % self.plan.clients;

        self.count(Lane::Client(client), "waiter behind stray keys");
        self.restore_links(client);
        self.restore_links(next);
        for node in 0..self.plan.nodes {
            let timeouts = if node < minority { 2 } else { 1 };
            self.put_stray_key(node, 0, node_timeout * timeouts);
        }
        self.request_first_name(client, is_shared, self.plan.ttl, 10);
        self.pass(node_timeout * 5);

        let Some(lock) = self.oracle.held(client) else {
            return;
        };
        for node in minority..minority * 2 {
            self.cut(client, node);
            self.cut(next, node);
        }
        self.extend_to(client, lock, self.plan.max_ttl);
        self.pass_two_round_trips();

        self.request_first_name(next, is_shared, self.plan.ttl, 10);
        self.pass(node_timeout * 5);
    }

    /// A wait ends in the local queue, before the refusal of the attempt ahead has arrived. The lock
    /// is free by then, so the last attempt can win (R35).
    pub(super) fn wait_behind_unanswered_attempt(&mut self, client: usize) {
        if self.plan.is_aliased || self.oracle.is_acquiring(client) {
            return;
        }
        let wait = self.plan.node_timeout / 2;
        let is_shared = self.plan.has_readers && self.dice.chance(30);

        self.restore_links(client);
        self.pass(self.plan.node_timeout);
        for node in 0..self.plan.nodes {
            self.put_stray_key(node, 0, wait);
            self.hold_replies(client, node);
        }
        self.request_first_name(client, false, self.plan.node_timeout, 0);
        self.request_first_name(client, is_shared, wait + wait / 4, 70);

        self.pass(wait + wait / 2);
        self.restore_links(client);
        self.pass_two_round_trips();
    }

    /// Requests the first name, with a chance of `percent` for each option.
    fn request_first_name(&mut self, client: usize, is_shared: bool, wait: Duration, percent: u64) {
        let entropy = self.world.entropy();
        let mut request = AcquireRequest::new(self.plan.resources[0].clone(), entropy).wait(wait);
        if is_shared {
            request = request.shared();
        }
        let request = self.add_options(request, percent);
        self.start_acquire(client, request, entropy);
    }
}

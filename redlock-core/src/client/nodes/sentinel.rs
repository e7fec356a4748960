//! Queries the Sentinels of a node, and moves its main link to the primary that they name (R23).

use super::links::{connect, disconnect};
use super::{Context, NodeEvent, Nodes, arm};
use crate::error::{NodeFault, SentinelFault};
use crate::event::Event;
use crate::ids::NodeId;
use crate::node::handshake::Greeting;
use crate::node::{Control, Decision, LinkId, MAIN, Node, Peer, Tag, Topology};
use crate::wire::command::encode;
use crate::wire::reply::Reply;
use alloc::sync::Arc;
use core::time::Duration;

/// The Sentinel that leads a failover publishes the first at the promotion, and the second only at the end.
const ANNOUNCEMENTS: [&[u8]; 2] = [b"+promoted-slave", b"+switch-master"];

/// A Sentinel with this many unanswered commands gets no further queries.
const MAX_IN_FLIGHT: usize = 8;

impl Nodes {
    /// Asks all Sentinels for the primary. The main link connects once they have replied.
    pub(super) fn start_lookup(&mut self, cx: &mut Context, id: NodeId) {
        let Some(node) = self.get_mut(id) else { return };
        let Topology::Sentinel(discovery) = &mut node.topology else { return };
        discovery.start_lookup(cx.now);
        node.links.main.set_idle();
        if !cx.has_routing {
            return self.fail_link(cx, id, MAIN, NodeFault::Sentinel(SentinelFault::Unsupported));
        }
        for link in node.links.ids().skip(1) {
            if node.links.get(link).is_idle() {
                connect(cx, node, link);
            }
            query(cx, node, link);
        }
        self.follow_sentinels(cx, id);
    }

    /// Starts to use a link whose server is a Sentinel.
    pub(super) fn admit_sentinel(&mut self, cx: &mut Context, from: Peer, greeting: &Greeting) {
        let Some(node) = self.get_mut(from.node) else { return };
        let link = node.links.get_mut(from.link);
        link.on_ready(greeting, cx.now);
        // In RESP2, a subscribed connection cannot run queries.
        if let Some(connection) = link.connection_mut().filter(|_| greeting.has_pushes()) {
            for channel in ANNOUNCEMENTS {
                cx.outputs.push(
                    connection,
                    Tag::Subscribe,
                    &encode(&[b"SUBSCRIBE", channel]),
                    Duration::ZERO,
                );
            }
        }
        query(cx, node, from.link);
    }

    pub(super) fn on_sentinel_reply(&mut self, cx: &mut Context, from: Peer, reply: Reply) {
        if let Some(Node { topology: Topology::Sentinel(discovery), .. }) = self.get_mut(from.node) {
            discovery.on_reply(from.link, reply);
            self.follow_sentinels(cx, from.node);
        }
    }

    /// Handles a push that may be a Sentinel's announcement. It has no epoch, so it only prompts a query.
    pub(in crate::client) fn on_other_push(&mut self, cx: &mut Context, from: Peer) {
        if let Some(node) = self.get_mut(from.node).filter(|_| from.link != MAIN) {
            query(cx, node, from.link);
        }
    }

    pub(super) fn on_sentinel_timeout(&mut self, cx: &mut Context, id: NodeId) {
        let Some(node) = self.get_mut(id) else { return };
        let Topology::Sentinel(discovery) = &mut node.topology else { return };
        if discovery.on_timeout(cx.now) {
            node.links.ids().skip(1).for_each(|link| query(cx, node, link));
        }
        self.follow_sentinels(cx, id);
    }

    /// Acts on the current reports.
    pub(super) fn follow_sentinels(&mut self, cx: &mut Context, id: NodeId) {
        let Some(node) = self.get_mut(id) else { return };
        arm(cx, node);
        let Topology::Sentinel(discovery) = &mut node.topology else { return };
        let (primary, is_switch) = match discovery.decide(&node.links, cx.now).filter(|_| cx.is_open()) {
            None => return,
            Some(Decision::Fail(fault)) => return self.fail_link(cx, id, MAIN, fault),
            Some(Decision::Connect(primary)) => (primary, false),
            Some(Decision::Switch(primary)) => (primary, true),
        };
        let was_ready = node.links.main.is_ready();
        if is_switch {
            // Replies from the old primary must not count, so its connection is not drained.
            let fault = NodeFault::Sentinel(SentinelFault::Failover);
            disconnect(cx, &node.links.main);
            cx.outputs.notice(Event::NodeDown { node: id, fault: fault.clone() });
            node.on_broken(MAIN, fault, &mut cx.rng, cx.now);
            node.links.main.reset_backoff();
        }
        node.links.main.address = Arc::new(node.links.main.address.with_endpoint(primary));
        connect(cx, node, MAIN);
        let reach = node.links.main.reach();
        self.emit(id, if was_ready { NodeEvent::Broken(reach) } else { NodeEvent::Reach(reach) });
    }
}

fn query(cx: &mut Context, node: &mut Node, link: LinkId) {
    let (link, Topology::Sentinel(discovery)) = (node.links.get_mut(link), &node.topology) else { return };
    if link.in_flight() < MAX_IN_FLIGHT
        && let Some(connection) = link.ready_connection()
    {
        for query in &discovery.queries {
            cx.outputs.push(connection, Tag::Control(Control::Sentinel), query, Duration::ZERO);
        }
    }
}

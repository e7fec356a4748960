//! Owns the nodes: opens and closes their connections, and reports each change as a [`NodeEvent`].

mod replies;

use super::context::{Context, Lifecycle};
use crate::error::NodeFault;
use crate::event::{DisconnectReason, Event};
use crate::ids::{ConnectionId, LockId, NodeId};
use crate::machine::{Reach, Verb};
use crate::node::handshake::{Flight, Greeting, Handshake};
use crate::node::{Connection, Feature, Node, Tag};
use crate::token::Value;
use crate::wire::command;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

pub(super) use replies::{Input, Interpreted};

/// A change that claims and operations must learn about.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NodeEvent {
    /// The handshake is done. `redirected` are the commands to send again, before all others.
    Ready { redirected: Vec<(LockId, Verb)> },
    /// A ready connection is gone. Its unanswered commands may still run.
    Broken(Reach),
    /// Reachability has changed while no connection was ready.
    Reach(Reach),
    /// The connection is moving to another cluster member, which will answer its commands.
    Redirected,
    /// The node is another address of a server that already votes (R24).
    Duplicate,
}

#[derive(Debug)]
pub(super) struct Nodes {
    nodes: Vec<Node>,
    events: VecDeque<(NodeId, NodeEvent)>,
    /// The entropy of the first acquire. Its first half names the client's notification channel.
    identity: Option<[u8; 16]>,
}

impl Nodes {
    /// Creates the configured nodes and starts to connect to all of them.
    pub(super) fn new(cx: &mut Context) -> Self {
        let node = |(id, address)| Node::new(id, Arc::clone(address), cx.config.watch_clocks(), cx.now);
        let mut nodes: Vec<Node> = (0..=u8::MAX).map(NodeId::new).zip(cx.config.nodes()).map(node).collect();
        nodes.iter_mut().for_each(|node| connect(cx, node));
        Self { nodes, events: VecDeque::new(), identity: None }
    }

    #[inline]
    pub(super) fn poll_event(&mut self) -> Option<(NodeId, NodeEvent)> {
        self.events.pop_front()
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(id.index())
    }

    pub(super) fn get_mut(&mut self, id: NodeId) -> Option<&mut Node> {
        self.nodes.get_mut(id.index())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.iter_mut()
    }

    /// Returns the node of `connection`, unless that connection has been replaced.
    fn current(&mut self, connection: ConnectionId) -> Option<&mut Node> {
        self.get_mut(connection.node).filter(|node| node.connection().map(Connection::id) == Some(connection))
    }

    pub(super) fn take_payload(&mut self, cx: &mut Context, connection: ConnectionId) -> Option<Bytes> {
        let node = self.current(connection)?;
        let payload = node.take_payload(cx.now);
        arm(cx, node);
        payload
    }

    // ---- notifications ----

    /// Gives `entropy` the prefix that all of this client's tokens share. Scripts derive its channel from that prefix.
    pub(super) fn with_client_prefix(&mut self, mut entropy: [u8; 16]) -> [u8; 16] {
        let identity = *self.identity.get_or_insert(entropy);
        entropy.iter_mut().zip(identity).take(8).for_each(|(byte, shared)| *byte = shared);
        entropy
    }

    /// Subscribes to the client's channel on every connection that has not done so yet.
    pub(super) fn subscribe(&mut self, cx: &mut Context) {
        let Some(identity) = self.identity.filter(|_| cx.config.wake_ups()) else { return };
        let connections = self.nodes.iter_mut().filter_map(Node::connection_mut);
        for connection in connections.filter(|connection| connection.subscription == Feature::Unused) {
            connection.subscription = Feature::Requested;
            let subscribe = command::subscribe(Value::new(identity, 0, None, None).client());
            // The first unanswered command sets the silence limit, so this one must not shorten it for the rest.
            let timeout = cx.config.node_timeout_for(Duration::MAX);
            cx.outputs.push(connection, Tag::Subscribe, &subscribe, timeout);
        }
    }

    /// Returns whether a quorum of nodes can queue this client for `key`. Otherwise its waiters poll.
    pub(super) fn can_queue(&self, cx: &Context, key: &[u8]) -> bool {
        self.iter().filter(|node| node.can_queue(key, cx.now)).count() >= cx.config.quorum().into()
    }

    // ---- connections ----

    pub(super) fn set_credentials(&mut self, cx: &mut Context, username: &str, password: &str) {
        for node in &mut self.nodes {
            node.set_credentials(username, password);
            // A handshake in progress uses the old credentials, so it starts again.
            if !node.is_ready() && cx.is_open() {
                disconnect(cx, node);
                connect(cx, node);
                self.events.push_back((node.id(), NodeEvent::Reach(node.reach())));
            }
        }
    }

    pub(super) fn on_timeout(&mut self, cx: &mut Context, id: NodeId) {
        let Some(node) = self.nodes.get_mut(id.index()) else { return };
        let Some(connection) = node.connection_mut() else {
            connect(cx, node);
            return self.events.push_back((id, NodeEvent::Reach(node.reach())));
        };
        match connection.check_timeout(cx.config.handshake_timeout(), cx.now) {
            Some(fault) => self.fail(cx, id, fault),
            None => arm(cx, node),
        }
    }

    pub(super) fn on_connected(&mut self, cx: &mut Context, id: ConnectionId) {
        let Some(node) = self.current(id) else { return };
        let (mut handshake, flight) =
            Handshake::start(node.capabilities.opening, node.address(), cx.config.client_name());
        handshake.prefix = cx.config.key_prefix().clone();
        if let Some(connection) = node.connection_mut().filter(|connection| connection.is_connecting()) {
            connection.start_handshake(handshake);
            send_flight(cx, connection, flight);
        }
    }

    pub(super) fn on_disconnected(&mut self, cx: &mut Context, id: ConnectionId, reason: DisconnectReason) {
        let Some(node) = self.current(id) else { return };
        let Some((fault, opening)) = node.connection_mut().map(|it| it.on_closed(reason)) else { return };
        if let Some(opening) = opening {
            node.capabilities.opening = opening;
        }
        self.on_broken(cx, id.node, fault);
    }

    /// Closes a connection that cannot be used any more.
    pub(super) fn fail(&mut self, cx: &mut Context, id: NodeId, fault: NodeFault) {
        if let Some(connection) = self.get(id).and_then(Node::connection) {
            cx.outputs.disconnect(connection.id());
            self.on_broken(cx, id, fault);
        }
    }

    fn on_broken(&mut self, cx: &mut Context, id: NodeId, fault: NodeFault) {
        let Some(node) = self.nodes.get_mut(id.index()) else { return };
        if node.is_ready() || node.fault() != fault {
            cx.outputs.notice(Event::NodeDown { node: id, fault: fault.clone() });
        }
        // Claims consider the commands of a redirect sent.
        let had_commands = node.route.finish().is_some() || node.is_ready();
        node.on_broken(fault, &mut cx.rng, cx.now);
        reconnect_when_due(cx, node);
        let event = if had_commands { NodeEvent::Broken } else { NodeEvent::Reach };
        self.events.push_back((id, event(node.reach())));
    }

    fn follow_redirect(&mut self, cx: &mut Context, id: NodeId) {
        let Some(node) = self.nodes.get_mut(id.index()) else { return };
        disconnect(cx, node);
        node.follow_redirect(&mut cx.rng, cx.now);
        reconnect_when_due(cx, node);
        self.events.push_back((id, NodeEvent::Redirected));
    }

    /// Accepts or rejects a node after its handshake. `is_in_use` returns whether a lock depends on a node.
    pub(super) fn admit(
        &mut self,
        cx: &mut Context,
        id: NodeId,
        greeting: Greeting,
        is_in_use: impl FnOnce(NodeId) -> bool,
    ) {
        if let Some(masters @ 2..) = greeting.masters.filter(|_| !cx.config.has_one_slot()) {
            return self.fail(cx, id, NodeFault::Sharded { masters });
        }
        if let Some(to) = greeting.moved.clone().filter(|_| has_one_owner(cx, greeting.masters))
            && let Some(node) = self.get_mut(id)
        {
            node.route.on_moved(to, None);
            return self.follow_redirect(cx, id);
        }
        if let Some(other) = self.find_server(&greeting) {
            // The earlier address in the configuration wins, unless a lock already depends on the other.
            if id > other || is_in_use(other) {
                return self.reject_duplicate(cx, id, other);
            }
            self.reject_duplicate(cx, other, id);
        }
        let Some(node) = self.nodes.get_mut(id.index()) else { return };
        cx.outputs.notice(Event::NodeUp { node: id });
        if node.on_ready(greeting, cx.now) {
            cx.outputs.notice(Event::NodeRestarted { node: id });
        }
        if node.capabilities.run_id().is_none() {
            cx.outputs.notice(Event::IdentityUnknown { node: id });
        }
        self.events.push_back((id, NodeEvent::Ready { redirected: node.route.finish().unwrap_or_default() }));
        self.subscribe(cx);
    }

    /// Returns a ready node that is connected to the same server process (R24).
    fn find_server(&self, greeting: &Greeting) -> Option<NodeId> {
        let run_id = greeting.run_id()?;
        self.iter().find(|node| node.is_ready() && node.capabilities.run_id() == Some(run_id)).map(Node::id)
    }

    fn reject_duplicate(&mut self, cx: &mut Context, id: NodeId, original: NodeId) {
        let Some(of) = self.get(original).map(Node::label) else { return };
        self.events.push_back((id, NodeEvent::Duplicate));
        self.fail(cx, id, NodeFault::Duplicate { of });
    }

    /// Returns whether a best-effort release is unanswered.
    pub(super) fn is_cleaning_up(&self) -> bool {
        self.iter().filter_map(Node::connection).any(|connection| connection.has_pending(Tag::Cleanup))
    }

    pub(super) fn close(&mut self, cx: &mut Context) {
        for node in &mut self.nodes {
            disconnect(cx, node);
            node.close();
            arm(cx, node);
        }
    }
}

/// Returns whether one member of a cluster with this many primaries owns the keys of all locks.
fn has_one_owner(cx: &Context, primaries: Option<u32>) -> bool {
    primaries.is_some_and(|primaries| primaries == 1 || cx.config.has_one_slot())
}

fn connect(cx: &mut Context, node: &mut Node) {
    // A closing client still follows a redirect, to deliver its releases.
    if cx.is_open() || (cx.lifecycle == Lifecycle::Closing && node.route.destination().is_some()) {
        let (connection, address) = node.connect(cx.now.saturating_add(cx.config.handshake_timeout()));
        cx.outputs.connect(connection, address);
        arm(cx, node);
    }
}

fn reconnect_when_due(cx: &mut Context, node: &mut Node) {
    arm(cx, node);
    if node.next_timeout().is_some_and(|at| at <= cx.now) {
        connect(cx, node);
    }
}

fn disconnect(cx: &mut Context, node: &Node) {
    if let Some(connection) = node.connection() {
        cx.outputs.disconnect(connection.id());
    }
}

fn send_flight(cx: &mut Context, connection: &mut Connection, flight: Flight) {
    for (step, command) in flight {
        cx.outputs.push(connection, Tag::Handshake(step), &command, cx.config.handshake_timeout());
    }
}

#[inline]
fn arm(cx: &mut Context, node: &Node) {
    cx.timers.arm_node(node.id().0, node.next_timeout(), cx.now);
}

#[cfg(test)]
pub(super) mod tests;

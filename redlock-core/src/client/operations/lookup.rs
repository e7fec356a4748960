//! Finds a lock's holder: the value that a quorum of nodes has for its key.

use super::{Abort, Services};
use crate::error::{LimitKind, NodeFault, NodeOutcome, QuorumError};
use crate::event::{Event, Holder};
use crate::ids::{NodeId, OperationId};
use crate::node::{Node, Tag};
use crate::time::Instant;
use crate::token;
use crate::wire::command::{self, PTTL_NO_KEY};
use crate::wire::reply::Reply;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The last byte of a value to read. Lock values are shorter, and other values can have any size.
const LAST_BYTE: u32 = 255;

pub(in crate::client) struct HolderLookup {
    key: Bytes,
    start: Instant,
    deadline: Instant,
    /// One per node, in configuration order.
    states: Vec<KeyState>,
}

enum KeyState {
    /// A reply is outstanding. Contains the value once that has arrived.
    Pending(Option<Bytes>),
    Free,
    /// The value and its TTL, which is [`Duration::MAX`] without an expiry.
    Held(Bytes, Duration),
    Failed(NodeFault),
}

impl HolderLookup {
    pub(in crate::client) fn new(services: &Services, resource: &[u8]) -> Self {
        let Services { cx, nodes, .. } = services;
        let key = Bytes::from([cx.config.key_prefix(), resource].concat());
        let state = |node: &Node| {
            let link = node.link_for(&key);
            if link.is_ready() {
                KeyState::Pending(None)
            } else {
                KeyState::Failed(link.fault())
            }
        };

        Self {
            start: cx.now,
            deadline: cx.now.saturating_add(cx.default_timeout()),
            states: nodes.iter().map(state).collect(),
            key,
        }
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(super) fn start(&self, operation: OperationId, services: &mut Services) -> Option<Event> {
        let Services { cx, nodes, .. } = services;
        let key = &self.key;
        let tag = Tag::Lookup { operation };
        let timeout = cx.default_timeout();

        for command in [command::get_range(key, 0, LAST_BYTE), command::pttl(key)] {
            for node in nodes.iter_mut() {
                if node.link_for(key).is_ready() {
                    cx.outputs.send(node, key, tag, &command, timeout);
                }
            }
        }

        self.evaluate(operation, services)
    }

    pub(in crate::client) fn on_reply(
        &mut self,
        operation: OperationId,
        services: &mut Services,
        node: NodeId,
        reply: Reply,
    ) -> Option<Event> {
        let state = self.states.get_mut(node.index())?;
        *state = match (core::mem::replace(state, KeyState::Free), reply) {
            // In an outage, a waiter would otherwise take its own attempt for a holder.
            (KeyState::Pending(None), Reply::Bulk(value))
                if services.claims.is_ungranted(&value) =>
            {
                KeyState::Free
            }
            // A reservation for a reader becomes the marker when it is confirmed.
            (KeyState::Pending(None), Reply::Bulk(value)) if token::is_reader(&value) => {
                KeyState::Pending(Some(command::shared::MARKER.into()))
            }
            (KeyState::Pending(None), Reply::Bulk(value)) => KeyState::Pending(Some(value)),
            (KeyState::Pending(Some(_)), Reply::Integer(PTTL_NO_KEY)) => KeyState::Free,
            (KeyState::Pending(Some(value)), Reply::Integer(ttl)) => {
                let ttl = u64::try_from(ttl).map_or(Duration::MAX, Duration::from_millis);
                KeyState::Held(value, ttl)
            }
            // A key of another type counts as held by an anonymous client.
            (KeyState::Pending(None), Reply::Error(error)) if !error.is_acl_denial() => {
                KeyState::Pending(Some(Bytes::new()))
            }
            (KeyState::Pending(_), Reply::Error(error)) => {
                KeyState::Failed(NodeFault::Server(error))
            }
            (known, _) => known,
        };

        self.evaluate(operation, services)
    }

    /// Completes as soon as the result is certain.
    fn evaluate(&self, operation: OperationId, services: &Services) -> Option<Event> {
        let needed = usize::from(services.cx.config.quorum());
        let mut largest_share = 0;
        let mut pending = 0;
        let mut failed = 0;

        for state in &self.states {
            match state {
                KeyState::Free => {}
                KeyState::Pending(_) => pending += 1,
                KeyState::Failed(_) => failed += 1,
                KeyState::Held(value, _) => {
                    // The lock lasts for as long as a quorum of its keys does.
                    let ttls = self.sorted_ttls(value);
                    if let Some(&ttl) = ttls.iter().nth_back(needed - 1) {
                        let holder = Ok(Some(describe_holder(value, ttl)));
                        return Some(Event::HolderTold { operation, holder });
                    }
                    largest_share = largest_share.max(ttls.len());
                }
            }
        }

        // The lock is free only if the unknown nodes cannot complete any value's quorum.
        if largest_share + pending + failed < needed {
            return Some(Event::HolderTold {
                operation,
                holder: Ok(None),
            });
        }
        if pending > 0 {
            return None;
        }
        Some(self.fail(operation, services, None))
    }

    /// Returns the TTLs of the keys that have `value`, shortest first.
    fn sorted_ttls(&self, value: &Bytes) -> Vec<Duration> {
        let mut ttls = Vec::new();
        for state in &self.states {
            if let KeyState::Held(other, ttl) = state
                && other == value
            {
                ttls.push(*ttl);
            }
        }

        ttls.sort_unstable();
        ttls
    }

    pub(super) fn fail(
        &self,
        operation: OperationId,
        services: &Services,
        why: Option<Abort>,
    ) -> Event {
        let mut nodes = Vec::new();
        for (node, state) in services.nodes.iter().zip(&self.states) {
            let outcome = match state {
                KeyState::Free | KeyState::Held(..) => continue,
                KeyState::Pending(_) => NodeOutcome::Unanswered,
                KeyState::Failed(fault) => NodeOutcome::Failed(fault.clone()),
            };
            nodes.push(node.report(Some(&self.key), outcome));
        }

        let error = QuorumError {
            ready: u8::try_from(self.states.len() - nodes.len()).unwrap_or(u8::MAX),
            needed: services.cx.config.quorum(),
            timed_out: nodes
                .iter()
                .any(|report| report.outcome == NodeOutcome::Unanswered),
            closed: why == Some(Abort::Closed),
            limit: (why == Some(Abort::LimitReached)).then_some(LimitKind::Operations),
            elapsed: services.cx.now.saturating_duration_since(self.start),
            nodes,
        };
        Event::HolderTold {
            operation,
            holder: Err(error),
        }
    }
}

fn describe_holder(value: &Bytes, ttl: Duration) -> Holder {
    let (name, requested_at) = token::describe(value);
    Holder {
        name,
        requested_at,
        is_shared: value == command::shared::MARKER,
        remaining: (ttl < Duration::MAX).then_some(ttl),
    }
}

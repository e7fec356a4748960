//! Builds the per-node reports of acquire and extend errors.

use super::Entry;
use crate::client::nodes::Nodes;
use crate::error::{ExtendError, ExtendErrorKind, Holder, NodeFault, NodeOutcome, NodeReport};
use crate::ids::NodeId;
use crate::machine::{Verb, Vote};
use crate::node::Node;
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

/// The reply times and faults of a claim's newest round.
#[derive(Debug)]
pub(super) struct RoundLog {
    /// 0 for the attempt.
    round: u32,
    start: Instant,
    replies: Box<[Logged]>,
}

#[derive(Clone, Debug)]
struct Logged {
    /// [`Instant::MAX`] until the node replies.
    at: Instant,
    fault: Option<Box<NodeFault>>,
}

impl Logged {
    const NONE: Self = Self { at: Instant::MAX, fault: None };
}

impl RoundLog {
    pub(super) fn new(nodes: u8, start: Instant) -> Self {
        Self { round: 0, start, replies: vec![Logged::NONE; nodes.into()].into() }
    }

    /// Clears the log if `round` is newer than the logged one.
    pub(super) fn start_round(&mut self, round: u32, start: Instant) {
        if round > self.round {
            (self.round, self.start) = (round, start);
            self.replies.fill(Logged::NONE);
        }
    }

    /// Returns whether the reply to `verb` belongs to the logged round.
    pub(super) const fn covers(&self, verb: Verb) -> bool {
        match verb {
            Verb::Set | Verb::Enqueue | Verb::Confirm | Verb::Raise { .. } => self.round == 0,
            Verb::Extend { round, .. } => round > 0 && round == self.round,
            Verb::Repair { .. } | Verb::Check | Verb::Refresh { .. } | Verb::Release => false,
        }
    }

    pub(super) fn record(&mut self, node: NodeId, fault: Option<NodeFault>, at: Instant) {
        if let Some(logged) = self.replies.get_mut(node.index()) {
            *logged = Logged { at, fault: fault.map(Box::new) };
        }
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = (NodeId, &NodeFault)> {
        let nodes = (0..=u8::MAX).map(NodeId::new).zip(&self.replies);
        nodes.filter_map(|(node, logged)| Some((node, logged.fault.as_deref()?)))
    }

    fn reply(&self, node: NodeId) -> Option<&Logged> {
        self.replies.get(node.index()).filter(|logged| logged.at < Instant::MAX)
    }

    fn fault(&self, node: NodeId) -> Option<NodeFault> {
        self.reply(node)?.fault.as_deref().cloned()
    }
}

impl Entry {
    /// Returns each node's response to the attempt.
    pub(in crate::client) fn attempt_reports(&self, nodes: &Nodes, now: Instant) -> Vec<NodeReport> {
        let report = |node: &Node| {
            let outcome = match self.claim.vote(node.id()) {
                Some(Vote::Granted) => NodeOutcome::Granted,
                Some(Vote::Refused) => NodeOutcome::Refused,
                Some(Vote::Failed | Vote::Ambiguous) => NodeOutcome::Failed(
                    self.log.fault(node.id()).unwrap_or_else(|| node.failure_for(self.routing_key())),
                ),
                Some(Vote::Unsent) => NodeOutcome::Unsent(
                    node.pause_fault().unwrap_or_else(|| node.link_for(self.routing_key()).fault()),
                ),
                None if self.claim.is_queued(node.id()) => NodeOutcome::Refused,
                None => NodeOutcome::Unanswered,
            };
            let until = self.claim.occupied_until(node.id()).filter(|_| outcome == NodeOutcome::Refused);
            let holder = until.map(|until| match until {
                Instant::MAX => Holder::NoExpiry,
                until => Holder::Lock { remaining: until.saturating_duration_since(now) },
            });
            let resource = (holder.is_some() && self.is_part()).then(|| nodes.resource_text(self.keys()));
            NodeReport { holder, resource, ..self.report(node, outcome, now) }
        };
        nodes.iter().map(report).collect()
    }

    /// Returns the reports that another acquire of this held lock would get.
    pub(in crate::client) fn holder_reports(&self, nodes: &Nodes, now: Instant) -> Vec<NodeReport> {
        let mut reports = self.attempt_reports(nodes, now);
        for report in &mut reports {
            report.took = None;
            if let Some(until) = self.claim.support(report.node) {
                report.outcome = NodeOutcome::Refused;
                report.holder = Some(Holder::Lock { remaining: until.saturating_duration_since(now) });
            }
        }
        reports
    }

    /// Returns an error with each node's response to the newest extension.
    pub(super) fn extend_error(&self, nodes: &Nodes, kind: ExtendErrorKind, now: Instant) -> ExtendError {
        let report = |node: &Node| {
            let has_replied = self.log.reply(node.id()).is_some();
            let outcome = match self.log.fault(node.id()) {
                Some(fault) => NodeOutcome::Failed(fault),
                None if has_replied && self.claim.is_gone(node.id()) => NodeOutcome::Refused,
                None if has_replied => NodeOutcome::Granted,
                None if node.link_for(self.routing_key()).is_ready() => NodeOutcome::Unanswered,
                None => NodeOutcome::Unsent(node.link_for(self.routing_key()).fault()),
            };
            self.report(node, outcome, now)
        };
        ExtendError {
            kind,
            resource: nodes.resource_text(self.keys()),
            elapsed: now.saturating_duration_since(self.log.start),
            nodes: nodes.iter().map(report).collect(),
            cause: None,
        }
    }

    fn report(&self, node: &Node, outcome: NodeOutcome, now: Instant) -> NodeReport {
        // A node that is silent now may have answered the first of two steps.
        let replied_at = self.log.reply(node.id()).map(|logged| logged.at);
        let end = if outcome == NodeOutcome::Unanswered { Some(now) } else { replied_at };
        let took = end.map(|end| end.saturating_duration_since(self.log.start.max(self.claim.start())));
        NodeReport { took, ..node.report(Some(self.routing_key()), outcome) }
    }
}

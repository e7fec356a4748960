//! The public view of a node.

use super::{Node, State, VoteCounts};
use crate::error::NodeFault;
use crate::ids::NodeId;
use crate::time::Instant;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::time::Duration;

/// A snapshot of one node's connection and activity. A cluster is ready if at least one of its shards is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's index in the configuration.
    pub node: NodeId,
    /// The node's address, without the password.
    pub address: Arc<str>,
    /// Whether the node can be used.
    pub state: NodeState,
    /// The product and version that the server reports, such as `valkey 9.1.2`.
    pub server: Option<String>,
    /// The server's run ID, which changes with every restart.
    ///
    /// `None` if the server refuses `INFO`. The client then cannot detect restarts or duplicate nodes.
    pub run_id: Option<String>,
    /// The number of unanswered commands.
    pub in_flight: usize,
    /// The node's votes since the client was created.
    pub votes: VoteCounts,
}

impl NodeStatus {
    /// Returns the status of a node whose client is closed.
    #[doc(hidden)]
    pub fn closed(node: NodeId, address: Arc<str>) -> Self {
        let (state, votes) = (NodeState::Closed, VoteCounts::default());
        Self { node, address, state, server: None, run_id: None, in_flight: 0, votes }
    }
}

/// Whether a node can be used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeState {
    /// The node is connected and accepts locks.
    Ready,
    /// The client is connecting. Contains the previous connection's fault, if any.
    Connecting(Option<NodeFault>),
    /// The node is disconnected.
    Down {
        /// Why the last connection failed.
        fault: NodeFault,
        /// When the client reconnects.
        retry_at: Instant,
    },
    /// The node is connected, but the fault prevents new locks.
    Unusable(NodeFault),
    /// The client is closed.
    Closed,
    /// The node is connected, but the [restart guard](crate::ConfigBuilder::restart_guard) ignores its votes for
    /// new locks.
    Quarantined {
        /// The time until its votes count.
        left: Duration,
    },
}

impl Node {
    /// Returns why the restart guard ignores the votes of this node, or of any of its shards.
    pub(crate) fn quarantine_fault(&self, now: Instant) -> Option<NodeFault> {
        self.links.iter().filter(|link| link.is_ready()).filter_map(|link| link.quarantine).max()?.fault(now)
    }

    pub(crate) fn status(&self, now: Instant) -> NodeStatus {
        let link = self.representative();
        let denial =
            self.links.iter().filter(|it| it.is_ready()).find_map(|it| it.capabilities.release_denial());
        let state = match &link.state {
            State::Open(connection) if connection.is_ready() => match denial {
                Some(error) => NodeState::Unusable(NodeFault::MissingRight(error.clone())),
                None => match self.quarantine_fault(now).or_else(|| self.pause_fault()) {
                    Some(NodeFault::Quarantined { left }) => NodeState::Quarantined { left },
                    Some(fault) => NodeState::Unusable(fault),
                    None => NodeState::Ready,
                },
            },
            State::Open(_) | State::Idle => NodeState::Connecting(link.fault.clone()),
            State::Down { retry_at } => NodeState::Down { fault: link.fault(), retry_at: *retry_at },
            State::Closed => NodeState::Closed,
        };
        NodeStatus {
            node: self.id,
            address: self.label(),
            state,
            server: link.capabilities.server(),
            run_id: link.run_id().map(ToString::to_string),
            in_flight: self.data_links().map(|link| self.links.get(link).in_flight()).sum(),
            votes: self.votes,
        }
    }
}

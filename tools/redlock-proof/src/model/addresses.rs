//! Servers that restart with their data at another address (R24).
//!
//! Only the first client's addresses are affected, as with cached DNS records. The second client
//! always reaches every server. A server has the number of the node at which it starts, and moves at
//! most once.

use super::configs::Model;
use super::state::NODES;

/// The client whose addresses can lead to other servers.
pub(super) const AFFECTED_CLIENT: usize = 0;

/// Which of the model's `moves` have happened, and which of them the client has noticed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Addresses {
    /// Whether each server has restarted at its new address.
    pub(super) has_moved: [bool; NODES],
    /// Whether each node has connected to the server that moved to its address.
    pub(super) has_new_server: [bool; NODES],
}

impl Addresses {
    /// Returns the server that has moved to the node's address.
    pub(super) fn arrival(self, model: &Model, client: usize, node: usize) -> Option<usize> {
        if client != AFFECTED_CLIENT {
            return None;
        }
        (0..NODES).find(|server| self.has_moved[*server] && model.moves[*server] == Some(node))
    }

    /// Returns the server of the node's latest connection.
    pub(super) fn peer(self, model: &Model, client: usize, node: usize) -> usize {
        if self.has_new_server[node] {
            self.arrival(model, client, node).unwrap_or(node)
        } else {
            node
        }
    }

    /// Returns whether the process of the node's latest connection has ended. The connection can
    /// stay open and deliver earlier replies, but its commands never run.
    pub(super) const fn is_silent(self, client: usize, node: usize) -> bool {
        client == AFFECTED_CLIENT && self.has_moved[node] && !self.has_new_server[node]
    }

    /// Returns whether a new connection would reach another process than the latest one, or none.
    pub(super) fn is_outdated(self, model: &Model, client: usize, node: usize) -> bool {
        self.has_changed(model, client, node) && !self.has_new_server[node]
    }

    /// Returns whether any server listens at the node's address.
    pub(super) fn is_listening(self, model: &Model, client: usize, node: usize) -> bool {
        !self.is_silent(client, node) || self.arrival(model, client, node).is_some()
    }

    /// Returns whether the node's first server has left its address, or another has taken it.
    pub(super) fn has_changed(self, model: &Model, client: usize, node: usize) -> bool {
        client == AFFECTED_CLIENT
            && (self.has_moved[node] || self.arrival(model, client, node).is_some())
    }
}

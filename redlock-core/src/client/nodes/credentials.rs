//! Applies new credentials to a node's connections.

use super::links::disconnect;
use super::{Context, Nodes, arm};
use crate::error::NodeFault;
use crate::event::Event;
use crate::ids::NodeId;
use crate::node::handshake::{has_login, select_fault};
use crate::node::{Control, Link, Node, Peer, Tag};
use crate::time::Instant;
use crate::wire::command;
use crate::wire::error::ServerError;
use alloc::sync::Arc;
use core::time::Duration;

/// The interval between refused logins. The server may learn of a new user later than the client
/// does.
const LOGIN_RETRY: Duration = Duration::from_secs(1);

impl Nodes {
    pub(in crate::client) fn set_credentials(
        &mut self,
        cx: &mut Context,
        id: NodeId,
        username: &str,
        password: &str,
    ) {
        for link_id in self.get(id).map_or_default(Node::data_links) {
            let Some(node) = self.get_mut(id) else { return };
            let link = node.links.get_mut(link_id);

            let had_login = has_login(&link.address);
            link.address = Arc::new((*link.address).clone().with_credentials(username, password));
            if let Some(connection) = link.connection_mut() {
                connection.login_retry = None;
            }

            if link.is_ready() && has_login(&link.address) {
                log_in(cx, link);
            } else if link.is_ready() {
                // No command returns a connection to the state before its login.
                if had_login && cx.is_open() {
                    link.forget_denials();
                    self.fail_link(cx, id, link_id, NodeFault::CredentialsRemoved);
                }
            } else if cx.is_open() {
                // A handshake in progress uses the old credentials, so it starts again.
                link.forget_denials();
                link.reset_backoff();
                disconnect(cx, link);
                self.retry(cx, id, link_id);
            }
        }
    }

    /// Handles an accepted `AUTH` on an established connection.
    pub(super) fn on_logged_in(&mut self, cx: &mut Context, from: Peer) {
        let Some(link) = self.link_mut(from) else {
            return;
        };

        // The new user may have permissions that the previous one lacked.
        if link.capabilities.release_denial().is_some() {
            cx.outputs.notice(Event::NodeUp { node: from.node });
        }
        link.forget_denials();
        self.subscribe(cx);
    }

    /// Handles a refused `AUTH`, after which the connection still has its previous user.
    pub(super) fn on_login_refused(&mut self, cx: &mut Context, from: Peer, error: ServerError) {
        let Some(node) = self.get_mut(from.node) else {
            return;
        };
        let Some(connection) = node.links.get_mut(from.link).connection_mut() else {
            return;
        };

        let is_first_refusal = connection.login_retry.is_none();
        connection.login_retry = Some(cx.now.saturating_add(LOGIN_RETRY));
        if is_first_refusal {
            cx.outputs.notice(Event::CredentialsRejected {
                node: from.node,
                fault: NodeFault::Login(error),
            });
        }
        arm(cx, node);
    }

    /// Handles a refusal of the `SELECT` that follows `AUTH`.
    pub(super) fn on_select_refused(&mut self, cx: &mut Context, from: Peer, error: ServerError) {
        // A refused `AUTH` has kept the database, and no new connection could log in.
        let connection = self.connection(from);
        if connection.is_some_and(|it| it.login_retry.is_some()) {
            return;
        }

        // Later commands may run in another database, where a held lock looks free.
        self.fail(cx, from, select_fault(error));
    }
}

/// Repeats a refused login if that is due.
pub(super) fn retry_login(cx: &mut Context, link: &mut Link) {
    if let Some(connection) = link.connection_mut()
        && connection.login_retry.is_some_and(|at| at <= cx.now)
    {
        // With `None`, the next refusal would be reported as a new one.
        connection.login_retry = Some(Instant::MAX);
        log_in(cx, link);
    }
}

/// Sends `AUTH` and `SELECT` with the arguments that the handshake would use.
///
/// `HELLO` names the default user, which accepts any password if it needs none. `AUTH` with a
/// password alone is an error there, but it is the only form that servers without `HELLO` know.
fn log_in(cx: &mut Context, link: &mut Link) {
    let user = match link.address.username() {
        None if link.capabilities.has_hello() => Some("default"),
        user => user,
    };
    let password = link.address.password().unwrap_or_default();
    let auth = command::auth(user.map(str::as_bytes), password.as_bytes());

    let database = link.address.database();
    let Some(connection) = link.connection_mut() else {
        return;
    };
    cx.outputs
        .push(connection, Tag::Control(Control::Auth), &auth);

    // Dragonfly's `AUTH` selects database 0, where other clients would not see this one's locks.
    if database != 0 {
        let select = command::select(database);
        cx.outputs
            .push(connection, Tag::Control(Control::Select), &select);
    }
}

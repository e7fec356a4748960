//! Passes the notifications of the server queues to the claims that they name.

use super::commands::{delete_reservation, leave_queue};
use super::{Claims, Context, Entry, Nodes};
use crate::ids::{LockId, NodeId};
use crate::machine::Hint;
use crate::token::Value;
use crate::wire::push::QueueMessage;
use core::time::Duration;

/// A message from the queue of `key` to the claim that has `token`.
#[derive(Clone, Copy)]
pub(in crate::client) struct Notification<'a> {
    pub(in crate::client) message: QueueMessage,
    pub(in crate::client) token: &'a [u8],
    pub(in crate::client) key: &'a [u8],
}

impl Notification<'_> {
    const fn is_reservation(self) -> bool {
        matches!(self.message, QueueMessage::Reserved { .. })
    }

    const fn shows_waiters(self) -> bool {
        matches!(
            self.message,
            QueueMessage::OthersWait | QueueMessage::Reserved { others_wait: true }
        )
    }

    fn is_for(self, entry: &Entry) -> bool {
        entry.attempt.value.token() == self.token && entry.keys().iter().any(|key| key == self.key)
    }
}

/// A release that must be sent for the next waiter to get the lock.
struct Handover<'a> {
    value: &'a Value,
    /// How long the key must stay.
    keep: Duration,
}

impl Claims {
    /// Handles a notification. `current` is the client's lock or attempt for its key, if any.
    ///
    /// An unknown token is ignored: it may belong to a clone of this process, such as a copied
    /// virtual machine.
    pub(in crate::client) fn on_notification(
        &mut self,
        cx: &mut Context,
        nodes: &mut Nodes,
        id: NodeId,
        notification: Notification<'_>,
        current: Option<LockId>,
    ) {
        let recipient = self.find_recipient(notification, current);

        // The message may have crossed a release. It also applies to the next lock, or a client
        // that re-acquires within a round trip would never hand over.
        if notification.shows_waiters() {
            for lock in [recipient, current].into_iter().flatten() {
                self.mark_awaited(lock);
            }
        }

        if self.hand_over_if_missed(cx, nodes, id, notification, recipient) {
            return;
        }

        let hint = match notification.message {
            QueueMessage::Reserved { .. } => Hint::Reserved,
            QueueMessage::First => Hint::First,
            QueueMessage::Changed => Hint::Changed,
            QueueMessage::OthersWait => return,
        };
        if let Some(lock) = recipient {
            let now = cx.now;
            self.drive(cx, nodes, lock, |claim, effects| {
                claim.notified(id, hint, now, effects);
            });
        }
    }

    /// Passes the key on if the message shows that waiters are stuck behind an ended claim. Returns
    /// whether it did.
    pub(in crate::client) fn hand_over_if_missed(
        &self,
        cx: &mut Context,
        nodes: &mut Nodes,
        id: NodeId,
        notification: Notification<'_>,
        recipient: Option<LockId>,
    ) -> bool {
        let Some(handover) = self.missed_handover(cx, id, notification, recipient) else {
            return false;
        };
        let Some(node) = nodes.get_mut(id) else {
            return false;
        };

        leave_queue(cx, node, notification.key, handover.value, handover.keep);
        if handover.keep.is_zero() && notification.is_reservation() {
            delete_reservation(cx, node, notification.key, handover.value);
        }
        true
    }

    fn find_recipient(
        &mut self,
        notification: Notification<'_>,
        likely: Option<LockId>,
    ) -> Option<LockId> {
        if let Some(entry) = likely.and_then(|lock| self.get(lock))
            && notification.is_for(entry)
        {
            return likely;
        }

        // Only a holder can be notified without having used the queues.
        let is_for_holder = notification.message == QueueMessage::OthersWait;
        if is_for_holder {
            self.by_token.complete(&self.entries);
        }

        for lock in self.by_token.candidates(notification.token) {
            if let Some(entry) = self.get(lock)
                && notification.is_for(entry)
                && (is_for_holder || entry.claim.uses_queue())
            {
                return Some(lock);
            }
        }
        None
    }

    fn missed_handover(
        &self,
        cx: &Context,
        id: NodeId,
        notification: Notification<'_>,
        recipient: Option<LockId>,
    ) -> Option<Handover<'_>> {
        let Some(entry) = recipient.and_then(|lock| self.get(lock)) else {
            return self.orphan_handover(notification);
        };

        // An unanswered release returns a reservation by itself. A plain delete granted nothing,
        // but a handover must not be repeated: it would notify the next holder, which would repeat
        // its own.
        let is_missed = match notification.message {
            QueueMessage::Reserved { .. } => entry.claim.is_released(id),
            QueueMessage::OthersWait => !entry.releases_to_queue(),
            QueueMessage::First | QueueMessage::Changed => false,
        };
        if !is_missed || !entry.claim.releases_keys() {
            return None;
        }

        Some(Handover {
            value: &entry.attempt.value,
            keep: entry.claim.keep_for(cx.now),
        })
    }

    /// Returns the handover of a key that a node has reserved for a removed attempt.
    fn orphan_handover(&self, notification: Notification<'_>) -> Option<Handover<'_>> {
        if !notification.is_reservation() {
            return None;
        }

        let value = self
            .orphans
            .iter()
            .find(|value| value.token() == notification.token)?;
        Some(Handover {
            value,
            keep: Duration::ZERO,
        })
    }
}

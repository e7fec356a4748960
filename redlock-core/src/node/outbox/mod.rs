//! The commands of one connection in order: first the unanswered ones, then the unsent ones.

mod batcher;

use super::{Shortcut, Tag};
use crate::shrink::Shrink as _;
use crate::wire::reply::Reply;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use batcher::Batching;
use bytes::Bytes;
use core::fmt;

pub(crate) use batcher::Batcher;

/// A command that has not been answered.
#[derive(Clone, Copy, Debug)]
struct Pending {
    tag: Tag,
    /// The number of commands that share its reply, including itself.
    batch_size: usize,
}

/// The pipeline of one connection.
pub(crate) struct Outbox {
    pending: VecDeque<Pending>,
    /// The bytes of the unsent commands.
    unsent: Vec<Bytes>,
    /// How many of them may join a batch.
    batchable: usize,
    batching: Batching,
}

/// Counts only: commands hold passwords and tokens (R26).
impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (pending, unsent) = (self.pending.len(), self.unsent.len());
        f.debug_struct("Outbox").field("pending", &pending).field("unsent", &unsent).finish()
    }
}

impl Outbox {
    pub(super) fn new() -> Self {
        Self { pending: VecDeque::new(), unsent: Vec::new(), batchable: 0, batching: Batching::Untested }
    }

    /// Returns whether there is nothing to send.
    pub(crate) fn is_empty(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Returns whether every sent command has been answered.
    pub(super) fn is_answered(&self) -> bool {
        self.pending.len() == self.unsent.len()
    }

    /// Returns the number of unsent and unanswered commands.
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn push(&mut self, tag: Tag, command: &Bytes) {
        self.unsent.push(command.clone());
        self.pending.push_back(Pending { tag, batch_size: 1 });
        self.batchable += usize::from(tag.shortcut() == Shortcut::Batch);
    }

    /// Takes the unsent commands as one payload.
    pub(super) fn take_payload(&mut self, batcher: &mut Batcher) -> Option<Bytes> {
        let batchable = core::mem::take(&mut self.batchable);
        if self.unsent.len() <= 1 {
            return self.unsent.pop();
        }
        let payload = if batchable > 1 && self.batching != Batching::Off {
            batcher.write(&mut self.batching, &mut self.pending, &mut self.unsent)
        } else {
            self.unsent.concat().into()
        };
        self.unsent.clear();
        self.unsent.shrink_if_sparse();
        Some(payload)
    }

    /// Records whether the server has accepted a batch or a probe.
    pub(super) fn on_batch_reply(&mut self, reply: &Reply) {
        self.batching = if matches!(reply, Reply::Bulk(_)) {
            Batching::On
        } else if reply.is_busy() {
            Batching::Untested
        } else {
            Batching::Off
        };
    }

    /// Probes again if the server has refused batches.
    pub(super) fn retry_batches(&mut self) {
        if self.batching == Batching::Off {
            self.batching = Batching::Untested;
        }
    }

    /// Returns the size of the batch that the next reply answers, if it answers one.
    pub(super) fn next_batch(&self) -> Option<usize> {
        self.pending.front().map(|command| command.batch_size).filter(|size| *size > 1)
    }

    /// Returns the tags of the sent commands, oldest first.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = Tag> {
        self.pending
            .iter()
            .take(self.pending.len().saturating_sub(self.unsent.len()))
            .map(|command| command.tag)
    }

    /// Returns whether a command with this tag is unsent or unanswered.
    pub(crate) fn has(&self, tag: Tag) -> bool {
        self.pending.iter().any(|command| command.tag == tag)
    }

    /// Removes the oldest sent command and returns its tag.
    pub(super) fn answered(&mut self) -> Option<Tag> {
        if self.is_answered() {
            return None;
        }
        let Pending { tag, batch_size, .. } = self.pending.pop_front()?;
        self.pending.shrink_if_sparse();
        let went_alone = batch_size == 1 && tag.shortcut() == Shortcut::Batch;
        Some(if went_alone { tag.without_shortcut() } else { tag })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_is_not_answered() {
        let mut outbox = Outbox::new();
        outbox.push(Tag::Clock, &Bytes::from_static(b"one"));
        assert_eq!(outbox.answered(), None);
        assert!(outbox.is_answered());
        assert!(outbox.take_payload(&mut Batcher::default()).is_some());
        assert_eq!(outbox.answered(), Some(Tag::Clock));
    }
}

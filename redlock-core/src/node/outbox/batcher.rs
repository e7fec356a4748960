//! Writes a payload in which releases and extensions share scripts.
//!
//! An operation joins the open batch by moving ahead of plain `SET`s on other keys. Any other command ends the batch,
//! so the commands on each key keep their order.

use super::Pending;
use crate::node::{Control, Shortcut, Tag};
use crate::wire::answer::Form;
use crate::wire::batch::{self, MAX_OPERATIONS, Operation};
use crate::wire::command::arguments;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// Whether a connection accepts unrelated keys in one script. Some servers enforce hash slots without saying so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Batching {
    /// The first possible batch is sent as separate commands, followed by a probe.
    Untested,
    /// The probe is unanswered, or the server has refused it or a batch.
    Off,
    On,
}

/// An encoded command and its place in the pipeline.
type Command<'a> = (Pending, &'a [u8]);

pub(super) struct Batcher<'a> {
    batching: &'a mut Batching,
    /// Receives the commands in the order of their replies.
    pipeline: &'a mut VecDeque<Pending>,
    payload: Vec<u8>,
    batch: Vec<(Operation<'a>, Command<'a>)>,
    /// The `SET`s that follow the open batch, with their keys.
    behind: Vec<(&'a [u8], Command<'a>)>,
}

impl<'a> Batcher<'a> {
    /// Returns the payload for `unsent`, whose entries are the last ones of `pipeline`.
    pub(super) fn write(
        batching: &'a mut Batching,
        pipeline: &'a mut VecDeque<Pending>,
        unsent: &'a [Bytes],
    ) -> Bytes {
        let entries = pipeline.split_off(pipeline.len().saturating_sub(unsent.len()));
        let payload = Vec::with_capacity(unsent.iter().map(Bytes::len).sum());
        let mut batcher = Self { batching, pipeline, payload, batch: Vec::new(), behind: Vec::new() };
        entries.into_iter().zip(unsent).for_each(|(pending, bytes)| batcher.push(pending, bytes));
        batcher.end_batch();
        batcher.payload.into()
    }

    fn push(&mut self, pending: Pending, bytes: &'a [u8]) {
        if pending.tag.shortcut() == Shortcut::Batch
            && let Some(operation) = Operation::of(bytes)
        {
            if self.batch.len() == MAX_OPERATIONS || self.behind.iter().any(|(key, _)| *key == operation.key)
            {
                self.end_batch();
            }
            self.batch.push((operation, (pending, bytes)));
        } else if matches!(pending.tag, Tag::Claim { form: Form::Set, .. })
            && !self.batch.is_empty()
            && self.behind.len() < MAX_OPERATIONS
            && let Some(key) = arguments(bytes).nth(1)
        {
            self.behind.push((key, (pending, bytes)));
        } else {
            self.end_batch();
            self.write_alone((pending, bytes));
        }
    }

    fn end_batch(&mut self) {
        let Some(&(_, (first, _))) = self.batch.first() else { return };
        let (operations, commands): (Vec<_>, Vec<_>) = self.batch.drain(..).unzip();
        let batch_size = operations.len();
        if batch_size > 1 && *self.batching == Batching::On {
            self.payload.extend_from_slice(&batch::command(&operations));
            self.pipeline.extend(commands.into_iter().map(|(pending, _)| Pending { batch_size, ..pending }));
        } else {
            commands.into_iter().for_each(|command| self.write_alone(command));
        }
        if batch_size > 1 && *self.batching == Batching::Untested {
            *self.batching = Batching::Off;
            let probe = Pending { tag: Tag::Control(Control::BatchProbe), ..first };
            self.write_alone((probe, &batch::probe(&operations)));
        }
        for (_, command) in core::mem::take(&mut self.behind) {
            self.write_alone(command);
        }
    }

    fn write_alone(&mut self, (pending, bytes): Command<'_>) {
        self.payload.extend_from_slice(bytes);
        self.pipeline.push_back(pending);
    }
}

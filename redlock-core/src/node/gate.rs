//! Holds back a connection's votes until enough replicas have the writes behind them (R28), and
//! until the server has reported its evictions (R37).
//!
//! `WAIT` covers only the earlier writes of its own connection, and blocks the later commands. So a
//! payload with a vote ends in one `WAIT`, unless another is in flight. On a server that can evict,
//! an `INFO` precedes that. Everything that arrives behind a held vote is held too. The layers above
//! therefore see an ordinary connection that is slower.

use super::replicas::{check_wait, wait_timeout};
use super::{Input, Tag};
use crate::error::NodeFault;
use crate::shrink::Shrink as _;
use crate::wire::answer::CommandResult;
use crate::wire::command;
use crate::wire::reply::Reply;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use bytes::Bytes;
use core::fmt;
use core::time::Duration;

#[derive(Default)]
pub(crate) struct Gate {
    /// The number of replicas that must acknowledge a vote.
    required: u8,
    /// The longest node timeout among the votes that no `WAIT` follows yet. A lock with a short
    /// timeout would otherwise fail the others.
    uncovered: Option<Duration>,
    /// Whether a `WAIT` is in flight.
    is_waiting: bool,
    /// Whether a vote for a new lock needs the count of evicted keys.
    pub(super) counts_evictions: bool,
    /// Whether the next payload has such a vote.
    owes_count: bool,
    /// The number of requests for that count that are in flight.
    counts_in_flight: usize,
    /// Starts with a vote, unless it is empty.
    held: VecDeque<Input>,
    /// The frames that may be handled. They precede the held ones.
    released: VecDeque<Input>,
}

/// Omits the replies, which can contain lock tokens (R26).
impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate")
            .field("required", &self.required)
            .finish_non_exhaustive()
    }
}

impl Gate {
    /// Returns `None` if no replica is required.
    pub(super) fn new(required: u8) -> Option<Box<Self>> {
        if required == 0 {
            return None;
        }

        Some(Box::new(Self {
            required,
            ..Self::default()
        }))
    }

    // ---- commands ----

    pub(crate) fn on_command(&mut self, tag: Tag, timeout: Duration) {
        self.owes_count |= self.counts_evictions && may_grant(tag);
        if self.required > 0 && (tag.vote().is_some() || tag.attempt().is_some()) {
            self.uncovered = self.uncovered.max(Some(timeout));
        }
    }

    /// Returns whether the next payload must end in a `WAIT`.
    pub(crate) const fn is_due(&self) -> bool {
        self.uncovered.is_some() && !self.is_waiting
    }

    /// Returns the request for the count of evicted keys, if the payload needs one.
    pub(super) fn take_count(&mut self) -> Option<Bytes> {
        if !self.owes_count {
            return None;
        }

        self.owes_count = false;
        self.counts_in_flight += 1;
        Some(command::info(b"stats"))
    }

    /// Returns the `WAIT` that is due.
    pub(super) fn take_wait(&mut self) -> Option<Bytes> {
        if self.is_waiting {
            return None;
        }

        let timeout = self.uncovered.take()?;
        self.is_waiting = true;
        Some(command::wait(self.required, wait_timeout(timeout)))
    }

    // ---- replies ----

    /// Takes the connection's next frame. Fails if the connection can no longer be trusted (R21).
    pub(crate) fn push(&mut self, input: Input) -> Result<(), NodeFault> {
        if let Input::Reply(Tag::Wait, reply) = input {
            return self.on_wait_reply(reply);
        }

        if let Input::Reply(Tag::Evictions, reply) = input {
            self.on_count_reply(reply);
            return Ok(());
        }

        // Nothing may pass a held vote, or a claim would receive its replies out of order.
        let must_wait = |tag| self.required > 0 || (self.counts_in_flight > 0 && may_grant(tag));
        if self.held.is_empty() && !input.decisive_tag().is_some_and(must_wait) {
            self.released.push_back(input);
        } else {
            self.held.push_back(input);
        }
        Ok(())
    }

    /// Lets the count pass the held votes, so that the client knows it when it judges them.
    fn on_count_reply(&mut self, reply: Reply) {
        self.counts_in_flight = self.counts_in_flight.saturating_sub(1);

        // Without the count, a key may have been free only because another holder's was evicted.
        if let Reply::Error(error) = &reply {
            for input in &mut self.held {
                if let Some(tag) = input.decisive_tag().filter(|tag| may_grant(*tag)) {
                    *input = Input::Uncounted(tag, Box::new(NodeFault::Server(error.clone())));
                }
            }
        }

        self.released.push_back(Input::Reply(Tag::Evictions, reply));
        if self.required == 0 {
            self.released.append(&mut self.held);
            self.held.shrink_if_sparse();
        }
    }

    /// Replies arrive in the order of their commands, so this `WAIT` has followed every held vote.
    fn on_wait_reply(&mut self, reply: Reply) -> Result<(), NodeFault> {
        self.is_waiting = false;
        let fault = match check_wait(reply, self.required) {
            Err(fault @ NodeFault::Protocol(_)) => return Err(fault),
            result => result.err(),
        };

        for input in self.held.drain(..) {
            // A failover could lose a write that the replicas lack, so it must not count as a vote.
            let input = if let Some(fault) = &fault
                && let Some(tag) = input.decisive_tag()
            {
                Input::Uncounted(tag, Box::new(fault.clone()))
            } else {
                input
            };
            self.released.push_back(input);
        }
        self.held.shrink_if_sparse();
        Ok(())
    }

    /// Returns the next frame that may be handled.
    pub(crate) fn pop(&mut self) -> Option<Input> {
        self.released.shrink_if_sparse();
        self.released.pop_front()
    }

    /// Returns the number of frames that have not been handled.
    pub(super) fn len(&self) -> usize {
        self.released.len() + self.held.len()
    }

    /// Returns the tags of the replies that have not been handled.
    pub(super) fn tags(&self) -> impl Iterator<Item = Tag> {
        self.released
            .iter()
            .chain(&self.held)
            .filter_map(Input::tag)
    }

    /// Returns those of the [`tags`](Self::tags) whose reply shows that the command cannot run
    /// later.
    pub(super) fn concluded(&self) -> impl Iterator<Item = Tag> {
        self.released
            .iter()
            .chain(&self.held)
            .filter(|input| is_final(input))
            .filter_map(Input::tag)
    }
}

/// Returns whether the reply to this command can grant a new lock, or show that it is busy.
const fn may_grant(tag: Tag) -> bool {
    matches!(tag.claim(), Some((_, verb)) if verb.asks_for_lock())
}

/// Returns whether the frame shows that its command cannot run later.
fn is_final(input: &Input) -> bool {
    let Input::Reply(tag, reply) = input else {
        return true;
    };

    match tag.vote().map(|form| form.interpret(reply.clone())) {
        Some(CommandResult::Yes | CommandResult::No | CommandResult::Counters(..)) => true,
        Some(CommandResult::Error(error)) => !error.may_run_later(),
        Some(CommandResult::Queue(_) | CommandResult::Unexpected(_)) | None => false,
    }
}

//! Proves that each key of a multi-key lock is where other clients look for it (R36).
//!
//! A sharding proxy runs a script on the backend of its first key, so the other keys can be set on
//! the wrong server. A single-key check of each therefore follows the script, and the connection
//! holds back the script's success until all of them have found the lock's value.

use super::{Control, Input, Tag};
use crate::error::NodeFault;
use crate::wire::answer::{CommandResult, Form};
use crate::wire::error::{ErrorCode, ServerError};
use crate::wire::handshake::ExtendForm;
use alloc::boxed::Box;

/// The error of a failed check. Callers handle it like a cluster's refusal of the same names.
const MISPLACED: &str = "CROSSSLOT a key was missing just after it was set: either the server \
                         evicted it (check `maxmemory-policy`), or a sharding proxy sends these \
                         names to different servers; twemproxy needs `hash_tag`, see \
                         docs/compatibility.md";

const MOVED_MEANWHILE: &str = "TRYAGAIN the slot moved before all keys were checked";

/// The placement checks of one connection.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// How many checks are unsent or unanswered.
    pending: usize,
    /// The success whose checks are answered next.
    held: Option<Input>,
}

impl Placement {
    pub(super) const fn on_check_queued(&mut self) {
        self.pending += 1;
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.pending == 0
    }

    pub(super) fn held_tag(&self) -> Option<Tag> {
        self.held.as_ref()?.tag()
    }

    /// Takes the connection's next reply, and returns the one that may be handled now, if any.
    /// `unanswered` are the commands behind it.
    ///
    /// Fails if the connection can no longer be trusted (R21).
    pub(super) fn push(
        &mut self,
        input: Input,
        mut unanswered: impl Iterator<Item = Tag>,
    ) -> Result<Option<Input>, NodeFault> {
        // Only an `ASKING` can come between a script and its checks, so no other reply of a claim
        // can pass a held one.
        let next = unanswered.find(|tag| *tag != Tag::Control(Control::Asking));
        let check_follows = next == Some(Tag::Placement);

        let Input::Reply(Tag::Placement, reply) = input else {
            if check_follows && input.vote().is_some() {
                self.held = Some(input);
                return Ok(None);
            }
            return Ok(Some(input));
        };
        self.pending = self.pending.saturating_sub(1);

        let error = match Form::Check(ExtendForm::Script).interpret(reply) {
            CommandResult::Yes if check_follows => return Ok(None),
            CommandResult::Yes => return Ok(self.held.take()),
            // `MOVED` would end the acquire, although the next attempt follows the redirect.
            CommandResult::Error(error) if error.code() == ErrorCode::Moved => {
                ServerError::parse(MOVED_MEANWHILE.as_bytes())
            }
            CommandResult::Error(error) => error,
            CommandResult::Unexpected(detail) => return Err(NodeFault::Protocol(detail)),
            CommandResult::No | CommandResult::Counters(..) | CommandResult::Queue(_) => {
                ServerError::parse(MISPLACED.as_bytes())
            }
        };

        // Nothing is held if the script or an earlier check has failed.
        let tag = self.held.take().and_then(|held| held.tag());
        Ok(tag.map(|tag| Input::Uncounted(tag, Box::new(NodeFault::Server(error)))))
    }
}

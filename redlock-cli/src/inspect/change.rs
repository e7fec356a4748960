//! A lock that is held by whoever has its token, a script for instance: extended and released by its value, as its holder does.

use core::time::Duration;

use bytes::Bytes;
use redlock_core::NodeFault;
use redlock_core::internals::answer::{self, Form};
use redlock_core::internals::command::{self, OnFree};
use redlock_core::internals::handshake::{DeleteForm, ExtendForm};
use redlock_core::internals::reply::Reply;

use super::locks::KeyState;
use super::session::{Abort, Session};

/// A lock: its keys, and the value that they have.
#[derive(Clone, Debug)]
pub(crate) struct HandedOn {
    pub(crate) keys: Vec<Bytes>,
    pub(crate) value: Bytes,
}

/// What is to be done with it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// Gives it so long from now, where it is.
    Extend(Duration),
    /// Sets it where it is not, for so long. Only of a lock that is held.
    Complete(Duration),
    /// Deletes it where it is. Then it is the next one's, or is left free for a moment.
    Release,
}

/// Has it done. Answers whether the lock was there, or for [`Change::Complete`] was not.
pub(crate) fn change(node: &mut Session<'_>, lock: &HandedOn, change: Change) -> Result<bool, Abort> {
    let keys = &lock.keys;
    node.connect(&keys.first().cloned().unwrap_or_default())?;
    let (command, form) = encode(lock, change, node.report.server.forms());
    let [reply] = node.request([command])?;
    let is_done = match is_yes(form, reply) {
        // The server has a command for it that needs another right, or memory.
        Err(NodeFault::Server(error)) if form.fallback(&error).is_some() => {
            let (command, form) = encode(lock, change, (DeleteForm::Script, ExtendForm::Script));
            let [reply] = node.request([command])?;
            is_yes(form, reply).map_err(|_| NodeFault::Server(error))?
        }
        result => result?,
    };
    if let Change::Release = change {
        let in_cluster = node.report.server.is_in_cluster();
        for key in keys {
            let _best_effort =
                node.request([command::leave_queue(key, b"", OnFree::Grant, Duration::ZERO, in_cluster)]);
        }
    }
    Ok(is_done)
}

fn encode(lock: &HandedOn, change: Change, (delete, extend): (DeleteForm, ExtendForm)) -> (Bytes, Form) {
    let HandedOn { keys, value } = lock;
    // There are 64 keys at most.
    let count = u8::try_from(keys.len()).unwrap_or(u8::MAX);
    match change {
        Change::Extend(ttl) => (
            command::extend(extend, keys, value, ttl),
            if count == 1 { Form::Extend(extend) } else { Form::ExtendAll },
        ),
        Change::Complete(ttl) => {
            (command::set(keys, value, ttl), if count == 1 { Form::Set } else { Form::SetAll })
        }
        Change::Release => (
            command::release(delete, keys, value),
            if count == 1 { Form::Delete(delete) } else { Form::DeleteAll(count) },
        ),
    }
}

/// What the answer to a command of locks says.
pub(super) fn is_yes(form: Form, reply: Reply) -> Result<bool, NodeFault> {
    match form.interpret(reply) {
        answer::Answer::Yes => Ok(true),
        answer::Answer::No => Ok(false),
        answer::Answer::Error(error) => Err(NodeFault::Server(error)),
        answer::Answer::Unexpected(text) => Err(NodeFault::Protocol(text)),
        answer::Answer::Counters(..) | answer::Answer::Queue(_) => {
            Err(NodeFault::Protocol("it answered another question".to_owned()))
        }
    }
}

/// Deletes what was found at a key; who has got it since keeps it. Not its fence counter, which has to grow for ever. Answers whether it
/// was there.
pub(crate) fn remove(node: &mut Session<'_>, key: &Bytes, found: &KeyState) -> Result<bool, Abort> {
    let Some(held) = found.held() else { return Ok(false) };
    let lock = HandedOn { keys: vec![key.clone()], value: held.expose().clone() };
    change(node, &lock, Change::Release)
}

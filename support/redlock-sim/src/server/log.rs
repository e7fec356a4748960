//! The log of a node's requests and replies.

use super::SessionId;
use redlock_core::Instant;

/// The minimum number of recent entries that are kept.
pub(super) const LIMIT: usize = 10_000;

/// The number of bytes kept of each reply.
const REPLY_LIMIT: usize = 1_024;

/// A request and its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// When it was executed.
    pub at: Instant,
    /// The session that sent it.
    pub session: SessionId,
    /// The database that was selected.
    pub database: usize,
    /// The command and its arguments; passwords read `(redacted)`.
    pub args: Vec<Vec<u8>>,
    /// The first 1024 bytes of the encoded reply, even if it was never delivered.
    pub reply: Vec<u8>,
}

impl LogEntry {
    /// Returns whether the request starts with these words, ignoring case:
    /// `entry.is("client tracking")`.
    #[must_use]
    pub fn is(&self, words: &str) -> bool {
        let mut args = self.args.iter();
        words.split(' ').all(|word| {
            args.next()
                .is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
        })
    }
}

#[derive(Debug)]
pub(super) struct Log {
    entries: Vec<LogEntry>,
    is_kept: bool,
}

impl Log {
    pub(super) const fn new() -> Self {
        Self {
            entries: Vec::new(),
            is_kept: true,
        }
    }

    pub(super) const fn is_kept(&self) -> bool {
        self.is_kept
    }

    pub(super) const fn keep(&mut self, is_kept: bool) {
        self.is_kept = is_kept;
    }

    pub(super) fn push(
        &mut self,
        at: Instant,
        session: SessionId,
        database: usize,
        args: &[Vec<u8>],
        mut reply: Vec<u8>,
    ) {
        reply.truncate(REPLY_LIMIT);
        reply.shrink_to_fit();

        // Removing half of the entries at a time keeps the cost per entry constant.
        if self.entries.len() >= LIMIT.saturating_mul(2) {
            self.entries.drain(..LIMIT);
        }

        self.entries.push(LogEntry {
            at,
            session,
            database,
            args: redacted(args),
            reply,
        });
    }

    pub(super) fn entries(&self) -> &[LogEntry] {
        &self.entries
    }
}

fn redacted(args: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let show = |(index, arg): (usize, &Vec<u8>)| {
        if is_credential(args, index) {
            b"(redacted)".to_vec()
        } else {
            arg.clone()
        }
    };
    args.iter().enumerate().map(show).collect()
}

/// Returns whether the argument at `index` is a username or a password.
fn is_credential(args: &[Vec<u8>], index: usize) -> bool {
    let is = |index: usize, word: &[u8]| {
        args.get(index)
            .is_some_and(|arg| arg.eq_ignore_ascii_case(word))
    };
    if is(0, b"auth") {
        return index > 0;
    }

    // `HELLO … AUTH username password`
    let follows_auth = |distance| index >= distance && is(index - distance, b"auth");
    is(0, b"hello") && (follows_auth(1) || follows_auth(2))
}

//! Exit codes and the error type that carries one.

use std::fmt::Display;
use std::process::ExitCode;

/// The user declined a confirmation prompt.
pub(crate) const NOT_CONFIRMED: u8 = 1;
/// `redlock check` has found a usable quorum, but also a warning or a problem.
pub(crate) const NOT_SAFE: u8 = 1;
/// Invalid arguments or configuration (`EX_USAGE`).
pub(crate) const USAGE: u8 = 64;
/// No quorum of nodes could be reached (`EX_UNAVAILABLE`).
pub(crate) const UNAVAILABLE: u8 = 69;
/// The lock was lost while the command ran, or the command was stopped so that it would not outlive
/// the lock. Also means that the lock of a token or ID is gone, or that a lock could not be kept.
pub(crate) const LOST: u8 = 70;
/// The lock was still held by another client when the wait timed out (`EX_TEMPFAIL`).
pub(crate) const BUSY: u8 = 75;
/// The command exists but could not be executed (shell convention).
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// The command was not found (shell convention).
pub(crate) const NOT_FOUND: u8 = 127;

/// Returns the exit code that a shell reports for a command killed by `signal`.
pub(crate) fn by_signal(signal: i32) -> u8 {
    u8::try_from(signal).unwrap_or(u8::MAX).saturating_add(128)
}

/// An exit code with no message left to print.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exit(pub(crate) u8);

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        exit.0.into()
    }
}

/// An error message and its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    /// Empty for a silent failure.
    pub(crate) message: String,
    /// Indented lines below the message, usually one per failed node.
    pub(crate) details: Vec<String>,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Display) -> Self {
        Self {
            code,
            message: message.to_string(),
            details: Vec::new(),
        }
    }

    pub(crate) fn with_details(mut self, lines: impl IntoIterator<Item = impl Display>) -> Self {
        self.details
            .extend(lines.into_iter().map(|line| line.to_string()));
        self
    }
}

/// A plain message is a usage error.
impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::new(USAGE, message)
    }
}

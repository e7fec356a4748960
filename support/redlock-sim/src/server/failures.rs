//! Errors that a test injects in place of a command's reply.

use super::reply::Reply;

#[derive(Debug, Default)]
pub(super) struct Failures(Vec<Failure>);

#[derive(Debug)]
pub(super) struct Failure {
    /// A command name, optionally followed by `|` or a space and the first argument. A word that
    /// begins with `*` needs to match only at the end.
    pub(super) command: String,
    pub(super) error: String,
    pub(super) once: bool,
}

impl Failure {
    fn matches(&self, args: &[Vec<u8>]) -> bool {
        let mut words = self.command.split(['|', ' ']).take(2).enumerate();
        words.all(|(index, word)| {
            args.get(index)
                .is_some_and(|arg| match word.strip_prefix('*') {
                    Some(suffix) => arg.ends_with(suffix.as_bytes()),
                    None => arg.eq_ignore_ascii_case(word.as_bytes()),
                })
        })
    }
}

impl Failures {
    pub(super) fn push(&mut self, failure: Failure) {
        self.0.push(failure);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the first error that matches the command, and removes it if it applies only once.
    pub(super) fn take(&mut self, args: &[Vec<u8>]) -> Option<Reply> {
        let index = self.0.iter().position(|failure| failure.matches(args))?;
        let failure = self.0.get(index)?;

        let reply = Reply::error(failure.error.clone());
        if failure.once {
            self.0.remove(index);
        }
        Some(reply)
    }
}

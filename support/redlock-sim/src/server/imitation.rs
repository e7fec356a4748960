//! The ways in which compatible servers differ from Redis, on top of any [`Dialect`](super::Dialect).

use std::time::Duration;

use super::Server;
use super::store::DATABASES;
use redlock_core::Instant;

/// How long Dragonfly's imitation withholds a message if no reply overtakes it.
pub(super) const MESSAGE_DELAY: Duration = Duration::from_millis(1);

/// A server that identifies itself as Redis, but behaves differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Imitation {
    /// `HELLO` has a `dragonfly_version`, and `AUTH` selects database 0. A Pub/Sub message follows
    /// the reply to a command that its subscriber sends at about the same time. `INFO` does not count
    /// the keys that it has loaded.
    Dragonfly,
}

impl Server {
    #[doc(hidden)]
    pub const fn imitate(&mut self, imitation: Imitation) {
        self.core.imitation = Some(imitation);
    }

    /// Makes replication and the methods that inspect keys use this database instead of 0. Call it
    /// before the first connection.
    #[doc(hidden)]
    pub const fn set_main_database(&mut self, number: usize) {
        self.core.main_database = number % DATABASES;
    }

    /// Sends the withheld messages that no reply has overtaken in time.
    pub(super) fn send_due_messages(&mut self, now: Instant) {
        if self.core.messages_due.is_none_or(|at| now < at) {
            return;
        }

        self.core.messages_due = None;
        for session in self.sessions.values_mut() {
            session.send_deferred();
        }
    }
}

//! Fault injection for a simulated node.

use std::time::Duration;

use super::{Buffered, Condition, Failure, Memory, Server, run_id};
use redlock_core::Instant;

/// How a node delivers Pub/Sub messages. `PUBLISH` reports the number of subscribers in every mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Notifications {
    /// Delivers each message once, immediately. This is the default.
    Deliver,
    /// Discards every message.
    Lose,
    /// Delivers each message immediately, and again at the next call of
    /// [`Server::set_notifications`].
    Duplicate,
    /// Withholds messages until the next call of [`Server::set_notifications`]. Replies overtake
    /// them.
    Delay,
}

/// # Faults
impl Server {
    /// Restarts the node, or starts it if it was stopped. Sessions and buffered commands are
    /// dropped, the run ID changes, and the uptime is reset.
    pub fn restart(&mut self, memory: Memory, now: Instant) {
        self.stop();

        match memory {
            Memory::Keep => {}
            Memory::Saved => self.core.store.load(),
            Memory::Lose => self.core.store.clear(),
        }

        // Sessions that open after the restart must not receive invalidations for it.
        self.core.store.take_key_events();
        self.start(now);
    }

    /// Takes the snapshot that [`Memory::Saved`] restores, like `SAVE`.
    pub fn save(&mut self) {
        self.core.store.save();
    }

    /// Stops the node and closes its sessions. The data is kept for [`start`](Self::start).
    pub fn stop(&mut self) {
        self.is_up = false;
        self.pause = None;
        self.sessions.clear();
        self.capacity.clear();
        self.core.replication.waits.clear();
        self.core.tracked.clear();
        self.core.scripts.clear();
        self.core.messages_due = None;
    }

    /// Starts a stopped node with its previous data and a new run ID. Has no effect on a running
    /// node.
    pub fn start(&mut self, now: Instant) {
        if !self.is_up {
            self.is_up = true;
            self.core.run_id = run_id(&mut self.random);
            self.core.started_ms = self.clock.millis(now);
            self.core.evicted_keys = 0;
            self.core.load = self.core.store.count_load(self.core.started_ms);
            self.core.primary_known_since = now;
            self.core.replication.on_start(now);
        }
    }

    /// Returns whether the node accepts connections.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.is_up
    }

    /// Pauses the node, like `SIGSTOP`. It still accepts connections and buffers their commands.
    pub fn pause(&mut self) {
        self.set_pause(None);
    }

    /// Pauses the node until `now + span`. The first call at or after that time
    /// [resumes](Self::resume) it.
    pub fn pause_for(&mut self, span: Duration, now: Instant) {
        self.set_pause(Some(now.saturating_add(span)));
    }

    /// Ends a pause and executes the buffered commands in order, including those of disconnected
    /// clients. Their TTLs count from `now`.
    pub fn resume(&mut self, now: Instant) {
        let Some(pause) = self.pause.take() else {
            return;
        };

        for buffered in pause.buffered {
            match buffered {
                Buffered::Open(session) => self.admit_session(session),
                Buffered::Bytes(session, bytes) => self.execute(session, &bytes, now),
                Buffered::HangUp(session) => self.remove_session(session),
            }
        }

        self.finish_waits(now);
        self.serve_waiting(now);
    }

    /// Returns whether the node is paused.
    #[must_use]
    pub const fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.is_up() && !self.is_paused()
    }

    /// Sets the wall clock that expires keys. It is `offset_ms` ahead at `now` and then runs fast
    /// by `rate_ppm` parts per million. Negative values mean behind and slow.
    pub fn set_clock(&mut self, offset_ms: i64, rate_ppm: i64, now: Instant) {
        let before = self.clock.millis(now);
        self.clock.set(offset_ms, rate_ppm, now);

        // At time zero this sets up the server, whose uptime must not change.
        if now == Instant::ZERO {
            self.core.started_ms += self.clock.millis(now) - before;
        }
    }

    /// Makes the wall clock run fast by `rate_ppm` parts per million, or slow if the value is
    /// negative.
    pub fn set_clock_rate(&mut self, rate_ppm: i64, now: Instant) {
        self.clock.set_rate(rate_ppm, now);
    }

    /// Moves the server's wall clock by `ms`, forwards or, if negative, back.
    pub fn jump_clock(&mut self, ms: i64, now: Instant) {
        self.clock.jump(ms, now);
    }

    /// Sets the node's condition. `None` restores normal operation.
    pub fn set_condition(&mut self, condition: Option<Condition>) {
        self.core.condition = condition;
    }

    /// Replies to the next `command` with `error` (without the leading `-`) instead of executing
    /// it. Write a subcommand as `client|tracking`, and the keys with a suffix as `get *suffix`.
    /// Several failures for one command apply in order.
    pub fn fail_next(&mut self, command: &str, error: &str) {
        self.failures.push(Failure {
            command: command.into(),
            error: error.into(),
            once: true,
        });
    }

    /// Like [`fail_next`](Self::fail_next), but applies until
    /// [`clear_failures`](Self::clear_failures).
    pub fn fail_always(&mut self, command: &str, error: &str) {
        self.failures.push(Failure {
            command: command.into(),
            error: error.into(),
            once: false,
        });
    }

    /// Like [`fail_always`](Self::fail_always), for a command that a script calls.
    ///
    /// The writes that the script made before the call remain in effect.
    pub fn fail_in_scripts(&mut self, command: &str, error: &str) {
        self.core.script_failures.push(Failure {
            command: command.into(),
            error: error.into(),
            once: false,
        });
    }

    /// Removes all injected command failures.
    pub fn clear_failures(&mut self) {
        self.failures.clear();
        self.core.script_failures.clear();
    }

    /// Delivers all withheld Pub/Sub messages, and sets how later ones are delivered.
    pub fn set_notifications(&mut self, mode: Notifications) {
        self.core.notifications = mode;

        for session in self.sessions.values_mut() {
            if session.closing {
                continue;
            }
            for message in std::mem::take(&mut session.withheld) {
                session.send(&message);
            }
        }

        self.drop_output_if_muted();
    }

    /// Discards all output while set, as a half-open connection does. Commands are still executed.
    pub fn mute(&mut self, is_muted: bool) {
        self.is_muted = is_muted;
    }

    /// Closes all sessions, like `CLIENT KILL`.
    pub fn kill_sessions(&mut self) {
        for session in self.sessions.values_mut() {
            session.closing = true;
        }
    }

    fn set_pause(&mut self, until: Option<Instant>) {
        if self.is_up {
            // A node that is already paused keeps its buffered input.
            self.pause.get_or_insert_default().until = until;
        }
    }
}

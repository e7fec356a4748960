//! Takes the events that the engine emitted, and asserts on them.

use redlock_core::{AcquireError, Event, ExtendError, LockId, ReleaseOutcome};

use super::{Harness, ZERO};

impl Harness {
    /// Takes the events, except for notices.
    pub(crate) fn take_events(&mut self) -> Vec<Event> {
        let (notices, events) = std::mem::take(&mut self.events)
            .into_iter()
            .partition(is_notice);
        self.events = notices;
        events
    }

    /// Takes the notices: events about nodes, holders and failed attempts.
    pub(crate) fn take_notices(&mut self) -> Vec<Event> {
        let (notices, events) = std::mem::take(&mut self.events)
            .into_iter()
            .partition(is_notice);
        self.events = events;
        notices
    }

    /// Takes the events and asserts that there is exactly one, apart from notices.
    pub(crate) fn take_one_event(&mut self) -> Event {
        let mut events = self.take_events();
        assert_eq!(events.len(), 1, "{events:?}");
        events.remove(0)
    }

    pub(crate) fn assert_no_events(&mut self) {
        let events = self.take_events();
        assert!(events.is_empty(), "{events:?}");
    }

    pub(crate) fn acquired(&mut self) -> (LockId, u64) {
        match self.take_one_event() {
            Event::Acquired { lock, deadline, .. } => (lock, deadline.as_millis()),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn acquire_failed(&mut self) -> AcquireError {
        match self.take_one_event() {
            Event::AcquireFailed { error, .. } => error,
            other => panic!("{other:?}"),
        }
    }

    /// Expects `Extended`, optionally after `DeadlineMoved`, and returns the deadline.
    pub(crate) fn extended(&mut self) -> u64 {
        let events = self.take_events();
        match events.as_slice() {
            [Event::Extended { deadline, .. }]
            | [
                Event::DeadlineMoved { .. },
                Event::Extended { deadline, .. },
            ] => deadline.as_millis(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn extend_failed(&mut self) -> ExtendError {
        match self.take_one_event() {
            Event::ExtendFailed { error, .. } => error,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn released(&mut self) -> ReleaseOutcome {
        match self.take_one_event() {
            Event::Released { outcome, .. } => outcome,
            other => panic!("{other:?}"),
        }
    }

    /// Answers the release and the `PTTL` that follow a node's refusal, and returns the acquire's
    /// error.
    pub(crate) fn acquire_failed_after_pttl(&mut self, node: u8, pttl: &[u8]) -> AcquireError {
        self.assert_no_events();
        self.reply(node, ZERO);
        self.assert_no_events();
        self.reply(node, pttl);
        self.acquire_failed()
    }
}

fn is_notice(event: &Event) -> bool {
    matches!(
        event,
        Event::AttemptLost { .. }
            | Event::HeldHere { .. }
            | Event::HolderSeen { .. }
            | Event::WaitCauseChanged { .. }
            | Event::NodeUp { .. }
            | Event::NodeDown { .. }
            | Event::NodeRestarted { .. }
            | Event::NodeQuarantined { .. }
            | Event::QuarantineOver { .. }
            | Event::ClockStepped { .. }
            | Event::IdentityUnknown { .. }
            | Event::NodeExcluded { .. }
            | Event::DefaultTtlTooShort { .. }
            | Event::SentinelSubscribeFailed { .. }
            | Event::QueueUnavailable { .. }
    )
}

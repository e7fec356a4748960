//! Reports each change in the reason for a long wait, once.

use core::time::Duration;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;

use redlock_blocking::{AcquireError, Event, Redlock};

use super::{DIAGNOSE_AFTER, Message, Plan, decision, failure};
use crate::out;

/// Why the lock has not been acquired yet.
#[derive(Debug)]
pub(crate) enum WaitCause {
    Holder,
    Fault(AcquireError),
}

/// Returns a function that sends the causes in a client's events to the main thread.
pub(super) fn forward(sender: Sender<Message>) -> impl FnMut(&Event) + Send {
    move |event| {
        let cause = if let Event::WaitCauseChanged { error, .. } = event {
            if error.is_contended() {
                WaitCause::Holder
            } else {
                WaitCause::Fault(error.clone())
            }
        } else if matches!(event, Event::HolderSeen { .. }) {
            WaitCause::Holder
        } else {
            return;
        };

        drop(sender.send(Message::StillWaiting(cause)));
    }
}

/// Checks after [`DIAGNOSE_AFTER`] whether the lock's key has no TTL, which no event shows.
/// Dropping the result cancels that.
pub(super) fn diagnose_later(
    plan: &Plan,
    redlock: &Redlock,
    sender: &Sender<Message>,
) -> Sender<()> {
    let plan = plan.clone();
    let redlock = redlock.clone();
    let sender = sender.clone();
    let (cancel, cancelled) = mpsc::channel();

    let _best_effort = thread::Builder::new().spawn(move || {
        if cancelled.recv_timeout(DIAGNOSE_AFTER) != Err(RecvTimeoutError::Timeout) {
            return;
        }

        if let Err(error) = plan.request(&redlock).wait(Duration::ZERO).lock()
            && error.is_contended()
            && decision::is_blocked_by_data(&error)
        {
            drop(sender.send(Message::StillWaiting(WaitCause::Fault(error))));
        }
    });

    cancel
}

/// The last fault that was printed, while it lasts. With `--slots`, each slot reports the same
/// cause.
#[derive(Debug, Default)]
pub(super) struct Reported(Option<String>);

impl Reported {
    /// Records that connecting took so long that its fault was printed.
    pub(super) fn slow_connect() -> Self {
        Self(Some(String::new()))
    }

    /// Prints `cause` if it has changed. A holder is printed only after a fault.
    pub(super) fn update(&mut self, cause: &WaitCause, plan: &Plan) {
        match cause {
            WaitCause::Holder if self.0.is_some() => {
                self.0 = None;
                out::log(format_args!(
                    "still waiting: lock {} is held by another client",
                    plan.resource()
                ));
            }
            WaitCause::Holder => {}
            WaitCause::Fault(error) => {
                let cause = failure::explain(error, &plan.args.lock);
                if self.0.as_ref() != Some(&cause.message) {
                    failure::report_still_waiting(&cause);
                    self.0 = Some(cause.message);
                }
            }
        }
    }
}

//! Reports each change in the reason for a long wait, once.

use std::sync::mpsc::{self, RecvTimeoutError, Sender, TryRecvError};
use std::thread;
use std::time::Duration;

use redlock_blocking::{AcquireError, Event, Redlock};

use super::{DIAGNOSE_AFTER, Message, PROGRESS_AFTER, Plan, busy, decision, failure, report_wait};
use crate::exit::Failure;
use crate::out;

/// Why the lock has not been acquired yet.
#[derive(Debug)]
pub(crate) enum WaitCause {
    Holder,
    /// The holders that `--verbose` has looked up, if it found any.
    NamedHolders(Vec<String>),
    Fault(AcquireError),
    Unreachable(Failure),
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

/// Reports after [`DIAGNOSE_AFTER`] why no quorum is connected. Dropping the result cancels that.
///
/// A client returns the cause only when it gives up, so this uses a second one. Restarting the
/// first would discard its progress, such as a slow DNS lookup.
pub(super) fn diagnose_connect(plan: &Plan, sender: &Sender<Message>) -> Sender<()> {
    let plan = plan.clone();
    let half = DIAGNOSE_AFTER / 2;

    diagnose_after(half, sender, move || {
        plan.connect_fault(half).map(WaitCause::Unreachable)
    })
}

/// Checks after [`DIAGNOSE_AFTER`] whether the lock's key has no TTL, which no event shows.
/// Dropping the result cancels that.
pub(super) fn diagnose_key(plan: &Plan, redlock: &Redlock, sender: &Sender<Message>) -> Sender<()> {
    let plan = plan.clone();
    let redlock = redlock.clone();

    diagnose_after(DIAGNOSE_AFTER, sender, move || {
        let error = plan.request(&redlock).wait(Duration::ZERO).lock().err()?;
        let is_data = error.is_contended() && decision::is_blocked_by_data(&error);
        is_data.then_some(WaitCause::Fault(error))
    })
}

/// Looks up the holders after [`PROGRESS_AFTER`]. Dropping the result cancels that.
pub(super) fn name_holders(plan: &Plan, redlock: &Redlock, sender: &Sender<Message>) -> Sender<()> {
    let plan = plan.clone();
    let redlock = redlock.clone();

    diagnose_after(PROGRESS_AFTER, sender, move || {
        let holders = busy::current_holders(&plan, &redlock);
        Some(WaitCause::NamedHolders(holders))
    })
}

fn diagnose_after(
    delay: Duration,
    sender: &Sender<Message>,
    diagnose: impl FnOnce() -> Option<WaitCause> + Send + 'static,
) -> Sender<()> {
    let sender = sender.clone();
    let (cancel, cancelled) = mpsc::channel();

    let _best_effort = thread::Builder::new().spawn(move || {
        if cancelled.recv_timeout(delay) != Err(RecvTimeoutError::Timeout) {
            return;
        }

        if let Some(cause) = diagnose()
            && cancelled.try_recv() == Err(TryRecvError::Empty)
        {
            drop(sender.send(Message::StillWaiting(cause)));
        }
    });

    cancel
}

/// The last fault that was printed, while it lasts. With `--slots`, each slot reports the same
/// cause.
#[derive(Debug, Default)]
pub(super) struct Reported(Option<String>);

impl Reported {
    /// Prints `cause` if it has changed. An unnamed holder is printed only after a fault.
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
            WaitCause::NamedHolders(holders) => report_wait(plan, holders),
            WaitCause::Fault(error) => self.update_fault(&failure::explain(error, &plan.args.lock)),
            WaitCause::Unreachable(cause) => self.update_fault(cause),
        }
    }

    fn update_fault(&mut self, cause: &Failure) {
        if self.0.as_ref() != Some(&cause.message) {
            failure::report_still_waiting(cause);
            self.0 = Some(cause.message.clone());
        }
    }
}

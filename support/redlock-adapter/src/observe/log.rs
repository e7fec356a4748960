//! Logs engine events through `tracing`, with the target `redlock`.
//!
//! `error` means that mutual exclusion may be at risk, and `warn` that an operator should investigate. `info`
//! covers rare state changes, and `debug` routine lock operations.

use super::book::Context;
use crate::after::Callback;
use crate::callbacks::CallbackThread;
use crate::environment::CallbackRunner as _;
use crate::loss::explanation;
use alloc::sync::Arc;
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use core::time::Duration;
use redlock_core::{AcquireErrorKind, Event, LockId, LostReason, NodeFault, RoundLoss};
use tracing::dispatcher::{Dispatch, get_default, with_default};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::NoSubscriber;
use tracing::{debug, error, info, warn};

/// The target of all events and spans.
pub(super) const TARGET: &str = "redlock";

/// Maximum backlog. Further events are dropped, and their count is logged.
const MOST_UNWRITTEN: usize = 10_000;

/// Logs on a dedicated thread, because a subscriber can block, for example on a full pipe.
pub(super) struct LogWriter {
    thread: CallbackThread,
    unwritten: Arc<AtomicUsize>,
    left_out: AtomicU64,
}

impl Default for LogWriter {
    fn default() -> Self {
        Self {
            thread: CallbackThread::named("redlock-log"),
            unwritten: Arc::default(),
            left_out: AtomicU64::new(0),
        }
    }
}

impl LogWriter {
    pub(super) fn write(&self, event: Event, context: Context) {
        if !may_be_logged(&event) {
            return;
        }
        if self.unwritten.load(Ordering::Relaxed) >= MOST_UNWRITTEN {
            self.left_out.fetch_add(1, Ordering::Relaxed);
            return;
        }
        self.unwritten.fetch_add(1, Ordering::Relaxed);
        let left_out = self.left_out.swap(0, Ordering::Relaxed);
        // Use this thread's subscriber, which a test may have overridden.
        let subscriber = get_default(Dispatch::clone);
        let unwritten = Arc::clone(&self.unwritten);
        self.thread.run(Callback::new(move || {
            unwritten.fetch_sub(1, Ordering::Relaxed);
            let write = || {
                if left_out > 0 {
                    warn!(target: TARGET, left_out, "log events dropped because the subscriber is too slow");
                }
                report(&event, &context);
            };
            // Setting any subscriber makes `tracing` stop forwarding to `log`, for the whole process.
            if subscriber.is::<NoSubscriber>() { write() } else { with_default(&subscriber, write) }
        }));
    }
}

/// Returns whether a subscriber may want the event, or a `log` logger, to which `tracing` can forward it.
fn may_be_logged(event: &Event) -> bool {
    if is_routine(event) {
        LevelFilter::current() >= LevelFilter::DEBUG || log::max_level() >= log::Level::Debug
    } else {
        LevelFilter::current() >= LevelFilter::ERROR || log::max_level() >= log::Level::Error
    }
}

/// Returns whether the event is always logged at `debug`, so that it can be skipped cheaply.
const fn is_routine(event: &Event) -> bool {
    matches!(
        event,
        Event::Acquired { .. }
            | Event::AttemptLost { .. }
            | Event::HolderSeen { .. }
            | Event::HeldHere { .. }
            | Event::OwnerTold { .. }
            | Event::ExtendedByToken { .. }
            | Event::ReleasedByToken { .. }
            | Event::Extended { .. }
            | Event::Released { .. }
            | Event::Renewed { .. }
            | Event::DeadlineMoved { .. }
    )
}

fn report(event: &Event, context: &Context) {
    let resource = context.resource.as_deref();
    let node = context.node.as_deref();
    let seconds = context.span.as_ref().map(Duration::as_secs_f64);
    match event {
        Event::Acquired { lock, fence, .. } => {
            let fence = fence.map(redlock_core::Fence::get);
            debug!(target: TARGET, resource, ?lock, fence, took_seconds = seconds, "acquired");
        }
        Event::AcquireFailed { error, .. } => match &error.kind {
            // Contention and cancellation are expected.
            AcquireErrorKind::Contended
            | AcquireErrorKind::Gone
            | AcquireErrorKind::WaitOver { last: RoundLoss::Contended }
            | AcquireErrorKind::Cancelled
            | AcquireErrorKind::Closed => {
                debug!(target: TARGET, resource, %error, took_seconds = seconds, "not acquired")
            }
            AcquireErrorKind::NoQuorum
            | AcquireErrorKind::TooSlow
            | AcquireErrorKind::WaitOver { .. }
            | AcquireErrorKind::Overloaded
            | AcquireErrorKind::LimitReached(_)
            | AcquireErrorKind::Invalid(_)
            | AcquireErrorKind::NoEntropy(_)
            | AcquireErrorKind::Lost(_)
            | AcquireErrorKind::StaleEpoch { .. } => {
                warn!(target: TARGET, resource, %error, took_seconds = seconds, "not acquired")
            }
            _ => warn!(target: TARGET, resource, %error, took_seconds = seconds, "not acquired"),
        },
        Event::AttemptLost { attempts, loss, .. } => {
            debug!(target: TARGET, resource, attempts, ?loss, "attempt failed; retrying");
        }
        Event::HolderSeen { remaining, .. } => {
            let remaining_seconds = remaining.as_secs_f64();
            debug!(target: TARGET, resource, remaining_seconds, "waiting for the current holder");
        }
        Event::WaitCauseChanged { error, .. } if error.is_contended() => {
            info!(target: TARGET, resource, "still waiting, now for the current holder");
        }
        Event::WaitCauseChanged { error, .. } => warn!(target: TARGET, resource, %error, "still waiting"),
        Event::OwnerTold { .. } | Event::ExtendedByToken { .. } | Event::ReleasedByToken { .. } => {}
        Event::HeldHere { .. } => {
            debug!(target: TARGET, resource, "waiting for a lock that this client already holds")
        }
        Event::Extended { lock, .. } => debug!(target: TARGET, resource, ?lock, "extended"),
        Event::ExtendFailed { lock, error, .. } => {
            warn!(target: TARGET, resource, ?lock, %error, "not extended");
        }
        Event::Released { lock, outcome, .. } => {
            debug!(target: TARGET, resource, ?lock, %outcome, held_seconds = seconds, "released");
        }
        Event::Renewed { lock, confirmed, .. } => {
            debug!(target: TARGET, resource, ?lock, confirmed, "renewed");
        }
        Event::RenewalFailed { lock, error } => {
            warn!(target: TARGET, resource, ?lock, %error, "renewal failed; retrying");
        }
        Event::DeadlineMoved { lock, deadline } => {
            debug!(target: TARGET, resource, ?lock, ?deadline, "deadline changed");
        }
        Event::Expiring { lock, .. } => warn!(target: TARGET, resource, ?lock, "lock is about to expire"),
        Event::Lost { lock, reason } => lost(context, *lock, *reason, seconds),
        Event::Repaired { lock, .. } => {
            info!(target: TARGET, resource, ?lock, node, "restored the lock key on a node that lacked it");
        }
        Event::AliasSuspected { lock, .. } => {
            error!(target: TARGET, resource, ?lock, node, "suspected duplicate node; check that each URL points to a different server");
        }
        Event::NodeUp { .. } => info!(target: TARGET, node, "node up"),
        // Servers close idle connections. The client reconnects at once, and a failure produces another
        // event.
        Event::NodeDown { fault: fault @ NodeFault::Closed, .. } => {
            debug!(target: TARGET, node, %fault, "node closed the connection; reconnecting");
        }
        Event::NodeDown { fault, .. } => {
            warn!(target: TARGET, node, announced = context.servers.as_deref(), %fault, "node down")
        }
        Event::QueueUnavailable { fault, .. } => {
            warn!(target: TARGET, node, %fault, "wait queue unavailable; falling back to polling");
        }
        Event::NodeExcluded { fault, .. } => {
            warn!(target: TARGET, node, %fault, "node rejects some locks, which therefore tolerate fewer failures");
        }
        Event::CredentialsRejected { fault, .. } => {
            warn!(target: TARGET, node, %fault, "node rejected the new credentials");
        }
        Event::IdentityUnknown { .. } => {
            warn!(target: TARGET, node, "node reports no run ID, so restarts cannot be detected; allow the INFO command");
        }
        Event::NodeQuarantined { left, .. } => {
            warn!(target: TARGET, node, ?left, "node started recently; the restart guard ignores its votes");
        }
        Event::QuarantineOver { .. } => info!(target: TARGET, node, "node votes again"),
        Event::NodeRestarted { .. } => {
            warn!(target: TARGET, node, "node restarted or failed over; it may have lost locks");
        }
        Event::ClockStepped { by, is_forward, .. } => {
            warn!(target: TARGET, node, ?by, is_forward, "node's clock jumped; its keys may expire early or late");
        }
        Event::Connected { .. } => info!(target: TARGET, "connected to a quorum of nodes"),
        Event::ConnectFailed { error, .. } => warn!(target: TARGET, %error, "failed to connect"),
        Event::Closed => info!(target: TARGET, "closed"),
        _ => {}
    }
}

fn lost(context: &Context, lock: LockId, kind: LostReason, held_seconds: Option<f64>) {
    let (resource, reason) = (context.resource.as_deref(), explanation(&kind, context.cause.as_ref()));
    match kind {
        LostReason::Closed | LostReason::Detached | LostReason::NotTransferable => {
            debug!(target: TARGET, resource, ?lock, %reason, held_seconds, "lost")
        }
        LostReason::Expired | LostReason::TokenGone | LostReason::DuplicateNode => {
            error!(target: TARGET, resource, ?lock, %reason, held_seconds, "lost");
        }
        _ => error!(target: TARGET, resource, ?lock, %reason, held_seconds, "lost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::fmt;
    use std::sync::mpsc;
    use std::thread;
    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Metadata, Subscriber};

    /// A subscriber that reports the count of dropped events.
    struct Reporter {
        missed: mpsc::Sender<u64>,
    }

    impl Subscriber for Reporter {
        fn enabled(&self, _metadata: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _span: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _span: &Id, _values: &Record<'_>) {}

        fn record_follows_from(&self, _span: &Id, _follows: &Id) {}

        fn event(&self, event: &tracing::Event<'_>) {
            event.record(&mut Missed(&self.missed));
        }

        fn enter(&self, _span: &Id) {}

        fn exit(&self, _span: &Id) {}
    }

    struct Missed<'a>(&'a mpsc::Sender<u64>);

    impl Visit for Missed<'_> {
        fn record_u64(&mut self, field: &Field, value: u64) {
            if field.name() == "left_out" {
                self.0.send(value).unwrap();
            }
        }

        fn record_debug(&mut self, _field: &Field, _value: &dyn fmt::Debug) {}
    }

    #[test]
    fn dropped_log_events_are_counted() {
        let (missed, heard) = mpsc::channel();
        let subscriber = Dispatch::new(Reporter { missed });
        let writer = LogWriter::default();
        // The subscriber cannot be relied on to block. `tracing` disables a callsite for all threads if a test
        // without a subscriber reaches it first.
        let (resume, paused) = mpsc::channel();
        writer.thread.run(Callback::new(move || paused.recv().unwrap()));
        with_default(&subscriber, || {
            for _ in 0..MOST_UNWRITTEN + 10 {
                writer.write(Event::Closed, Context::default());
            }
            resume.send(()).unwrap();
            while writer.unwritten.load(Ordering::Relaxed) >= MOST_UNWRITTEN {
                thread::yield_now();
            }
            writer.write(Event::Closed, Context::default());
        });
        drop((writer, subscriber));
        assert_eq!(heard.into_iter().collect::<Vec<_>>(), [10]);
    }
}

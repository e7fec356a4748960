//! Logs engine events through `tracing`, with the target `redlock`.
//!
//! [`Logger`] queues events under the hub's mutex, so they keep their order and a flush cannot miss
//! one. Only the writer's thread calls the subscriber.

mod flush;
mod messages;
mod outages;
mod writer;

use super::CallerSpan;
use super::enabled::Record;
use super::tracker::{Context, Tracker};
use outages::Outages;
use redlock_core::{Config, Event, Instant, LockId, OperationId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::Level;
use tracing::level_filters::LevelFilter;
use writer::{Line, Parent};

pub(crate) use flush::Flush;
pub(crate) use writer::Writer;

/// The target of all events and spans.
pub(crate) const TARGET: &str = "redlock";

pub(super) struct Logger {
    writer: Arc<Writer>,
    outages: Outages,
    /// The spans in which acquires were started. Each passes to its lock.
    acquires: BTreeMap<OperationId, Arc<Parent>>,
    locks: BTreeMap<LockId, Arc<Parent>>,
}

impl Logger {
    pub(super) fn new(config: &Config) -> Self {
        let outages = Outages::new(config.quorum());
        Self {
            writer: Arc::default(),
            outages,
            acquires: BTreeMap::new(),
            locks: BTreeMap::new(),
        }
    }

    pub(super) fn acquire_started(&mut self, operation: OperationId, caller: &mut CallerSpan) {
        // A span that is not kept stays with the caller, which drops it outside the hub's mutex.
        if !self.writer.has_room_for_span() {
            return;
        }

        if let Some(span) = caller.span.take() {
            let parent = Parent::new(span, &self.writer);
            self.acquires.insert(operation, parent);
        }
    }

    pub(super) fn on_event(
        &mut self,
        event: &Event,
        context: &Context,
        tracker: &Tracker,
        now: Instant,
        records: &mut Vec<Record>,
    ) {
        self.summarise(Some(event), tracker, now, records);

        let is_repeat = self.outages.record(event, context.cause.as_ref(), now);
        let level = if is_repeat {
            Level::DEBUG
        } else {
            messages::level(event)
        };

        // The spans must be updated even if the event is not logged. Otherwise they would leak.
        let parent = self.parent(event);
        if is_enabled(level) {
            let event = event.clone();
            let context = context.clone();
            let write = Box::new(move || messages::report(&event, &context, level));
            self.queue(level, Line::new(write, parent), records);
        }
    }

    /// Logs the outages that time or `event` has ended.
    pub(super) fn summarise(
        &mut self,
        event: Option<&Event>,
        tracker: &Tracker,
        now: Instant,
        records: &mut Vec<Record>,
    ) {
        for summary in self.outages.take_ended(event, now) {
            if summary.has_repeats()
                && let Some(node) = tracker.node(summary.node)
                && is_enabled(Level::WARN)
            {
                let write = Box::new(move || messages::report_outage(&node, &summary));
                self.queue(Level::WARN, Line::new(write, None), records);
            }
        }
    }

    pub(super) fn flush(&self) -> Flush {
        Flush::new(Arc::clone(&self.writer))
    }

    fn queue(&self, level: Level, line: Line, records: &mut Vec<Record>) {
        if self.writer.push(level, line) {
            records.push(Record::Line(Arc::clone(&self.writer)));
        }
    }

    /// Returns the span that an event belongs to, and forgets it with the last one.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other events concern no lock"
    )]
    fn parent(&mut self, event: &Event) -> Option<Arc<Parent>> {
        match event {
            Event::Acquired {
                operation, lock, ..
            } => {
                let parent = self.acquires.remove(operation)?;
                self.locks.insert(*lock, Arc::clone(&parent));
                Some(parent)
            }
            Event::AcquireFailed { operation, .. } => self.acquires.remove(operation),
            Event::AttemptLost { operation, .. }
            | Event::HolderSeen { operation, .. }
            | Event::HeldHere { operation }
            | Event::WaitCauseChanged { operation, .. } => self.acquires.get(operation).cloned(),
            Event::Lost { lock, .. } | Event::Released { lock, .. } => self.locks.remove(lock),
            _ => self.locks.get(&event.lock()?).cloned(),
        }
    }
}

/// Returns whether a subscriber may want this level, or a `log` logger, to which `tracing` can
/// forward it.
fn is_enabled(level: Level) -> bool {
    let log_level = match level {
        Level::ERROR => log::Level::Error,
        Level::WARN => log::Level::Warn,
        Level::INFO => log::Level::Info,
        _ => log::Level::Debug,
    };
    level <= LevelFilter::current() || log_level <= log::max_level()
}

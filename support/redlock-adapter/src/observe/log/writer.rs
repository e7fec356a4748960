//! Calls the subscriber on a dedicated thread, because it can block, for example on a full pipe.

use super::messages::report_dropped;
use crate::system::callback::{Callback, contain};
use crate::system::callback_thread::CallbackThread;
use crate::system::environment::CallbackRunner as _;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tracing::dispatcher::{Dispatch, get_default, with_default};
use tracing::subscriber::NoSubscriber;
use tracing::{Level, Span};

/// The most lines that are queued. Beyond that, the lowest level is dropped first.
const MAX_QUEUED: usize = 10_000;
/// While this many spans wait for the thread to close them, new acquires keep no span.
const MAX_UNCLOSED: usize = 10_000;
/// While the queue never empties, dropped lines are reported once per this many written ones.
const LINES_PER_REPORT: u64 = 1_000;
/// The longest time that a flush waits.
const MAX_FLUSH: Duration = Duration::from_secs(1);

/// The span in which a lock was requested.
pub(super) struct Parent {
    span: Span,
    writer: Arc<Writer>,
}

impl Parent {
    pub(super) fn new(span: Span, writer: &Arc<Writer>) -> Arc<Self> {
        Arc::new(Self {
            span,
            writer: Arc::clone(writer),
        })
    }
}

/// Closing a span calls its subscriber, so that too happens on the writer's thread.
impl Drop for Parent {
    fn drop(&mut self) {
        let span = std::mem::replace(&mut self.span, Span::none());
        let writer = Arc::clone(&self.writer);

        self.writer.unclosed.fetch_add(1, Ordering::Relaxed);
        self.writer.thread.run(Callback::new(move || {
            // This comes first, because the subscriber may panic.
            writer.unclosed.fetch_sub(1, Ordering::Relaxed);
            with_subscriber(&subscriber_of(&span), || drop(span))
        }));
    }
}

/// Returns the subscriber of a span, or else that of this thread, which a test may have overridden.
fn subscriber_of(span: &Span) -> Dispatch {
    span.with_subscriber(|(_, subscriber)| subscriber.clone())
        .unwrap_or_else(|| get_default(Dispatch::clone))
}

fn with_subscriber(subscriber: &Dispatch, work: impl FnOnce()) {
    // Setting any subscriber makes `tracing` stop forwarding to `log`, for the whole process.
    if subscriber.is::<NoSubscriber>() {
        work()
    } else {
        with_default(subscriber, work)
    }
}

/// An event that has yet to be logged.
pub(super) struct Line {
    write: Box<dyn FnOnce() + Send>,
    parent: Option<Arc<Parent>>,
    subscriber: Dispatch,
}

impl Line {
    pub(super) fn new(write: Box<dyn FnOnce() + Send>, parent: Option<Arc<Parent>>) -> Self {
        let subscriber =
            subscriber_of(parent.as_ref().map_or(&Span::none(), |parent| &parent.span));
        Self {
            write,
            parent,
            subscriber,
        }
    }

    /// Writes the line in its span, followed by a report of `left_out` dropped lines, if any.
    fn log(self, left_out: u64) {
        let Self {
            write,
            parent,
            subscriber,
        } = self;
        let log = || {
            let entered = parent.as_ref().map(|parent| parent.span.enter());
            write();
            drop(entered);

            if left_out > 0 {
                report_dropped(left_out);
            }
        };
        contain(|| with_subscriber(&subscriber, log));
    }
}

struct QueuedLine {
    /// The position among the lines of all levels.
    number: u64,
    line: Line,
}

#[derive(Default)]
struct Queue {
    /// The lines of each level, from `error` to `debug`.
    levels: [VecDeque<QueuedLine>; 4],
    pushed: u64,
    popped: u64,
    /// The lines that are queued or being written.
    unwritten: usize,
    /// The dropped lines that have not been reported yet.
    left_out: u64,
    /// A flush is running out of time, so the highest level goes first.
    is_urgent: bool,
}

impl Queue {
    /// Returns the next line, and the number of dropped lines to report after it.
    fn pop(&mut self) -> Option<(Line, u64)> {
        let mut levels = self.levels.iter_mut().filter(|lines| !lines.is_empty());
        let lines = if self.is_urgent {
            levels.next()?
        } else {
            levels.min_by_key(|lines| lines.front().map(|queued| queued.number))?
        };
        let line = lines.pop_front()?.line;
        self.popped = self.popped.wrapping_add(1);

        let is_last = self.unwritten == 1;
        let is_report_due =
            self.is_urgent || is_last || self.popped.is_multiple_of(LINES_PER_REPORT);
        let left_out = if is_report_due {
            std::mem::take(&mut self.left_out)
        } else {
            0
        };
        Some((line, left_out))
    }
}

pub(crate) struct Writer {
    thread: CallbackThread,
    queue: Mutex<Queue>,
    emptied: Condvar,
    /// The spans that wait for the thread to close them.
    unclosed: AtomicUsize,
}

impl Default for Writer {
    fn default() -> Self {
        Self {
            thread: CallbackThread::named("redlock-log"),
            queue: Mutex::default(),
            emptied: Condvar::new(),
            unclosed: AtomicUsize::new(0),
        }
    }
}

impl Writer {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a new acquire may keep its span. Unlike a line, a span cannot be discarded
    /// later: dropping it on another thread would let the subscriber block the client.
    pub(super) fn has_room_for_span(&self) -> bool {
        self.unclosed.load(Ordering::Relaxed) < MAX_UNCLOSED
    }

    /// Queues a line. Returns `true` if the queue has grown, which must be followed by
    /// [`write_next`](Self::write_next).
    pub(super) fn push(&self, level: Level, line: Line) -> bool {
        let rank = match level {
            Level::ERROR => 0,
            Level::WARN => 1,
            Level::INFO => 2,
            _ => 3,
        };

        let mut queue = self.queue();
        queue.pushed = queue.pushed.wrapping_add(1);
        let number = queue.pushed;
        let Some(lines) = queue.levels.get_mut(rank) else {
            return false;
        };
        lines.push_back(QueuedLine { number, line });

        if queue.unwritten < MAX_QUEUED {
            queue.unwritten += 1;
            return true;
        }

        // The queue is full, so the newest line of the lowest level makes room.
        queue.left_out = queue.left_out.saturating_add(1);
        let lowest_level = queue.levels.iter_mut().rfind(|lines| !lines.is_empty());
        let dropped = lowest_level.and_then(VecDeque::pop_back);

        // Dropping a line can drop its subscriber, which is user code.
        drop(queue);
        drop(dropped);
        false
    }

    /// Has the thread write one line.
    pub(crate) fn write_next(self: &Arc<Self>) {
        let writer = Arc::clone(self);
        self.thread.run(Callback::new(move || writer.write_one()));
    }

    fn write_one(&self) {
        // A separate statement releases the mutex. Otherwise a blocked subscriber would block
        // `push`, and with it the client.
        let next = self.queue().pop();
        if let Some((line, left_out)) = next {
            line.log(left_out);
        }

        let mut queue = self.queue();
        queue.unwritten = queue.unwritten.saturating_sub(1);
        if queue.unwritten == 0 {
            queue.is_urgent = false;
            self.emptied.notify_all();
        }
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.queue().unwritten == 0
    }

    /// Blocks until all lines are written, for at most [`MAX_FLUSH`].
    pub(super) fn flush(&self) {
        let queue = self.queue();
        let mut queue = self.wait_until_empty(queue, MAX_FLUSH / 2);

        // Spend the rest of the time on the most important lines.
        queue.is_urgent = queue.unwritten > 0;
        drop(self.wait_until_empty(queue, MAX_FLUSH / 2));
    }

    fn wait_until_empty<'a>(
        &self,
        queue: MutexGuard<'a, Queue>,
        timeout: Duration,
    ) -> MutexGuard<'a, Queue> {
        let (queue, _) = self
            .emptied
            .wait_timeout_while(queue, timeout, |queue| queue.unwritten > 0)
            .unwrap_or_else(PoisonError::into_inner);
        queue
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{self, Sender};

    fn push(writer: &Writer, level: Level, written: &Sender<Level>) -> bool {
        let written = written.clone();
        writer.push(
            level,
            Line::new(Box::new(move || written.send(level).unwrap()), None),
        )
    }

    /// Writes all lines on this thread, and returns the number that were reported as dropped.
    fn write_all(writer: &Writer) -> u64 {
        let mut queue = writer.queue();
        let mut reported = 0;
        while let Some((line, left_out)) = queue.pop() {
            (line.write)();
            queue.unwritten -= 1;
            reported += left_out;
        }
        reported
    }

    #[test]
    fn a_full_queue_drops_the_lowest_level_and_keeps_the_order() {
        let writer = Writer::default();
        let (sender, written) = mpsc::channel();
        let mut levels = [Level::WARN].repeat(MAX_QUEUED - 2);
        levels.extend([Level::DEBUG, Level::INFO]);
        for level in &levels {
            assert!(push(&writer, *level, &sender));
        }

        for level in [
            Level::ERROR,
            Level::DEBUG,
            Level::WARN,
            Level::ERROR,
            Level::WARN,
        ] {
            assert!(!push(&writer, level, &sender));
        }

        assert_eq!(write_all(&writer), 5);
        levels.splice(MAX_QUEUED - 2.., [Level::ERROR, Level::ERROR]);
        assert!(written.try_iter().eq(levels));
    }

    #[test]
    fn a_flush_that_runs_out_of_time_returns_and_puts_errors_first() {
        let writer = Writer::default();
        let (sender, written) = mpsc::channel();
        for level in [Level::DEBUG, Level::WARN, Level::ERROR] {
            push(&writer, level, &sender);
        }

        writer.flush();
        write_all(&writer);

        assert_eq!(
            written.try_iter().collect::<Vec<_>>(),
            [Level::ERROR, Level::WARN, Level::DEBUG]
        );
    }
}

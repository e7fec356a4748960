//! Bounded event buffers that drop the oldest event when full.

use super::after::After;
use crate::system::environment::Process;
use crate::system::sync::{Arc, Mutex, lock};
use redlock_core::Event;
use std::collections::VecDeque;
use std::fmt;
use std::task::{Poll, Waker};

/// Default capacity of an event subscription.
pub const DEFAULT_FEED: usize = 1024;

/// The buffer that the hub shares with one [`Subscription`].
#[derive(Debug)]
pub(crate) struct Feed {
    queue: Mutex<Queue>,
}

#[derive(Debug)]
struct Queue {
    events: VecDeque<Event>,
    capacity: usize,
    missed: u64,
    waker: Option<Waker>,
    /// Whether the client has closed.
    is_closed: bool,
    /// Whether the subscriber was dropped.
    is_dropped: bool,
}

impl Feed {
    pub(crate) fn new(capacity: usize, is_closed: bool) -> Self {
        let capacity = capacity.max(1);
        let queue = Queue {
            events: VecDeque::new(),
            capacity,
            missed: 0,
            waker: None,
            is_closed,
            is_dropped: false,
        };
        Self {
            queue: Mutex::new(queue),
        }
    }

    /// Appends an event and schedules the subscriber's wake-up. Returns `false` if the subscriber
    /// was dropped.
    pub(crate) fn push(&self, event: &Event, after: &mut After) -> bool {
        let mut queue = lock(&self.queue);
        if queue.is_dropped {
            return false;
        }

        if queue.events.len() >= queue.capacity {
            queue.events.pop_front();
            queue.missed = queue.missed.saturating_add(1);
        }
        queue.events.push_back(event.clone());
        queue.is_closed |= matches!(event, Event::Closed);
        let waker = queue.waker.take();
        drop(queue);

        after.wake(waker);
        true
    }
}

/// A subscription to a client's events.
///
/// When the buffer is full, the oldest event is dropped and counted in [`missed`](Self::missed). A
/// subscription does not keep the client alive, and ends when the client closes.
pub struct Subscription {
    feed: Arc<Feed>,
    process: Arc<dyn Process>,
}

impl Subscription {
    pub(crate) const fn new(feed: Arc<Feed>, process: Arc<dyn Process>) -> Self {
        Self { feed, process }
    }

    /// Polls for the next event, or `None` after the last one. Only the most recent `waker` is
    /// notified.
    pub fn poll_next(&mut self, waker: &Waker) -> Poll<Option<Event>> {
        if self.is_forked() {
            return Poll::Ready(None);
        }

        // Cloning or dropping a waker runs user code, so both happen outside the mutex.
        let waker = waker.clone();
        let mut queue = lock(&self.feed.queue);
        if let Some(event) = queue.events.pop_front() {
            return Poll::Ready(Some(event));
        }
        if queue.is_closed {
            return Poll::Ready(None);
        }

        let replaced = queue.waker.replace(waker);
        drop(queue);
        drop(replaced);
        Poll::Pending
    }

    /// Returns the next buffered event without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        if self.is_forked() {
            None
        } else {
            lock(&self.feed.queue).events.pop_front()
        }
    }

    /// Returns the number of events dropped because the buffer was full.
    #[must_use]
    pub fn missed(&self) -> u64 {
        if self.is_forked() {
            0
        } else {
            lock(&self.feed.queue).missed
        }
    }

    /// In a forked child, the mutex may be held by a thread that no longer exists.
    fn is_forked(&self) -> bool {
        self.process.is_forked()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if self.is_forked() {
            return;
        }

        let mut queue = lock(&self.feed.queue);
        queue.is_dropped = true;
        let events = std::mem::take(&mut queue.events);
        let waker = queue.waker.take();

        // The waker's destructor may call the client, which locks this queue to publish events.
        drop(queue);
        drop(events);
        drop(waker);
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("missed", &self.missed())
            .finish_non_exhaustive()
    }
}

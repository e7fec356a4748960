//! The events of a client, as an iterator.

use crate::wait::wait_for;
use redlock_adapter::task::Connections;
use redlock_adapter::{Shared, Subscription};
use redlock_core::Event;
use std::future::poll_fn;
use std::time::Duration;

/// A blocking iterator over client events that ends when the client closes.
///
/// It buffers 1024 events, or the number passed to
/// [`events_with_capacity`](crate::Redlock::events_with_capacity). When it is full, the oldest
/// event is dropped and counted in [`missed`](Self::missed). It does not keep the client alive.
#[derive(Debug)]
pub struct Events {
    subscription: Subscription,
    shared: Shared<Connections>,
}

impl Events {
    pub(crate) const fn new(subscription: Subscription, shared: Shared<Connections>) -> Self {
        Self {
            subscription,
            shared,
        }
    }

    /// Returns the next buffered event without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        self.subscription.try_next()
    }

    /// Waits at most `timeout` for the next event. Returns `None` on timeout or after the last
    /// event.
    pub fn next_timeout(&mut self, timeout: Duration) -> Option<Event> {
        let next = poll_fn(|cx| self.subscription.poll_next(cx.waker()));
        wait_for(&self.shared, timeout, next).flatten()
    }

    /// Returns the number of events dropped because the buffer was full.
    #[must_use]
    pub fn missed(&self) -> u64 {
        self.subscription.missed()
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.next_timeout(Duration::MAX)
    }
}

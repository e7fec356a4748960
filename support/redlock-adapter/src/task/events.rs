//! The events of a client, as a stream.

use crate::Subscription;
use futures_core::Stream;
use redlock_core::Event;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A stream of client events that ends when the client closes.
///
/// It buffers 1024 events, or the number passed to
/// [`events_with_capacity`](super::Redlock::events_with_capacity). When it is full, the oldest
/// event is dropped and counted in [`missed`](Self::missed). It does not keep the client alive.
#[derive(Debug)]
pub struct Events {
    subscription: Subscription,
}

impl Events {
    pub(super) const fn new(subscription: Subscription) -> Self {
        Self { subscription }
    }

    /// Waits for the next event. Returns `None` after the last one.
    ///
    /// # Cancel safety
    ///
    /// No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Event> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next buffered event without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        self.subscription.try_next()
    }

    /// Returns the number of events dropped because the buffer was full.
    #[must_use]
    pub fn missed(&self) -> u64 {
        self.subscription.missed()
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.subscription.poll_next(cx.waker())
    }
}

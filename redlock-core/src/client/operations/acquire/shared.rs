//! The steps in which a shared acquire differs from an exclusive one.

use super::{Acquisition, Services, Strategy};
use crate::event::Event;
use crate::invariant::Invariant as _;
use crate::time::Instant;
use bytes::Bytes;

impl Acquisition {
    /// Returns the key of a shared acquire.
    pub(super) fn shared_key(&self) -> Option<&Bytes> {
        match self.strategy {
            Strategy::Shared(_) => self.keys.first(),
            Strategy::Direct | Strategy::Queued | Strategy::Parts(_) | Strategy::Adopt(_) => None,
        }
    }

    /// Makes a reader's first attempt, unless it has to wait for a writer of this client.
    pub(super) fn enter_as_reader(&mut self, services: &mut Services) -> Option<Event> {
        let key = self.shared_key().invariant("only a reader enters as one")?;
        let must_wait = services.queues.join_as_reader(key, self.id);
        if !must_wait {
            return self.attempt(services);
        }
        self.wait_in_queue(services)
    }

    /// Continues an acquire that has waited in the local queue.
    pub(in crate::client) fn on_turn(
        &mut self,
        services: &mut Services,
        at: Instant,
    ) -> Option<Event> {
        // The client's next writer joins the server queues directly, and must not get ahead of this
        // reader.
        if let Some(key) = self.shared_key()
            && services.queues.has_rivals(key)
        {
            self.queue_as_reader();
        }
        self.attempt_at(services, at)
    }

    /// Makes a reader's further attempts use the server queues.
    pub(super) fn queue_as_reader(&mut self) {
        if let Strategy::Shared(position) = &mut self.strategy {
            position.get_or_insert_default();
        }
    }
}

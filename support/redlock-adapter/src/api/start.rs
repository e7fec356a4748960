//! Starts the operations of a client.

use super::pending::{Acquiring, AcquiringAny, Asking, Closing, Connecting, Source};
use crate::hub::after::After;
use crate::hub::ownership::Ownership;
use crate::hub::state::State;
use crate::hub::{Driver, Hub};
use crate::observe::{CallerSpan, Span};
use redlock_core::{AcquireErrorKind, AcquireRequest, Client, Instant, OperationId};

impl<D: Driver> Hub<D> {
    /// Starts an acquire with fresh entropy.
    pub fn acquire(&self, request: &AcquireRequest) -> Acquiring<D> {
        self.acquire_as(None, request)
    }

    /// Starts an acquire, or re-enters the lock if `owner` holds it.
    pub fn acquire_as(&self, owner: Option<&Ownership>, request: &AcquireRequest) -> Acquiring<D> {
        self.start_acquire(owner, request, Client::acquire)
    }

    fn start_acquire(
        &self,
        owner: Option<&Ownership>,
        request: &AcquireRequest,
        acquire: impl FnOnce(&mut Client, AcquireRequest, Instant) -> OperationId,
    ) -> Acquiring<D> {
        let entropy = match self.shared().entropy().draw() {
            Ok(entropy) => entropy,
            Err(detail) => return Acquiring::failed(self, request, AcquireErrorKind::NoEntropy(detail)),
        };
        let (span, mut caller) = (Span::acquire(request), CallerSpan::current());
        let resources = Some(request.resource_list());
        let stamped = request.clone().entropy(entropy).asked_at(self.shared().entropy().unix_seconds());
        let start = |state: &mut State<D>, now, after: &mut After| {
            if let Some(reentry) = owner.and_then(|owner| owner.reenter(request, now)) {
                return reentry.map(|cell| (Source::Reentry(cell), now));
            }
            let operation = acquire(&mut state.client, stamped, now);
            state.observer.acquire_started(
                operation,
                request.resources(),
                &mut caller,
                now,
                &mut after.records,
            );
            state.wait_for(operation, resources);
            if let Some(owner) = owner {
                state.set_owner(operation, owner, request.clone());
            }
            Ok((Source::Operation(operation), now))
        };
        // A re-entry succeeds without a write, so it cannot leave the check until then.
        let started =
            if owner.is_some() { self.shared().with(start) } else { self.shared().with_batched(start) };
        match started.unwrap_or(Err(AcquireErrorKind::Closed)) {
            Ok((source, now)) => Acquiring::started(self, source, request, now, span),
            Err(kind) => Acquiring::failed(self, request, kind),
        }
    }

    /// Starts acquiring the first available of the request's resources.
    pub fn acquire_any(&self, request: &AcquireRequest) -> AcquiringAny<D> {
        AcquiringAny { acquiring: self.start_acquire(None, request, Client::acquire_any) }
    }

    /// Starts a query for a lock's holder.
    pub fn owner(&self, resource: &[u8]) -> Asking<D> {
        let started = self.shared().with(|state, now, _| {
            let operation = state.client.owner(resource, now);
            state.wait_for(operation, None);
            operation
        });
        Asking::new(self, started)
    }

    /// Returns a future that waits for a quorum of nodes, for at most the connect timeout (R27).
    pub fn connect(&self) -> Connecting<D> {
        let timeout = self.shared().config().connect_timeout();
        let started = self.shared().with(|state, now, _| {
            let operation = state.client.connect(timeout, now);
            state.wait_for(operation, None);
            operation
        });
        Connecting::new(self, started)
    }

    /// Releases all locks, cancels pending operations and disconnects. Closing starts immediately; the future
    /// waits for it to finish, and then for the log.
    pub fn close(&self) -> Closing<D> {
        self.shared().with(|state, now, _| state.close(now));
        Closing::new(self)
    }
}

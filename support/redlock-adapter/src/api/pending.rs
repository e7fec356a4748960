//! Runtime-independent futures for started operations.
//!
//! # Cancel safety
//!
//! Dropping a future cancels its operation and releases any lock that it may have obtained (R20). A release
//! continues in the background.

use super::handle::Handle;
use super::outcome::{ReleaseError, Released, Vote};
use crate::hub::cell::LockCell;
use crate::hub::ownership::refusal_after;
use crate::hub::state::OperationResult;
use crate::hub::{Driver, Hub};
use crate::observe::{Flush, Span};
use crate::system::sync::Arc;
use alloc::boxed::Box;
use alloc::string::ToString as _;
use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use redlock_core::internals::resource_text;
use redlock_core::{
    AcquireError, AcquireErrorKind, AcquireRequest, ConnectError, ExpiryCause, ExtendError, ExtendErrorKind,
    Instant, InvalidArgument, LostReason, NodeOutcome, NodeReport, NodeVote, OperationId, Owner,
    ReleaseOutcome,
};

/// An engine operation whose result a caller awaits.
pub(crate) struct Pending<D: Driver> {
    hub: Hub<D>,
    operation: Option<OperationId>,
    /// Whether this future has returned `Pending`.
    has_waited: bool,
}

impl<D: Driver> Pending<D> {
    pub(crate) fn new(hub: &Hub<D>, operation: Option<OperationId>) -> Self {
        Self { hub: hub.clone(), operation, has_waited: false }
    }

    /// Returns whether to yield once before reporting a result that needed no I/O. Otherwise a loop around the
    /// call would starve the runtime, including a driver that runs on it, and block its shutdown.
    pub(crate) fn yield_once(&mut self, cx: &Context<'_>) -> bool {
        if self.has_waited {
            return false;
        }
        self.has_waited = true;
        cx.waker().wake_by_ref();
        true
    }

    /// Polls for the result. Returns `None` in a forked child or if the result was already taken.
    pub(crate) fn poll(&mut self, cx: &Context<'_>) -> Poll<Option<OperationResult>> {
        let Some(operation) = self.operation else { return Poll::Ready(None) };
        let polled = self.hub.shared().poll_result(operation, cx.waker());
        match polled {
            Poll::Pending => self.has_waited = true,
            Poll::Ready(_) => self.operation = None,
        }
        polled
    }

    /// Polls an operation that fails with `ConnectError`. `failed` stores a [deferred](Self::yield_once)
    /// error.
    fn poll_connected<T>(
        &mut self,
        cx: &Context<'_>,
        failed: &mut Option<ConnectError>,
        read: impl FnOnce(OperationResult) -> Option<Result<T, ConnectError>>,
    ) -> Poll<Result<T, ConnectError>> {
        let answer = match failed.take() {
            Some(error) => Err(error),
            None => match ready!(self.poll(cx)).and_then(read) {
                Some(answer) => answer,
                None => Err(ConnectError::closed(self.hub.shared().config().quorum())),
            },
        };
        match answer {
            Err(error) if self.yield_once(cx) => {
                *failed = Some(error);
                Poll::Pending
            }
            answer => Poll::Ready(answer),
        }
    }

    pub(crate) fn abandon(&mut self) {
        if let Some(operation) = self.operation.take() {
            self.hub.shared().with(|state, now, after| state.abandon(operation, now, after));
        }
    }
}

/// Future for a holder query.
#[must_use = "the result is discarded when dropped"]
pub struct Asking<D: Driver> {
    pending: Pending<D>,
    failed: Option<ConnectError>,
}

impl<D: Driver> Asking<D> {
    pub(crate) fn new(hub: &Hub<D>, operation: Option<OperationId>) -> Self {
        Self { pending: Pending::new(hub, operation), failed: None }
    }
}

impl<D: Driver> Future for Asking<D> {
    type Output = Result<Option<Owner>, ConnectError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { pending, failed } = &mut *self;
        pending.poll_connected(cx, failed, |answer| {
            if let OperationResult::Owner(owner) = answer { Some(owner) } else { None }
        })
    }
}

impl<D: Driver> Drop for Asking<D> {
    fn drop(&mut self) {
        self.pending.abandon();
    }
}

/// Where an acquire gets its lock from.
pub(crate) enum Source {
    Operation(OperationId),
    /// A held lock, whose handle count already includes this acquire.
    Reentry(Arc<LockCell>),
}

/// Future for an acquire. Dropping it cancels the acquire and releases any granted lock.
#[must_use = "the operation is cancelled when dropped"]
pub struct Acquiring<D: Driver> {
    pending: Pending<D>,
    failed: Option<Box<AcquireError>>,
    /// A re-entered lock, until the caller takes it.
    reentered: Option<Arc<LockCell>>,
    /// The request, if it has a `min_validity`.
    request: Option<Box<AcquireRequest>>,
    /// A lock that is being extended, because it was re-entered or polled with less than `min_validity` left.
    extending: Option<Box<(Handle<D>, Extending<D>)>>,
    start: Instant,
    span: Span,
}

impl<D: Driver> Acquiring<D> {
    pub(crate) fn started(
        hub: &Hub<D>,
        source: Source,
        request: &AcquireRequest,
        start: Instant,
        span: Span,
    ) -> Self {
        let (operation, reentered) = match source {
            Source::Operation(operation) => (Some(operation), None),
            Source::Reentry(cell) => (None, Some(cell)),
        };
        Self {
            pending: Pending::new(hub, operation),
            reentered,
            failed: None,
            request: (!request.named_min_validity().is_zero()).then(|| Box::new(request.clone())),
            extending: None,
            start,
            span,
        }
    }

    pub(crate) fn failed(hub: &Hub<D>, request: &AcquireRequest, kind: AcquireErrorKind) -> Self {
        let error = Box::new(AcquireError::for_resources(kind, request.resources()));
        let pending = Pending::new(hub, None);
        let (start, span) = (Instant::ZERO, Span::acquire(request));
        Self { pending, failed: Some(error), reentered: None, request: None, extending: None, start, span }
    }

    fn poll_answer(&mut self, cx: &Context<'_>) -> Poll<Option<OperationResult>> {
        if self.reentered.is_some() && self.pending.yield_once(cx) {
            return Poll::Pending;
        }
        match self.reentered.take() {
            Some(cell) => Poll::Ready(Some(OperationResult::Acquire(Ok(cell)))),
            None => self.pending.poll(cx),
        }
    }

    /// Rechecks the validity, because the caller may poll long after the grant (R6). `failure` is the error of the
    /// extension for `min_validity`.
    fn take(&self, handle: Handle<D>, failure: Option<ExtendError>) -> Result<Handle<D>, AcquireError> {
        let now = self.pending.hub.shared().now();
        let has_enough =
            self.request.as_deref().is_none_or(|it| handle.remaining() >= it.named_min_validity());
        if handle.cell().is_held(now) && has_enough {
            handle.cell().mark_delivered();
            return Ok(handle);
        }
        let report = |vote: Vote| {
            let is_granted = matches!(vote.vote, NodeVote::Confirmed { .. });
            let outcome = if is_granted { NodeOutcome::Granted } else { NodeOutcome::Unanswered };
            NodeReport::new(vote.node, vote.address, outcome)
        };
        // A lock that was delivered before belongs to an outer guard, which sees the same loss.
        let is_nested = handle.cell().is_delivered();
        let is_at_limit = handle.cell().cause_of(LostReason::Expired) == Some(ExpiryCause::MaxHold)
            || failure.as_ref().is_some_and(|error| error.kind == ExtendErrorKind::BeyondMaxHold);
        let kind = match (handle.lost_reason(), AcquireErrorKind::below_min_validity(failure.as_ref())) {
            (Some(reason), _) if is_nested || reason == LostReason::Closed => refusal_after(reason),
            (_, AcquireErrorKind::TooSlow) if is_nested && is_at_limit => {
                AcquireErrorKind::Invalid(InvalidArgument::HeldWithout { option: "a longer max_hold" })
            }
            (_, kind) => kind,
        };
        let mut error = AcquireError::for_resources(kind, handle.resources());
        error.attempts = 1;
        error.elapsed = now.saturating_duration_since(self.start);
        let nodes = failure.map(|failure| failure.nodes).filter(|nodes| !nodes.is_empty());
        error.nodes = nodes.unwrap_or_else(|| handle.votes().into_iter().map(report).collect());
        handle.give_back();
        Err(error)
    }
}

impl<D: Driver> Future for Acquiring<D> {
    type Output = Result<Handle<D>, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let failure = match self.extending.as_deref_mut() {
            Some((_, extending)) => ready!(Pin::new(extending).poll(cx)).err(),
            None => None,
        };
        let extended = self.extending.take().map(|extended| self.take(extended.0, failure));
        let answer = match self.failed.take().map(|error| Err(*error)).or(extended) {
            Some(answer) => answer,
            None => match ready!(self.poll_answer(cx)) {
                Some(OperationResult::Acquire(Ok(cell))) => {
                    let handle = Handle::new(self.pending.hub.clone(), cell);
                    if let Some(request) = self.request.as_deref()
                        && handle.is_held()
                        && handle.remaining() < request.named_min_validity()
                    {
                        let extending = handle.extend_by(|client, lock, now| {
                            client.extend_for_acquire(lock, request, self.start, now)
                        });
                        self.extending = Some(Box::new((handle, extending)));
                        return self.as_mut().poll(cx);
                    }
                    self.take(handle, None)
                }
                Some(OperationResult::Acquire(Err(error))) => Err(error),
                Some(_) | None => Err(AcquireError::for_resources(AcquireErrorKind::Closed, None::<&str>)),
            },
        };
        if answer.is_err() && self.pending.yield_once(cx) {
            self.failed = answer.err().map(Box::new);
            return Poll::Pending;
        }
        self.span.answered(|| match &answer {
            Ok(_) => "acquired".into(),
            Err(error) => error.to_string(),
        });
        Poll::Ready(answer)
    }
}

impl<D: Driver> Drop for Acquiring<D> {
    fn drop(&mut self) {
        // The caller never received the lock, so `at_least` does not apply.
        if let Some(granted) = self.extending.take() {
            granted.0.give_back();
        }
        if let Some(cell) = self.reentered.take() {
            Handle::new(self.pending.hub.clone(), cell).give_back();
        }
        self.pending.abandon();
    }
}

/// Future that acquires the first available of several resources. Dropping it cancels the acquire and releases any granted
/// lock.
#[must_use = "the operation is cancelled when dropped"]
pub struct AcquiringAny<D: Driver> {
    pub(crate) acquiring: Acquiring<D>,
}

impl<D: Driver> AcquiringAny<D> {
    /// Has no effect.
    #[deprecated(note = "the acquire starts when this future is created")]
    #[cfg_attr(not(api_listing), doc(hidden))]
    pub fn started(self) -> Self {
        self
    }
}

impl<D: Driver> Future for AcquiringAny<D> {
    type Output = Result<Handle<D>, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.acquiring).poll(cx)
    }
}

/// Future for an extension. If it is dropped, nodes may still apply the extension, and the deadline allows
/// for that (R14).
#[must_use = "the operation is cancelled when dropped"]
pub struct Extending<D: Driver> {
    pending: Pending<D>,
    failed: Option<ExtendError>,
    cell: Arc<LockCell>,
    span: Span,
}

impl<D: Driver> Extending<D> {
    pub(crate) fn new(
        hub: &Hub<D>,
        started: Result<OperationId, ExtendErrorKind>,
        cell: &Arc<LockCell>,
    ) -> Self {
        let (operation, kind) = match started {
            Ok(operation) => (Some(operation), None),
            Err(kind) => (None, Some(kind)),
        };
        let failed = kind.map(|kind| ExtendError::new(kind, resource_text(cell.resources())));
        let span = Span::extend(cell.resources());
        Self { pending: Pending::new(hub, operation), failed, cell: Arc::clone(cell), span }
    }
}

impl<D: Driver> Future for Extending<D> {
    type Output = Result<Instant, ExtendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut answer = match self.failed.take() {
            Some(error) => Err(error),
            None => match ready!(self.pending.poll(cx)) {
                Some(OperationResult::Extend(answer)) => answer,
                Some(_) | None => {
                    Err(ExtendError::new(ExtendErrorKind::Closed, resource_text(self.cell.resources())))
                }
            },
        };
        if let Err(ExtendError { kind: ExtendErrorKind::Lost(reason), cause, .. }) = &mut answer {
            *cause = self.cell.cause_of(*reason).map(Box::new);
        }
        if answer.is_err() && self.pending.yield_once(cx) {
            self.failed = answer.err();
            return Poll::Pending;
        }
        self.span.answered(|| match &answer {
            Ok(_) => "extended".into(),
            Err(error) => error.to_string(),
        });
        Poll::Ready(answer)
    }
}

impl<D: Driver> Drop for Extending<D> {
    fn drop(&mut self) {
        self.pending.abandon();
    }
}

/// Future for a release. If it is dropped, the release continues and its result is discarded.
#[must_use = "the result is discarded when dropped"]
pub struct Releasing<D: Driver> {
    pending: Pending<D>,
    /// The result, if it is known without contacting the nodes.
    known: Option<Result<ReleaseOutcome, LostReason>>,
    cell: Arc<LockCell>,
    span: Span,
}

impl<D: Driver> Releasing<D> {
    pub(crate) fn new(
        hub: &Hub<D>,
        started: Result<OperationId, Result<ReleaseOutcome, LostReason>>,
        cell: &Arc<LockCell>,
    ) -> Self {
        let (operation, known) = match started {
            Ok(operation) => (Some(operation), None),
            Err(known) => (None, Some(known)),
        };
        let span = Span::release(cell.resources());
        Self { pending: Pending::new(hub, operation), known, cell: Arc::clone(cell), span }
    }
}

impl<D: Driver> Future for Releasing<D> {
    type Output = Result<Released, ReleaseError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.known.is_some() && self.pending.yield_once(cx) {
            return Poll::Pending;
        }
        let outcome = match self.known.take() {
            Some(known) => known,
            None => match ready!(self.pending.poll(cx)) {
                Some(OperationResult::Release(ReleaseOutcome::NotMine)) => Err(LostReason::TokenGone),
                Some(OperationResult::Release(outcome)) => Ok(outcome),
                Some(_) | None => Err(LostReason::Closed),
            },
        };
        self.span
            .answered(|| outcome.map_or_else(|reason| reason.to_string(), |outcome| outcome.to_string()));
        let resource = || resource_text(self.cell.resources());
        Poll::Ready(outcome.map(Released::new).map_err(|reason| ReleaseError {
            reason,
            resource: resource(),
            cause: self.cell.cause_of(reason),
        }))
    }
}

impl<D: Driver> Drop for Releasing<D> {
    fn drop(&mut self) {
        if let Some(operation) = self.pending.operation.take() {
            self.pending.hub.shared().with(|state, _, after| state.forget(operation, after));
        }
    }
}

/// Future that waits for a quorum of nodes.
#[must_use = "the operation is cancelled when dropped"]
pub struct Connecting<D: Driver> {
    pending: Pending<D>,
    failed: Option<ConnectError>,
}

impl<D: Driver> Connecting<D> {
    pub(crate) fn new(hub: &Hub<D>, operation: Option<OperationId>) -> Self {
        Self { pending: Pending::new(hub, operation), failed: None }
    }
}

impl<D: Driver> Future for Connecting<D> {
    type Output = Result<(), ConnectError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { pending, failed } = &mut *self;
        pending.poll_connected(cx, failed, |answer| {
            if let OperationResult::Connect(answer) = answer { Some(answer) } else { None }
        })
    }
}

impl<D: Driver> Drop for Connecting<D> {
    fn drop(&mut self) {
        self.pending.abandon();
    }
}

/// Future that completes when the client has closed and its log is written. Closing continues if it is dropped.
#[must_use = "await this future to wait until the client has closed"]
pub struct Closing<D: Driver> {
    hub: Hub<D>,
    id: Option<u64>,
    flush: Option<Flush>,
}

impl<D: Driver> Closing<D> {
    pub(crate) fn new(hub: &Hub<D>) -> Self {
        Self { hub: hub.clone(), id: None, flush: None }
    }
}

impl<D: Driver> Future for Closing<D> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let waker = cx.waker().clone();
        let Self { hub, id, flush } = &mut *self;
        let polled = hub.shared().peek(|state, _| {
            *flush = flush.take().or_else(|| state.observer.flush());
            (state.poll_closed(id, waker), state.driver.is_simulated())
        });
        match (polled, flush) {
            (Some(((false, _), _)), _) => Poll::Pending,
            (Some((_, is_simulated)), Some(flush)) => flush.poll(cx, is_simulated),
            (None, _) | (_, None) => Poll::Ready(()),
        }
    }
}

impl<D: Driver> Drop for Closing<D> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.hub.shared().peek(|state, _| state.forget_closing(id));
        }
    }
}

macro_rules! debug_by_name {
    ($($name:ident),*) => {$(
        impl<D: Driver> fmt::Debug for $name<D> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}

debug_by_name!(Acquiring, AcquiringAny, Asking, Extending, Releasing, Connecting, Closing);

//! An acquire, before and after it is started.

use super::{Connections, Guard, Redlock, Runtime};
use crate::{HoldError, Hub, request_to_hold, settle};
use core::fmt;
use core::future::{Future, IntoFuture};
use core::pin::Pin;
use core::task::{Context, Poll};
use redlock_core::{AcquireError, AcquireRequest};

/// An acquire that is being put together; awaited, or [held](Self::hold), it starts. What takes a future and does not await it itself, such
/// as `block_on`, is given its `into_future()`.
///
/// # Errors
///
/// When awaited: it is held by somebody else, no quorum of nodes can be reached, the request makes no sense …; see
/// [`AcquireError`]. Whatever was left on nodes is being cleaned up.
///
/// # Cancel safety
///
/// Dropped while it is awaited, it is called off: a lock that it got, or may have got, is released.
#[derive(Clone, Debug)]
#[must_use = "the lock is not requested until you `.await` this"]
pub struct Acquire<'a> {
    hub: &'a Hub<Connections>,
    request: AcquireRequest,
    /// One of its resources is enough.
    is_any: bool,
}

impl<'a> Acquire<'a> {
    pub(super) const fn new<R: Runtime>(redlock: &'a Redlock<R>, request: AcquireRequest) -> Self {
        Self { hub: redlock.hub(), request, is_any: false }
    }

    pub(super) fn any(self) -> Self {
        Self { is_any: true, ..self }
    }

    crate::__acquire_methods!();

    /// Acquires the lock, runs `body` under it, and releases it. The lock is renewed while `body` runs, for
    /// [`LONGEST_HOLD`](crate::LONGEST_HOLD) at most where [`auto_renew`](Self::auto_renew) names no other time. The guard that `body` gets is a [share](Guard::share): kept
    /// beyond its end, it keeps the lock.
    ///
    /// When the lock is lost, `body` is dropped at its next await; what it does between two of them is not stopped. A panic
    /// in it releases the lock, and goes on.
    ///
    /// # Errors
    ///
    /// The lock was not acquired, or was lost while `body` ran: then with what that returned, if it ran to its end. What was done
    /// under the lock is no error, though nodes cannot be reached for its release: that is told as
    /// [`Event::Released`](redlock_core::Event::Released), and the lock ends with its ttl there.
    ///
    /// # Cancel safety
    ///
    /// Dropped, `body` is dropped and the lock is released.
    pub async fn hold<T, W: Future<Output = T>>(
        self,
        body: impl FnOnce(Guard) -> W,
    ) -> Result<T, HoldError<T>> {
        let request = request_to_hold(self.request, self.hub.shared().config());
        let guard = Self { request, ..self }.await?;
        match guard.race(body(guard.share())).await {
            Ok(output) => {
                let lost = guard.lost_reason();
                settle(output, lost, guard.release().await)
            }
            Err(reason) => Err(HoldError::Lost { reason, output: None }),
        }
    }
}

impl IntoFuture for Acquire<'_> {
    type Output = Result<Guard, AcquireError>;
    type IntoFuture = Acquiring;

    fn into_future(self) -> Acquiring {
        Acquiring { state: State::New { hub: self.hub.clone(), request: self.request, is_any: self.is_any } }
    }
}

/// An acquire that was awaited, without the client that it was made from: it can be sent to another task.
///
/// Started when it is first polled; see [`Acquire`].
#[must_use = "the lock is not requested until you `.await` this"]
pub struct Acquiring {
    state: State,
}

enum State {
    New { hub: Hub<Connections>, request: AcquireRequest, is_any: bool },
    Started(crate::Acquiring<Connections>),
    StartedAny(crate::AcquiringAny<Connections>),
}

impl Future for Acquiring {
    type Output = Result<Guard, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let State::New { hub, request, is_any } = &self.state {
            self.state = if *is_any {
                State::StartedAny(hub.acquire_any(request))
            } else {
                State::Started(hub.acquire(request))
            };
        }
        match &mut self.state {
            State::Started(acquiring) => Pin::new(acquiring).poll(cx).map_ok(Guard::new),
            State::StartedAny(acquiring) => Pin::new(acquiring).poll(cx).map_ok(Guard::new),
            State::New { .. } => Poll::Pending,
        }
    }
}

impl fmt::Debug for Acquiring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquiring").finish_non_exhaustive()
    }
}

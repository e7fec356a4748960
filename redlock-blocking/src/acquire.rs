//! An acquire, before it is started.

use crate::guard::Guard;
use crate::redlock::Redlock;
use crate::wait::wait_for_answer;
use redlock_adapter::{HoldError, request_to_hold, settle};
use redlock_core::{AcquireError, AcquireRequest};

/// An acquire that is being put together; [`lock`](Self::lock) or [`hold`](Self::hold) starts it.
#[derive(Clone, Debug)]
#[must_use = "the lock is not requested until you call `lock` or `hold`"]
pub struct Acquire<'a> {
    redlock: &'a Redlock,
    request: AcquireRequest,
    /// One of its resources is enough.
    is_any: bool,
}

impl<'a> Acquire<'a> {
    pub(crate) const fn new(redlock: &'a Redlock, request: AcquireRequest) -> Self {
        Self { redlock, request, is_any: false }
    }

    pub(crate) fn any(self) -> Self {
        Self { is_any: true, ..self }
    }

    redlock_adapter::__acquire_methods!();

    /// Acquires the lock; blocks until it is held or cannot be had, by the wait + one node timeout at the latest (R10).
    ///
    /// # Errors
    ///
    /// It is held by somebody else, no quorum of nodes can be reached, the request makes no sense …; see
    /// [`AcquireError`]. Whatever was left on nodes is being cleaned up.
    pub fn lock(self) -> Result<Guard, AcquireError> {
        let hub = self.redlock.hub();
        let acquired = if self.is_any {
            wait_for_answer(hub.shared(), hub.acquire_any(&self.request))
        } else {
            wait_for_answer(hub.shared(), hub.acquire(&self.request))
        };
        acquired.map(Guard::new)
    }

    /// Acquires the lock, runs `body` under it, and releases it. The lock is renewed while `body` runs, for
    /// [`LONGEST_HOLD`](crate::LONGEST_HOLD) at most where [`auto_renew`](Self::auto_renew) names no other time. A panic in `body` releases it too, and goes on.
    ///
    /// A lock that is lost does not stop `body`: it can watch its guard ([`Guard::is_held`], [`Guard::wait_lost`]), and the
    /// result says so.
    ///
    /// # Errors
    ///
    /// The lock was not acquired, or was lost while `body` ran: then with what that returned. What was done under the lock is no
    /// error, though nodes cannot be reached for its release: that is told as
    /// [`Event::Released`](redlock_core::Event::Released), and the lock ends with its ttl there.
    pub fn hold<R>(self, body: impl FnOnce(&Guard) -> R) -> Result<R, HoldError<R>> {
        let request = request_to_hold(self.request, self.redlock.config());
        let guard = Self { request, ..self }.lock()?;
        let output = body(&guard);
        let lost = guard.lost_reason();
        settle(output, lost, guard.release())
    }
}

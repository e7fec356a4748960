//! When to repeat an optional request that a server has refused (R22).

use crate::time::Instant;
use crate::wire::reply::Reply;
use core::time::Duration;

/// The delay after a first refusal. It doubles with each further one.
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(16);

/// Returns whether a request that got `refusal` must not be repeated.
///
/// If it has worked before, even a definite error can be temporary. For example, a server can get
/// its ACL rules after it has started.
pub(crate) const fn is_final(refusal: &Reply, has_worked: bool) -> bool {
    !has_worked && !refusal.is_temporary_error()
}

/// The earliest time for a request that may have been refused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retry {
    at: Instant,
    delay: Duration,
}

impl Retry {
    pub(crate) const AT_ONCE: Self = Self {
        at: Instant::ZERO,
        delay: Duration::ZERO,
    };

    pub(crate) const fn at(self) -> Instant {
        self.at
    }

    pub(crate) fn on_refused(&mut self, now: Instant) {
        // Commands that were sent together count as one refusal.
        if now < self.at {
            return;
        }

        let is_new_fault = now > self.at.saturating_add(MAX_DELAY);
        self.delay = if is_new_fault {
            MIN_DELAY
        } else {
            self.delay.saturating_mul(2).clamp(MIN_DELAY, MAX_DELAY)
        };
        self.at = now.saturating_add(self.delay);
    }
}

/// An optional server feature that the client enables per connection, on first use.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Feature {
    Off(Retry),
    Requested(Retry),
    Unavailable,
}

impl Feature {
    pub(crate) const UNUSED: Self = Self::Off(Retry::AT_ONCE);

    pub(crate) const fn is_requested(&self) -> bool {
        matches!(self, Self::Requested(_))
    }

    /// Returns from when the feature may be used, unless it is unavailable.
    pub(crate) const fn allowed_at(&self) -> Option<Instant> {
        match self {
            Self::Off(retry) | Self::Requested(retry) => Some(retry.at),
            Self::Unavailable => None,
        }
    }

    /// Returns whether the feature is off, and may be requested.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        matches!(self, Self::Off(retry) if now >= retry.at)
    }

    /// Records a request if one is due. Returns whether the caller must send it.
    #[inline]
    pub(crate) fn request(&mut self, now: Instant) -> bool {
        if let Self::Off(retry) = *self
            && now >= retry.at
        {
            *self = Self::Requested(retry);
            return true;
        }
        false
    }

    pub(crate) fn on_refused(&mut self, refusal: &Reply, has_worked: bool, now: Instant) {
        // Only a request's first error counts. After a denied `CLIENT TRACKING`, `CLIENT CACHING`
        // fails with an error that is not definite.
        let Self::Requested(mut retry) = *self else {
            return;
        };

        retry.on_refused(now);
        *self = if is_final(refusal, has_worked) {
            Self::Unavailable
        } else {
            Self::Off(retry)
        };
    }
}

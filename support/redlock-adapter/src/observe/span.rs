//! The `tracing` span of an operation. It is a child of the caller's span and closes with the operation's
//! future.

use alloc::string::String;
use bytes::Bytes;
use redlock_core::AcquireRequest;
#[cfg(feature = "tracing")]
use {super::book::text, super::log::TARGET, tracing::debug_span, tracing::field::Empty};

/// Zero-sized without the `tracing` feature.
#[derive(Debug)]
pub(crate) struct Span {
    #[cfg(feature = "tracing")]
    span: tracing::Span,
}

#[cfg(feature = "tracing")]
impl Span {
    pub(crate) fn acquire(request: &AcquireRequest) -> Self {
        Self {
            span: debug_span!(target: TARGET, "redlock.acquire", resource = %text(request.resources()), outcome = Empty),
        }
    }

    pub(crate) fn extend(resources: &[Bytes]) -> Self {
        Self {
            span: debug_span!(target: TARGET, "redlock.extend", resource = %text(resources), outcome = Empty),
        }
    }

    pub(crate) fn release(resources: &[Bytes]) -> Self {
        Self {
            span: debug_span!(target: TARGET, "redlock.release", resource = %text(resources), outcome = Empty),
        }
    }

    /// Records the operation's outcome.
    pub(crate) fn answered(&self, outcome: impl FnOnce() -> String) {
        if !self.span.is_disabled() {
            self.span.record("outcome", outcome().as_str());
        }
    }
}

#[cfg(not(feature = "tracing"))]
impl Span {
    pub(crate) const fn acquire(_: &AcquireRequest) -> Self {
        Self {}
    }

    pub(crate) const fn extend(_: &[Bytes]) -> Self {
        Self {}
    }

    pub(crate) const fn release(_: &[Bytes]) -> Self {
        Self {}
    }

    #[expect(clippy::unused_self, reason = "as with the feature")]
    pub(crate) fn answered(&self, _: impl FnOnce() -> String) {}
}

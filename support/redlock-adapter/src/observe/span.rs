//! The `tracing` span of an operation. It is a child of the caller's span and closes with the
//! operation's future.

use bytes::Bytes;
use redlock_core::AcquireRequest;
#[cfg(feature = "tracing")]
use {super::log::TARGET, super::tracker::join_names, tracing::debug_span, tracing::field::Empty};

/// Zero-sized without the `tracing` feature.
#[derive(Debug)]
pub(crate) struct Span {
    #[cfg(feature = "tracing")]
    span: tracing::Span,
}

/// The span in which an acquire was started, if any. Zero-sized without the `tracing` feature.
pub(crate) struct CallerSpan {
    #[cfg(feature = "tracing")]
    pub(super) span: Option<tracing::Span>,
}

impl CallerSpan {
    /// Calls the subscriber, so the hub's mutex must not be held.
    pub(crate) fn current() -> Self {
        Self {
            #[cfg(feature = "tracing")]
            span: Some(tracing::Span::current()).filter(|span| !span.is_none()),
        }
    }
}

/// Subscribers print `Display` fields verbatim, so a newline in a name would split the log line.
#[cfg(feature = "tracing")]
fn escaped(resources: &[Bytes]) -> String {
    redlock_core::internals::Escaped(join_names(resources).as_bytes()).to_string()
}

#[cfg(feature = "tracing")]
impl Span {
    pub(crate) fn acquire(request: &AcquireRequest) -> Self {
        let span = debug_span!(
            target: TARGET,
            "redlock.acquire",
            resource = %escaped(request.resources()),
            outcome = Empty
        );
        Self { span }
    }

    pub(crate) fn extend(resources: &[Bytes]) -> Self {
        let span = debug_span!(
            target: TARGET,
            "redlock.extend",
            resource = %escaped(resources),
            outcome = Empty
        );
        Self { span }
    }

    pub(crate) fn release(resources: &[Bytes]) -> Self {
        let span = debug_span!(
            target: TARGET,
            "redlock.release",
            resource = %escaped(resources),
            outcome = Empty
        );
        Self { span }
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

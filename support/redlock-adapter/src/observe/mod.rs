//! Reports engine events to `tracing` and `metrics`, each behind its feature.
//!
//! [`Observer`] collects updates under the hub's mutex. [`Teller`] delivers them afterwards, because
//! subscribers and recorders are user code. Metrics are recorded inline, and logs are written on a separate
//! thread.

#[cfg(any(feature = "metrics", feature = "tracing"))]
mod book;
#[cfg(feature = "tracing")]
mod log;
#[cfg(feature = "metrics")]
mod measure;
#[cfg(not(any(feature = "metrics", feature = "tracing")))]
mod nothing;
#[cfg(any(feature = "metrics", feature = "tracing"))]
mod something;
mod span;

#[cfg(not(any(feature = "metrics", feature = "tracing")))]
pub(super) use nothing::{News, Observer, Teller};
#[cfg(any(feature = "metrics", feature = "tracing"))]
pub(super) use something::{News, Observer, Teller};
pub(super) use span::Span;

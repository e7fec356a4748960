//! Records to each supported version of the `metrics` crate.
//!
//! Each version has its own global recorder, and silently discards values if none is installed. The
//! application's exporter installs only one of them, so `series.rs` is compiled once per version.

#![expect(clippy::duplicate_mod, reason = "one copy per version of `metrics`")]

use super::enabled::Record;
use crate::system::callback::contain;
use std::sync::atomic::{AtomicU64, Ordering};

#[path = "."]
mod v0_24 {
    use metrics_0_24 as metrics;
    pub(super) mod series;
}

#[path = "."]
mod v0_25 {
    use metrics_0_25 as metrics;
    pub(super) mod series;
}

/// One client of this process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientId(u64);

impl Default for ClientId {
    fn default() -> Self {
        static CLIENTS: AtomicU64 = AtomicU64::new(0);
        Self(CLIENTS.fetch_add(1, Ordering::Relaxed))
    }
}

/// Records an update. A recorder that panics affects neither the client nor the other recorder.
pub(super) fn report(record: &Record, client: ClientId) {
    contain(|| v0_24::series::report(record, client));
    contain(|| v0_25::series::report(record, client));
}

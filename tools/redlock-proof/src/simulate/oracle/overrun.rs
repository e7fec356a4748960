//! How much longer than one node timeout an acquire's last attempt may take (R10).

use redlock_core::{AcquireRequest, Config};
use std::time::Duration;

pub(super) fn further_time(
    request: &AcquireRequest,
    config: &Config,
    node_timeout: Duration,
) -> Duration {
    // The attempt may start this long after the wait.
    let mut time = node_timeout / 2;

    // Counters can differ only between nodes or between names.
    let has_several_counters = config.nodes().len() > 1 || request.resources().len() > 1;
    if request.is_fenced() && has_several_counters {
        time += node_timeout;
    }

    // A slow grant is extended before it is reported (R6).
    if !request.named_min_validity().is_zero() {
        time += node_timeout;
    }
    time
}

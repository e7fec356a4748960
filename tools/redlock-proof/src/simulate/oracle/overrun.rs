//! How much longer than one node timeout an acquire's last attempt may take (R10).

use redlock_core::{AcquireRequest, Config};
use std::time::Duration;

pub(super) fn further_time(
    request: &AcquireRequest,
    config: &Config,
    node_timeout: Duration,
) -> Duration {
    let late_start = node_timeout / 2;

    // Counters can differ only between nodes or between names.
    let has_several_counters = config.nodes().len() > 1 || request.resources().len() > 1;
    if request.is_fenced() && has_several_counters {
        late_start + node_timeout
    } else {
        late_start
    }
}

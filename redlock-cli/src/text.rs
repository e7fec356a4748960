//! Formats names and durations for output.

use core::time::Duration;
use std::ffi::OsStr;

/// The resource, as it is shown.
pub(crate) fn shown(resource: &OsStr) -> String {
    format!("{:?}", resource.to_string_lossy())
}

/// A span as people read it.
pub(crate) fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
    if days > 0 {
        format!("{days}d {hours}h")
    } else if hours > 0 {
        format!("{hours}h {minutes}m")
    } else if minutes > 0 {
        format!("{minutes}m {}s", seconds % 60)
    } else {
        format!("{:.1}s", span.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_two_units_at_most() {
        for (millis, text) in
            [(0, "0.0s"), (1_240, "1.2s"), (61_000, "1m 1s"), (3_600_000, "1h 0m"), (90_000_000, "1d 1h")]
        {
            assert_eq!(span(Duration::from_millis(millis)), text);
        }
    }
}

//! Detects whether a server's start was delayed until lost locks had expired (R25).
//!
//! `examples/stay-away/stay-away` records the length and end of the delay in `proc-title-template`.
//! The end must match the server's start time, because `CONFIG REWRITE` can preserve the marker for
//! a later, undelayed start.

use std::time::Duration;

const MARKER: &[u8] = b"stays-away=";

/// The accepted gap between the end of the delay and the server's start, in whole seconds.
const START_GAP: std::ops::RangeInclusive<i64> = -1..=10;

/// A parsed `stays-away=` marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RestartDelay {
    secs: u64,
    /// The end of the delay, in Unix seconds by the server's clock.
    until: i64,
}

impl RestartDelay {
    pub(super) fn parse(template: &[u8]) -> Option<Self> {
        let word = template
            .split(|byte| *byte == b' ')
            .find_map(|word| word.strip_prefix(MARKER))?;
        let (secs, until) = std::str::from_utf8(word).ok()?.split_once("s@")?;
        Some(Self {
            secs: secs.parse().ok()?,
            until: until.parse().ok()?,
        })
    }

    /// Returns the delay if it directly preceded the start at `started`.
    pub(super) fn before(self, started: i64) -> Option<Duration> {
        let gap = started.saturating_sub(self.until);
        START_GAP
            .contains(&gap)
            .then_some(Duration::from_secs(self.secs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r25_a_delay_applies_only_to_the_start_that_followed_it() {
        let delay =
            RestartDelay::parse(b"{title} {listen-addr} {server-mode} stays-away=30s@1700000000")
                .unwrap();

        for (started, expected) in [
            (1_699_999_998, None),
            (1_699_999_999, Some(30)),
            (1_700_000_000, Some(30)),
            (1_700_000_010, Some(30)),
            (1_700_000_011, None),
            (i64::MIN, None),
            (i64::MAX, None),
        ] {
            assert_eq!(
                delay.before(started),
                expected.map(Duration::from_secs),
                "{started}"
            );
        }
    }

    #[test]
    fn malformed_markers_are_ignored() {
        for template in [
            "",
            "{title} {listen-addr} {server-mode}",
            "stays-away=",
            "stays-away=30",
            "stays-away=30s@",
            "stays-away=-1s@5",
            "stays-away=30s@now",
            "stays-away=99999999999999999999s@5",
            "xstays-away=30s@5",
        ] {
            assert_eq!(RestartDelay::parse(template.as_bytes()), None, "{template}");
        }
    }
}

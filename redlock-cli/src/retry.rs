//! The retry policy for transient node faults, shared by all subcommands.

use core::time::Duration;
use std::thread;

use redlock_blocking::{Instant, NodeOutcome, NodeReport};

use crate::clock;

/// How long transient faults are retried, even with `--wait 0`. Cron starts many jobs at once, so hosts and
/// servers are most likely to stall just when a job needs its lock.
pub(crate) const WINDOW: Duration = Duration::from_secs(5);
/// How long an unacknowledged or refused release is retried.
pub(crate) const LAST_TRY: Duration = Duration::from_secs(6);

const MIN_PAUSE_MS: u32 = 50;
const MAX_PAUSE_MS: u32 = 250;

/// A retry window of length [`WINDOW`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retry {
    deadline: Instant,
}

impl Retry {
    /// Opens the window now.
    pub(crate) fn start() -> Self {
        Self { deadline: clock::now().saturating_add(WINDOW) }
    }

    /// Returns the time left in the window.
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(clock::now())
    }

    /// Sleeps until the next attempt is due. Returns `false` immediately if the window has closed.
    pub(crate) fn pause(&self) -> bool {
        let remaining = self.remaining();
        // Jitter keeps hosts that failed together from splitting the vote on every retry.
        let millis = MIN_PAUSE_MS + getrandom::u32().unwrap_or_default() % (MAX_PAUSE_MS - MIN_PAUSE_MS);
        thread::sleep(remaining.min(Duration::from_millis(millis.into())));
        !remaining.is_zero()
    }
}

/// Returns whether a retry could reach a quorum. It cannot if too many nodes report a permanent fault, such
/// as a wrong password.
pub(crate) fn is_transient(reports: &[NodeReport], node_count: usize) -> bool {
    let is_fatal = |report: &&NodeReport| matches!(&report.outcome, NodeOutcome::Failed(fault) | NodeOutcome::Unsent(fault) if fault.is_fatal());
    reports.iter().filter(is_fatal).count() * 2 < node_count
}

//! How long subcommands retry after a transient fault.

use core::time::Duration;

/// How long an unacknowledged or refused release is retried.
pub(crate) const LAST_TRY: Duration = Duration::from_secs(6);

//! `redlock extend`: sets a new TTL for a lock by its transfer token.

use std::time::Duration;

use clap::Args;

use crate::exit::{Exit, Failure};
use crate::options::NodeOptions;
use crate::token::{Action, DetachedLock, TOKEN_HELP};
use crate::{durations, out};

const DEFAULT_TTL: Duration = Duration::from_secs(600);

/// Extend a lock taken with `redlock acquire`
///
/// Also restores the key on a minority of nodes that lack it. The token does not change.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = TOKEN_HELP)]
pub(crate) struct ExtendArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// New TTL, counted from now; it can shorten the lock
    /// [default: 10m, or the acquire's --ttl if longer]
    ///
    /// Always pass the TTL of the acquire. If they differ, a delayed command can shorten the lock.
    /// The default can also exceed the servers' restart delay. Either allows two holders.
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) ttl: Option<Duration>,
    /// Ignore a node's vote until its server has been up for this long
    ///
    /// Pass the same value as to `redlock acquire`. Otherwise a server that restarts from a
    /// snapshot can confirm a token whose lock has another holder by now.
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) restart_guard: Option<Duration>,
    /// The token that `redlock acquire` printed
    #[arg(value_name = "TOKEN")]
    pub(crate) token: String,
}

pub(crate) fn run(args: &ExtendArgs) -> Result<Exit, Failure> {
    let lock = DetachedLock::open(&args.node, &args.token, "", args.restart_guard)?;
    let ttl = args.ttl.unwrap_or_else(|| lock.ttl.max(DEFAULT_TTL));

    // Warn first, because an extension that fails can still run later.
    warn_of_other_ttl(&lock, ttl);

    lock.client
        .extend_by_token(&args.token, ttl)
        .map_err(|error| lock.failure(Action::Extend, &error))?;
    Ok(Exit(0))
}

fn warn_of_other_ttl(lock: &DetachedLock, ttl: Duration) {
    // Tokens and servers store whole milliseconds.
    if ttl.as_millis() == lock.ttl.as_millis() {
        return;
    }

    let name = &lock.name;
    let original = durations::argument(lock.ttl);
    let requested = durations::argument(ttl);
    out::log_with_details(
        format_args!("warning: lock {name} was acquired with a TTL of {original}, not {requested}"),
        &[
            "With two TTLs, a delayed command can shorten the lock and allow two holders.".into(),
            format!(
                "Pass --ttl {original} to `redlock extend`, or acquire with the TTL that you need."
            ),
        ],
    );
}

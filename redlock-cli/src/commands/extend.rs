//! `redlock extend`: extends a lock by its transfer token.

use std::time::Duration;

use clap::Args;

use crate::durations;
use crate::exit::{Exit, Failure};
use crate::options::NodeOptions;
use crate::token::{Action, DetachedLock, TOKEN_HELP};

/// Extend a lock taken with `redlock acquire`
///
/// The lock then lasts for at least the TTL of its acquire, counted from now.
/// Also restores the key on a minority of nodes that lack it. The token does not change.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = TOKEN_HELP)]
pub(crate) struct ExtendArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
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

    lock.client
        .extend_by_token(&args.token)
        .map_err(|error| lock.failure(Action::Extend, &error))?;
    Ok(Exit(0))
}

//! `redlock extend`.

use core::time::Duration;

use clap::Args;

use crate::durations;
use crate::exit::{Exit, Failure};
use crate::options::NodeOptions;
use crate::token::{self, TOKEN_HELP};

/// Give a lock more time that `redlock acquire` has taken
///
/// The token stays the same.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = TOKEN_HELP)]
pub(crate) struct ExtendArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// How long it is held from now on, unless it is released or extended again
    #[arg(long, value_name = "D", default_value = "10m", value_parser = durations::parse)]
    pub(crate) ttl: Duration,
    /// What `redlock acquire` printed
    #[arg(value_name = "TOKEN")]
    pub(crate) token: String,
}

pub(crate) fn run(args: &ExtendArgs) -> Result<Exit, Failure> {
    token::extend(&args.node, &args.token, args.ttl)
}

//! `redlock release`.

use clap::Args;

use crate::exit::{Exit, Failure};
use crate::options::NodeOptions;
use crate::token::{self, TOKEN_HELP};

/// Give a lock back that `redlock acquire` has taken
#[derive(Args, Clone, Debug)]
#[command(after_long_help = TOKEN_HELP)]
pub(crate) struct ReleaseArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// What `redlock acquire` printed
    #[arg(value_name = "TOKEN")]
    pub(crate) token: String,
}

pub(crate) fn run(args: &ReleaseArgs) -> Result<Exit, Failure> {
    token::release(&args.node, &args.token)
}

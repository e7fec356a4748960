//! The subcommands. Each module defines its arguments and a `run` function.

mod acquire;
mod check;
mod completions;
mod demo;
mod extend;
mod list;
mod man;
mod nodes;
mod release;
mod run;
mod status;
mod unlock;

use clap::{CommandFactory as _, Parser, Subcommand};

use crate::exit::{Exit, Failure};

/// Distributed locks over independent Redis or Valkey nodes, from the shell
///
/// Mutual exclusion between machines, by the Redlock algorithm: a lock is held while a majority of N independent nodes
/// says so. One node is the plain single-server lock; three or five survive the loss of one or two.
#[derive(Debug, Parser)]
#[command(
    name = "redlock",
    version,
    after_help = "\
Try it without any server:
  redlock demo
  redlock nodes                  (prints the line to paste in another terminal)
  redlock run my-job -- ./job.sh
Before locks are trusted to your own servers:
  redlock check                  (are they fit for locks, and what to do about it)"
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Run(run::RunArgs),
    Acquire(acquire::AcquireArgs),
    Extend(extend::ExtendArgs),
    Release(release::ReleaseArgs),
    Status(status::StatusArgs),
    List(list::ListArgs),
    Check(check::CheckArgs),
    Unlock(unlock::UnlockArgs),
    Nodes(nodes::NodesArgs),
    Demo(demo::DemoArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
}

impl Command {
    pub(crate) fn run(self) -> Result<Exit, Failure> {
        match self {
            Self::Run(args) => run::run(&args),
            Self::Acquire(args) => acquire::run(args),
            Self::Extend(args) => extend::run(&args),
            Self::Release(args) => release::run(&args),
            Self::Status(args) => status::run(&args),
            Self::List(args) => list::run(&args),
            Self::Check(args) => check::run(&args),
            Self::Unlock(args) => unlock::run(&args),
            Self::Nodes(args) => nodes::run(&args),
            Self::Demo(args) => demo::run(&args),
            Self::Completions(args) => completions::run(&args, Cli::command()),
            Self::Man(args) => man::run(&args, Cli::command()),
        }
    }
}

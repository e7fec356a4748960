//! The subcommands. Each module defines its arguments and a `run` function.

mod acquire;
mod bench;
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

/// Distributed locks on Redis or Valkey, for scripts and cron jobs
///
/// redlock provides mutual exclusion across machines with the Redlock algorithm. A client holds a
/// lock while a majority of independent nodes store its key. One node is enough; three tolerate one
/// node failure, and five tolerate two.
#[derive(Debug, Parser)]
#[command(
    name = "redlock",
    version,
    after_help = "\
Try it without a server:
  redlock demo                    # watch a lock survive node failures
  redlock nodes                   # start simulated nodes

With your own servers:
  export REDLOCK_NODES=redis://127.0.0.1:6379
  redlock check                   # check that they are safe for locks
  redlock run lock:job -- ./job.sh"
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
    Bench(bench::BenchArgs),
    Demo(demo::DemoArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
}

impl Command {
    pub(crate) fn run(self) -> Result<Exit, Failure> {
        match self {
            Self::Run(args) => run::run(&args),
            Self::Acquire(args) => acquire::run(&args),
            Self::Extend(args) => extend::run(&args),
            Self::Release(args) => release::run(&args),
            Self::Status(args) => status::run(&args),
            Self::List(args) => list::run(&args),
            Self::Check(args) => check::run(&args),
            Self::Unlock(args) => unlock::run(&args),
            Self::Nodes(args) => nodes::run(&args),
            Self::Bench(args) => bench::run(&args),
            Self::Demo(args) => demo::run(&args),
            Self::Completions(args) => completions::run(&args, Cli::command()),
            Self::Man(args) => man::run(&args, Cli::command()),
        }
    }
}

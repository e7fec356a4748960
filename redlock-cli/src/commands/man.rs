//! `redlock man`.

use clap::Args;

use crate::exit::{self, Exit, Failure};

/// Write the manual pages
///
/// One for the command and one for each of its subcommands: redlock.1, redlock-run.1 and so on.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Example:
  redlock man /usr/local/share/man/man1")]
pub(crate) struct ManArgs {
    /// Where to; the directory has to be there
    #[arg(value_name = "DIR")]
    pub(crate) directory: std::path::PathBuf,
}

pub(crate) fn run(args: &ManArgs, cli: clap::Command) -> Result<Exit, Failure> {
    // With the name, or the pages say `run` where `redlock run` is meant; and they leave out the `--` before a command.
    let usage = "redlock run [OPTIONS] <RESOURCE> -- <CMD>...";
    let command = cli.bin_name("redlock").mut_subcommand("run", |run| run.override_usage(usage));
    clap_mangen::generate_to(command, &args.directory).map_err(|error| {
        Failure::new(exit::UNAVAILABLE, format_args!("{}: {error}", args.directory.display()))
    })?;
    Ok(Exit(0))
}

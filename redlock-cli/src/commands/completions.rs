//! `redlock completions`: generates shell completions from the argument definitions.

use clap::Args;

use crate::exit::{Exit, Failure};
use crate::out;

/// Print a shell completion script
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  redlock completions bash > /etc/bash_completion.d/redlock
  redlock completions zsh > /usr/local/share/zsh/site-functions/_redlock
  redlock completions fish > ~/.config/fish/completions/redlock.fish")]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_name = "SHELL", value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

pub(crate) fn run(args: &CompletionsArgs, mut cli: clap::Command) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut cli, "redlock", &mut script);
    out::print(&String::from_utf8_lossy(&script))?;
    Ok(Exit(0))
}

//! Parses the command line and reports usage errors.

use std::ffi::OsString;

use clap::Parser as _;
use clap::error::ErrorKind;

use crate::commands::{Cli, Command};
use crate::exit::{self, Failure};

/// Reads the command line. Help and version are printed here.
///
/// # Errors
///
/// How to end: 0 after help and version, else 64, with one line that says what is wrong.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Command, Failure> {
    let error = match Cli::try_parse_from(args) {
        Ok(cli) => return Ok(cli.command),
        Err(error) => error,
    };
    let code = if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        0
    } else if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        exit::USAGE
    } else {
        return Err(one_line(&error.render().to_string()).into());
    };
    drop(error.print());
    Err(Failure::new(code, ""))
}

/// The sentence in a message of several paragraphs: without the usage, which `--help` tells better. But for the two dashes before a
/// command, which are left out by whoever comes from `time` or `nice`.
fn one_line(message: &str) -> String {
    let sentence = message.strip_prefix("error: ").unwrap_or(message);
    let end = ["\nUsage:", "\nFor more information"].iter().filter_map(|mark| sentence.find(mark)).min();
    let sentence = sentence.get(..end.unwrap_or(sentence.len())).unwrap_or_default();
    let words: Vec<&str> = sentence.split_whitespace().collect();
    let lacks_dashes = message.contains("Usage: redlock run")
        && sentence.starts_with("unexpected argument '")
        && !sentence.contains("'-");
    let hint = if lacks_dashes { "; a command stands after --: redlock run RESOURCE -- CMD" } else { "" };
    format!("{}{hint} (try --help)", words.join(" "))
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use clap::CommandFactory as _;

    use super::*;

    fn parse_words(line: &str) -> Result<Command, Failure> {
        parse(line.split(' ').map(OsString::from))
    }

    #[test]
    fn the_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_command_comes_after_two_dashes() {
        let Ok(Command::Run(run)) = parse_words("redlock run --ttl 3 --node a --node b job -- sh -c --node")
        else {
            panic!("not understood");
        };
        assert_eq!(run.lock.named.nodes, ["a", "b"]);
        assert_eq!(run.ttl, Some(Duration::from_secs(3)));
        assert_eq!(run.lock.wait, Duration::from_secs(10));
        assert_eq!(run.lock.resource, "job");
        assert_eq!(run.command, ["sh", "-c", "--node"]);
    }

    #[test]
    fn what_makes_no_sense_is_64() {
        for line in [
            "redlock",
            "redlock run",
            "redlock run job",
            "redlock run job --",
            "redlock run job sh",
            "redlock run --ttl 5x job -- sh",
            "redlock run --ttl forever job -- sh",
            "redlock walk",
            "redlock nodes --count 0",
            "redlock nodes --port 65536",
            "redlock demo --seconds 1000",
            "redlock status",
            "redlock check job",
            "redlock check --sampling forever",
            "redlock unlock",
        ] {
            assert_eq!(parse_words(line).unwrap_err().code, exit::USAGE, "{line}");
        }
        for line in ["redlock --help", "redlock --version", "redlock run --help", "redlock nodes -h"] {
            assert_eq!(parse_words(line).unwrap_err().code, 0, "{line}");
        }
    }

    #[test]
    fn errors_are_one_line() {
        let error = Cli::try_parse_from(["redlock", "run", "--ttl", "5x", "job", "--", "sh"]).unwrap_err();
        let line = one_line(&error.render().to_string());
        assert!(line.contains("--ttl") && line.contains("`x`") && line.ends_with("(try --help)"), "{line}");
        assert!(!line.contains('\n') && !line.contains("Usage"), "{line}");
        let error = Cli::try_parse_from(["redlock", "run", "job", "echo", "hi"]).unwrap_err();
        assert!(one_line(&error.render().to_string()).contains("redlock run RESOURCE -- CMD"));
    }
}

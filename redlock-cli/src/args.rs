//! Parses the command line and reports usage errors.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Parser as _, Subcommand as _};

use crate::commands::{Cli, Command};
use crate::exit::{self, Failure};
use crate::secrets;

/// Shell commands that only prepare the next command of a line. Some systems have a program `cd`.
pub(crate) const SHELL_BUILTINS: [&str; 4] = ["cd", "source", ".", "export"];

/// Parses the command line.
///
/// # Errors
///
/// Returns exit code 0 after printing the help or version, and 64 with a one-line message for a
/// usage error.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Command, Failure> {
    let args: Vec<OsString> = args.into_iter().collect();
    let error = match Cli::try_parse_from(&args) {
        Ok(cli) => return Ok(cli.command),
        Err(error) => error,
    };

    let code = if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    ) {
        0
    } else if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        exit::USAGE
    } else {
        let hint = hint(&error, &args).unwrap_or_default();
        return Err(format!("{}{hint} (try --help)", summary(error)).into());
    };

    drop(error.print());
    Err(Failure::new(code, ""))
}

/// Suggests a fix for habits from other tools, such as `flock`, `nice` and `redis-cli`.
fn hint(error: &clap::Error, args: &[OsString]) -> Option<String> {
    let (ErrorKind::UnknownArgument, Some(ContextValue::String(argument))) =
        (error.kind(), error.get(ContextKind::InvalidArg))
    else {
        return None;
    };

    let mut words = args.iter().skip(1).filter_map(|word| word.to_str());
    let subcommand = words.find(|word| Command::has_subcommand(word))?;
    if args.get(1)? != subcommand {
        return Some(format!("; put it after '{subcommand}'"));
    }

    if let Some(option) = option_with_negative_value(args, argument) {
        return Some(format!("; {option} takes no negative value"));
    }

    let is_command = subcommand == "run" && !argument.starts_with('-');
    let hint =
        if is_command && (argument.contains(' ') || SHELL_BUILTINS.contains(&argument.as_str())) {
            "; use -c 'LINE' for a shell line"
        } else if argument.contains("://") {
            "; pass node URLs with --node"
        } else if is_command {
            "; put -- before the command: redlock run RESOURCE -- CMD"
        } else {
            return None;
        };
    Some(hint.to_owned())
}

/// Returns the option before a word such as `-1s`, which is reported as the unknown flag `-1`.
fn option_with_negative_value<'a>(args: &'a [OsString], flag: &str) -> Option<&'a str> {
    let digits = flag.strip_prefix('-')?;
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }

    let is_value = |word: &OsString| word.as_encoded_bytes().starts_with(flag.as_bytes());
    let position = args.iter().position(is_value)?;
    let option = args.get(position.checked_sub(1)?)?.to_str()?;

    // A word with `=` has its value already, and that may contain a password.
    (option.starts_with('-') && !option.contains('=')).then_some(option)
}

/// Renders the error as one line, without the usage text and without passwords.
fn summary(mut error: clap::Error) -> String {
    // The most similar name is `unlock`, which deletes another client's lock.
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand)
        && name.starts_with("lock")
    {
        error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::Strings(vec!["run".into(), "acquire".into()]),
        );
    }

    // Any rejected word may be a node URL with a password.
    for kind in [
        ContextKind::InvalidArg,
        ContextKind::InvalidValue,
        ContextKind::InvalidSubcommand,
    ] {
        if let Some(ContextValue::String(input)) = error.get(kind) {
            error.insert(kind, ContextValue::String(secrets::redact(input)));
        }
    }

    // These tips repeat the raw input. Suggestions of similar names are separate and remain.
    error.remove(ContextKind::Suggested);
    error.remove(ContextKind::Usage);

    let rendered = error.render().to_string();
    let paragraphs: Vec<String> = rendered
        .trim_start_matches("error: ")
        .split("\n\n")
        .take_while(|paragraph| !paragraph.starts_with("For more information"))
        .map(|paragraph| paragraph.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    paragraphs.join("; ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
        let Ok(Command::Run(run)) =
            parse_words("redlock run --ttl 3 --node a --node b job -- sh -c --node")
        else {
            panic!("not understood");
        };

        assert_eq!(run.lock.named.nodes, ["a", "b"]);
        assert_eq!(run.ttl, Some(Duration::from_secs(3)));
        assert_eq!(run.lock.wait(), Duration::from_secs(10));
        assert_eq!(run.lock.resource, "job");
        assert_eq!(run.command(), ["sh", "-c", "--node"]);
    }

    #[test]
    fn usage_errors_exit_with_64() {
        for line in [
            "redlock",
            "redlock run",
            "redlock run job",
            "redlock run job --",
            "redlock run job sh",
            "redlock run --ttl 5x job -- sh",
            "redlock run --ttl forever job -- sh",
            "redlock run job -c true -- sh",
            "redlock acquire --fence-file fence job",
            "redlock nodes --dialect mysql",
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

        for line in [
            "redlock --help",
            "redlock --version",
            "redlock run --help",
            "redlock nodes -h",
        ] {
            assert_eq!(parse_words(line).unwrap_err().code, 0, "{line}");
        }
    }

    #[test]
    fn errors_are_one_line() {
        let line = parse_words("redlock run --ttl 5x job -- sh")
            .unwrap_err()
            .message;
        assert!(
            line.contains("--ttl") && line.contains("`x`") && line.ends_with("(try --help)"),
            "{line}"
        );
        assert!(!line.contains('\n') && !line.contains("Usage"), "{line}");

        for (line, hint) in [
            ("redlock run job echo hi", "redlock run RESOURCE -- CMD"),
            ("redlock run --wiat 1 job -- sh", "'--wait'"),
            ("redlock check redis://127.0.0.1", "--node"),
            ("redlock lock job", "exist: 'run', 'acquire' (try"),
        ] {
            let message = parse_words(line).unwrap_err().message;
            assert!(message.contains(hint), "{message}");
        }
    }
}

//! Which nodes are meant: those of the command line, of the environment, or of a file.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;

use redlock_blocking::{Address, parse_list};

use crate::out;

const NODES: &str = "REDLOCK_NODES";
const NODES_FILE: &str = "REDLOCK_NODES_FILE";
/// The mode's bit by which everybody on the machine may read a file.
const READ_BY_OTHERS: u32 = 0o004;

/// The nodes of `--node`; where there are none, those of the environment.
///
/// # Errors
///
/// What cannot be understood of them, or that none are named.
pub(crate) fn nodes(urls: &[String]) -> Result<Vec<Address>, String> {
    if !urls.is_empty() {
        return urls
            .iter()
            .map(|url| Address::parse(url).map_err(|error| format!("--node: {error}")))
            .collect();
    }
    let set = |name| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    match (set(NODES), set(NODES_FILE)) {
        (Some(list), None) => parse_list(&list).map_err(|error| format!("{NODES}: {error}")),
        (None, Some(path)) => nodes_in(&path).map_err(|error| format!("{NODES_FILE}: {path}: {error}")),
        // Two lists may be two sets of nodes, on which a lock has two owners.
        (Some(_), Some(_)) => Err(format!("{NODES} and {NODES_FILE} are both set; leave one of them out")),
        (None, None) => {
            let by_sudo = std::env::var_os("SUDO_UID").is_some();
            let hint = if by_sudo { "; `sudo --preserve-env=VARIABLE` hands one on" } else { "" };
            Err(format!(
                "no nodes; name each with --node redis://host:port, or all in {NODES} or in the file {NODES_FILE}{hint}"
            ))
        }
    }
}

fn nodes_in(path: &str) -> Result<Vec<Address>, String> {
    let (text, is_open) = read(path).map_err(|error| error.to_string())?;
    let nodes = parse_list(&list(&text)).map_err(|error| error.to_string())?;
    if is_open && nodes.iter().any(|node| node.password().is_some()) {
        out::say(format_args!("others can read the passwords in {path}; chmod o-r {path}"));
    }
    Ok(nodes)
}

/// The text, and whether everybody on this machine can read it.
fn read(path: &str) -> io::Result<(String, bool)> {
    let mut file = File::open(path)?;
    let mode = file.metadata()?.permissions().mode();
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    Ok((text, mode & READ_BY_OTHERS != 0))
}

/// The lines as one list, without comments and those that are empty.
fn list(text: &str) -> String {
    let lines = text.lines().map(|line| without_comment(line).trim().trim_end_matches(','));
    lines.filter(|line| !line.is_empty()).collect::<Vec<_>>().join(",")
}

/// A `#` within a word begins none: who has one in a password is to be told how to write it.
fn without_comment(line: &str) -> &str {
    let mut before = line.match_indices('#').map(|(at, _)| line.split_at(at).0);
    before.find(|before| before.is_empty() || before.ends_with(char::is_whitespace)).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_lines_or_commas_and_comments() {
        let text = "# the three of them\nredis://a\n\n  redis://b, redis://c,\n#redis://d\n";
        assert_eq!(list(text), "redis://a,redis://b, redis://c");
        assert_eq!(list("redis://a # first\n redis://b,\t#second # one\n  # none"), "redis://a,redis://b");
        assert_eq!(list("redis://:a#b@c # d"), "redis://:a#b@c");
        assert_eq!(list("# none\n"), "");
    }
}

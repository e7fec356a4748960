//! Reads the node list from `REDLOCK_NODES` or `REDLOCK_NODES_FILE`, for the builders and the CLI.

use redlock_core::Address;
use redlock_core::config::{parse_list, parse_nodes_file};
use redlock_core::internals::{Escaped, redact_address};
use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read as _;

/// The variable that contains the node URLs.
pub const NODES: &str = "REDLOCK_NODES";
/// The variable that contains the path of a nodes file.
pub const NODES_FILE: &str = "REDLOCK_NODES_FILE";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns the nodes from the environment, or `None` if neither variable is set.
///
/// # Errors
///
/// Fails if both variables are set, or if the list is unreadable or invalid.
pub fn from_env() -> Result<Option<Vec<Address>>, String> {
    let nodes = match (variable(NODES), variable(NODES_FILE)) {
        (Some(list), None) => {
            let list = list
                .to_str()
                .ok_or_else(|| format!("{NODES} is not valid UTF-8"))?;
            parse_list(list).map_err(|error| format!("{NODES}: {error}"))
        }
        (None, Some(path)) => read_file(&path).map_err(|error| {
            let path = redact(&path.to_string_lossy());
            format!("{NODES_FILE}: {path}: {error}")
        }),
        // Guessing is unsafe: clients with different node lists can hold the same lock.
        (Some(_), Some(_)) => Err(format!(
            "{NODES} and {NODES_FILE} are both set; unset one of them"
        )),
        (None, None) => return Ok(None),
    }?;
    Ok(Some(nodes))
}

/// Returns the value of an environment variable, unless it is unset or blank.
#[must_use]
pub fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.as_encoded_bytes().trim_ascii().is_empty())
}

/// Reads and parses a nodes file.
///
/// # Errors
///
/// Fails if the file is unreadable, larger than 1 MiB or invalid.
pub fn read_file(path: &OsStr) -> Result<Vec<Address>, Box<dyn Error>> {
    let file = File::open(path).map_err(|error| {
        if path.to_string_lossy().contains("://") {
            format!("expected a file path; put URLs in {NODES}")
        } else {
            error.to_string()
        }
    })?;

    // Pipes and devices do not report a size, so the limit applies to the read.
    let mut reader = file.take(MAX_FILE_BYTES + 1);
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    if reader.limit() == 0 {
        return Err("the file is too large; the limit is 1 MiB".into());
    }

    Ok(parse_nodes_file(&bytes)?)
}

/// Prepares a rejected value for display. It may be an address with a password, with or without a
/// scheme.
#[must_use]
pub fn redact(value: &str) -> String {
    if value.contains(['@', '=']) || value.contains("://") {
        redact_address(value)
    } else {
        Escaped(value.as_bytes()).to_string()
    }
}

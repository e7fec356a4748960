//! Reads the node list from `--node`, `REDLOCK_NODES` or `REDLOCK_NODES_FILE`.

use core::error::Error;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;

use redlock_core::{Address, AddressError, parse_list, parse_nodes_file};

use crate::{out, secrets};

const NODES: &str = "REDLOCK_NODES";
const NODES_FILE: &str = "REDLOCK_NODES_FILE";
const MAX_FILE_BYTES: u64 = 1 << 20;
const WORLD_READABLE: u32 = 0o004;

/// Returns the nodes given as `--node` values, or those from the environment if there are none.
pub(crate) fn nodes(values: &[String]) -> Result<Vec<Address>, String> {
    if !values.is_empty() {
        let lists: Result<Vec<_>, _> = values.iter().map(|value| parse_option(value)).collect();
        return lists.map(|lists| lists.concat()).map_err(|error| format!("--node: {error}"));
    }
    match (variable(NODES), variable(NODES_FILE)) {
        (Some(list), None) => {
            let list = list.to_str().ok_or_else(|| format!("{NODES} is not valid UTF-8"))?;
            parse_list(list).map_err(|error| format!("{NODES}: {error}"))
        }
        (None, Some(path)) => read_file(&path)
            .inspect(|nodes| warn_if_readable(&path, nodes))
            .map_err(|error| format!("{NODES_FILE}: {}: {error}", secrets::redact(&path.to_string_lossy()))),
        // Guessing is unsafe: clients with different node lists can hold the same lock.
        (Some(_), Some(_)) => Err(format!("{NODES} and {NODES_FILE} are both set; unset one of them")),
        (None, None) => Err(no_nodes()),
    }
}

/// Returns the path of the nodes file, if [`nodes`] reads one for these `--node` values.
pub(crate) fn file(values: &[String]) -> Option<OsString> {
    variable(NODES_FILE).filter(|_| values.is_empty())
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.as_bytes().trim_ascii().is_empty())
}

/// Parses one URL or a list. A single URL may contain a comma in its password or socket path.
fn parse_option(value: &str) -> Result<Vec<Address>, AddressError> {
    // `unix:///a,unix:///b` is also one valid URL, but reading it that way would drop a node.
    if value.split([',', '\n', '\r']).skip(1).any(|entry| entry.contains("://")) {
        return parse_list(value);
    }
    Address::parse(value).map(|address| vec![address]).or_else(|_| parse_list(value))
}

fn no_nodes() -> String {
    let hint = if variable("REDIS_URL").is_some() {
        "; REDIS_URL is set, but redlock does not read it: use REDLOCK_NODES=\"$REDIS_URL\""
    } else if variable("SUDO_UID").is_some() {
        "; to keep a variable under sudo, use `sudo --preserve-env=VARIABLE`"
    } else {
        ""
    };
    format!("no nodes configured; use --node redis://host:port, or set {NODES} or {NODES_FILE}{hint}")
}

pub(crate) fn read_file(path: &OsStr) -> Result<Vec<Address>, Box<dyn Error>> {
    let file = File::open(path).map_err(|error| {
        if path.to_string_lossy().contains("://") {
            format!("expected a file path; put URLs in {NODES}")
        } else {
            error.to_string()
        }
    })?;
    // Pipes and devices do not report a size, so the limit applies to the read.
    let (mut reader, mut bytes) = (file.take(MAX_FILE_BYTES + 1), Vec::new());
    reader.read_to_end(&mut bytes)?;
    if reader.limit() == 0 {
        return Err("the file is too large; the limit is 1 MiB".into());
    }
    Ok(parse_nodes_file(&bytes)?)
}

fn warn_if_readable(path: &OsStr, nodes: &[Address]) {
    let mode = std::fs::metadata(path).map_or(0, |metadata| metadata.permissions().mode());
    if mode & WORLD_READABLE != 0 && nodes.iter().any(has_password) {
        let path = path.display();
        out::say(format_args!(
            "warning: {path} contains passwords and is world-readable; run `chmod o-r {path}`"
        ));
    }
}

fn has_password(node: &Address) -> bool {
    node.password().is_some() || node.sentinels().iter().any(has_password)
}

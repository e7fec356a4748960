//! Reads the node list from `--node`, `REDLOCK_NODES` or `REDLOCK_NODES_FILE`.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt as _;

pub(crate) use redlock_adapter::node_list::read_file;
use redlock_adapter::node_list::{NODES, NODES_FILE, from_env, variable};
use redlock_core::Address;
use redlock_core::internals::parse_one_or_list;

use crate::out;

const WORLD_READABLE: u32 = 0o004;

/// Returns the nodes given as `--node` values, or those from the environment if there are none.
pub(crate) fn nodes(values: &[String]) -> Result<Vec<Address>, String> {
    if !values.is_empty() {
        let mut all = Vec::new();
        for value in values {
            all.extend(parse_one_or_list(value).map_err(|error| format!("--node: {error}"))?);
        }
        return Ok(all);
    }

    let list = from_env()?.ok_or_else(no_nodes)?;
    if let Some(path) = file(values) {
        warn_if_readable(&path, &list);
    }
    Ok(list)
}

/// Returns the path of the nodes file, if [`nodes`] reads one for these `--node` values.
pub(crate) fn file(values: &[String]) -> Option<OsString> {
    if !values.is_empty() {
        return None;
    }
    variable(NODES_FILE)
}

fn no_nodes() -> String {
    let hint = if variable("REDIS_URL").is_some() {
        "; REDIS_URL is set, but redlock does not read it: run \
         `export REDLOCK_NODES=\"$REDIS_URL\"`"
    } else if variable("SUDO_UID").is_some() {
        "; to keep a variable under sudo, use `sudo --preserve-env=VARIABLE`"
    } else {
        ""
    };

    format!(
        "no nodes configured; use --node redis://host:port, or set {NODES} or {NODES_FILE}{hint}"
    )
}

fn warn_if_readable(path: &OsStr, nodes: &[Address]) {
    let mode = std::fs::metadata(path).map_or(0, |metadata| metadata.permissions().mode());
    if mode & WORLD_READABLE != 0 && nodes.iter().any(has_password) {
        let path = path.display();
        out::log(format_args!(
            "warning: {path} contains passwords and is world-readable; restrict it with `chmod o-r`"
        ));
    }
}

fn has_password(node: &Address) -> bool {
    node.password().is_some() || node.sentinels().iter().any(has_password)
}

//! Applies rotated credentials from the nodes file to a running client.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::thread;
use std::time::Duration;

use redlock_blocking::{Address, NodeId, Redlock};

use crate::{node_list, out, text};

const INTERVAL: Duration = Duration::from_secs(1);
/// The consecutive failure that is reported. The first may have caught the file while it was being
/// written.
const REPORTED_FAILURE: u32 = 2;

/// Re-reads the file on a background thread until the client closes. `nodes` is the client's
/// configuration.
pub(super) fn watch(path: OsString, mut nodes: Vec<Address>, redlock: Redlock) {
    // A pipe can be read only once.
    if !Path::new(&path).is_file() {
        return;
    }

    let thread = thread::Builder::new().name("redlock-reload".into());
    if let Err(error) = thread.spawn(move || poll(&path, &mut nodes, &redlock)) {
        out::log(format_args!(
            "warning: cannot watch the nodes file for new credentials: {error}"
        ));
    }
}

fn poll(path: &OsStr, nodes: &mut [Address], redlock: &Redlock) {
    let mut failures = 0_u32;
    while !redlock.is_closed() {
        match reload(path, nodes, redlock) {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures == REPORTED_FAILURE {
                    let path = text::quoted_arg(path);
                    out::log(format_args!("warning: cannot reload {path}: {error}"));
                }
            }
        }

        thread::sleep(INTERVAL);
    }
}

/// Matches nodes by address, so that a reordered file never sends a password to another server. The
/// node list itself stays as it is, because a held lock depends on its quorum.
fn reload(path: &OsStr, nodes: &mut [Address], redlock: &Redlock) -> Result<(), String> {
    let file = node_list::read_file(path).map_err(|error| error.to_string())?;
    let listed = file.addresses;
    let location = |node: &Address| node.clone().with_credentials("", "").to_string();

    let mut matched = 0;
    for (id, node) in (0..=u8::MAX).map(NodeId::new).zip(&mut *nodes) {
        let Some(new) = listed.iter().find(|new| location(new) == location(node)) else {
            continue;
        };
        matched += 1;

        if credentials(new) != credentials(node) {
            let (username, password) = credentials(new);
            redlock.set_node_credentials(id, username, password);
            node.clone_from(new);
        }
    }

    if matched < nodes.len().max(listed.len()) {
        return Err(
            "the node list has changed; this process keeps the nodes that it started with"
                .to_owned(),
        );
    }
    Ok(())
}

fn credentials(node: &Address) -> (&str, &str) {
    (
        node.username().unwrap_or_default(),
        node.password().unwrap_or_default(),
    )
}

//! Reads when the Sentinels of a node would fail over, and which servers they could promote.

use core::time::Duration;

use bytes::Bytes;
use redlock_core::NodeFault;
use redlock_core::internals::reply::Reply;
use redlock_core::internals::{command, sentinel};

use super::NodeReport;
use crate::inspect::Session;
use crate::inspect::route::Target;

/// Visits the Sentinels in the node's URL.
pub(super) fn read_all(node: &mut Session<'_>, report: &mut NodeReport) {
    let Some(service) = report.address.sentinel_service() else {
        return;
    };
    let [state, _] = sentinel::queries(service);
    let queries = [
        state,
        command::encode(&[b"SENTINEL", b"REPLICAS", service.as_bytes()]),
    ];

    for address in report.address.sentinels() {
        // A Sentinel that has already failed could cost another timeout.
        let has_replied = report.sentinels.iter().any(|(endpoint, reply)| {
            endpoint == address.endpoint() && matches!(reply, sentinel::Report::Primary(_))
        });
        if !has_replied {
            continue;
        }

        let mut session = node.visit(address, Target::Sentinel);
        let replies = session
            .connect(&Bytes::new())
            .and_then(|_| session.request(queries.clone()));
        match replies {
            Ok([state, replicas]) => {
                // The longest counts, because a failover may need the vote of any Sentinel.
                report.down_after = report.down_after.max(down_after(&state));
                report.listed_replicas.push(count_not_down(replicas));
            }
            Err(abort) => report.listed_replicas.push(Err(abort.into_fault())),
        }
    }
}

fn down_after(state: &Reply) -> Option<Duration> {
    let millis = sentinel::field(state, b"down-after-milliseconds")?.as_number()?;
    u64::try_from(millis).ok().map(Duration::from_millis)
}

/// Counts the servers in a reply to `SENTINEL REPLICAS` that are not marked as down.
fn count_not_down(reply: Reply) -> Result<usize, NodeFault> {
    if let Reply::Error(error) = reply {
        return Err(NodeFault::Server(error));
    }
    let Reply::Array(replicas) = reply else {
        return Err(NodeFault::Protocol(format!(
            "answered SENTINEL REPLICAS with {reply}"
        )));
    };

    Ok(replicas.iter().filter(|replica| !is_down(replica)).count())
}

/// `disconnected` does not mean down: a replica that has just restarted has that flag, and can be
/// promoted as soon as the Sentinel reconnects.
fn is_down(replica: &Reply) -> bool {
    let flags = sentinel::field(replica, b"flags").and_then(Reply::as_bytes);
    flags
        .unwrap_or_default()
        .split(|byte| *byte == b',')
        .any(|flag| flag == b"s_down")
}

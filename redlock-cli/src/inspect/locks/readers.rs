//! Reads the leases of a shared lock and finds the readers that have a quorum.

use std::collections::BTreeMap;

use bytes::Bytes;
use redlock_core::internals::command;
use redlock_core::internals::keys;
use redlock_core::internals::reply::Reply;

use super::key::{KeyState, Remaining, StoredValue};
use super::state::nth_longest;
use crate::inspect::{Abort, Session};
use crate::quorum::majority;

const READERS: &[u8] = include_bytes!("readers.lua");

/// The most readers that the script returns.
const MAX_LISTED: usize = 100;

/// A reader that has a lease on a quorum of nodes.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    /// Its value, with the time until it loses the quorum.
    pub(crate) value: StoredValue,
    pub(crate) node_count: usize,
}

/// Returns the leases on one node. Leases count only while the lock key holds the marker.
/// Unreadable ones are omitted.
pub(super) fn read(
    node: &mut Session<'_>,
    key: &[u8],
    state: &KeyState,
) -> Result<Vec<StoredValue>, Abort> {
    if !state.held().is_some_and(StoredValue::is_marker) {
        return Ok(Vec::new());
    }

    let key = keys::readers(key, node.report.server.enforces_slots());
    let script = command::encode(&[b"EVAL", READERS, b"1", &key]);
    let [Reply::Array(fields)] = node.request([script])? else {
        return Ok(Vec::new());
    };

    let lease = |[value, ttl]: &[Reply; 2]| {
        Some(StoredValue::new(
            Bytes::copy_from_slice(value.as_bytes()?),
            Remaining::of(ttl)?,
        ))
    };
    let (pairs, _) = fields.as_chunks();
    Ok(pairs.iter().filter_map(lease).collect())
}

/// Merges the leases found on `node_count` configured nodes. The oldest request comes first.
pub(crate) fn merge_readers<'a>(
    leases: impl Iterator<Item = &'a StoredValue>,
    node_count: usize,
) -> Vec<Reader> {
    let quorum = majority(node_count);
    let mut ttls: BTreeMap<&Bytes, Vec<Remaining>> = BTreeMap::new();
    for lease in leases {
        ttls.entry(lease.expose())
            .or_default()
            .push(lease.remaining());
    }

    let mut readers: Vec<Reader> = ttls
        .into_iter()
        .filter(|(_, ttls)| ttls.len() >= quorum)
        .map(|(value, ttls)| Reader {
            node_count: ttls.len(),
            value: StoredValue::new(value.clone(), nth_longest(ttls, quorum)),
        })
        .collect();
    readers.sort_by_key(|reader| reader.value.requested_at());
    readers
}

/// Describes the holders of a shared lock, such as "2 readers".
pub(crate) fn count_readers(readers: &[Reader]) -> String {
    match readers.len() {
        0 => "unidentified readers".to_owned(),
        1 => "1 reader".to_owned(),
        count @ MAX_LISTED.. => format!("{count} or more readers"),
        count => format!("{count} readers"),
    }
}

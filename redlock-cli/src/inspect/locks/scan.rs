//! Finds all locks and their waiters with `SCAN`.

use alloc::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use redlock_core::internals::command;
use redlock_core::internals::reply::Reply;
use redlock_core::{ErrorCode, NodeFault};

use super::key::{KeyState, LAST_BYTE, Remaining, StoredValue};
use super::queue::{self, Waiter};
use super::readers::{self, Reader};
use super::state::LockState;
use crate::inspect::{Abort, NodeResult, Session, prefix_pattern};

/// Small, because the server blocks other clients during each `SCAN` call.
const SCAN_COUNT: &[u8] = b"100";
/// The cursor that starts a scan. The server returns it again when the scan is complete.
const START_CURSOR: &[u8] = b"0";

/// The locks and queues on one node, by lock key.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeLocks {
    held: BTreeMap<Bytes, KeyState>,
    waiting: BTreeMap<Bytes, Vec<StoredValue>>,
    leases: BTreeMap<Bytes, Vec<StoredValue>>,
    /// Why parts of a cluster were not scanned.
    pub(crate) gaps: Vec<NodeFault>,
}

impl NodeLocks {
    /// Returns the state of `key`, if the scan has established it.
    fn state_of(&self, key: &Bytes) -> Option<KeyState> {
        if let Some(state) = self.held.get(key) {
            return Some(state.clone());
        }

        // A key that was not found may be on a shard that was not scanned.
        let is_scanned = self.gaps.is_empty() || self.waiting.contains_key(key);
        is_scanned.then_some(KeyState::Free)
    }
}

/// Scans the keys that start with `prefix` for locks and queues, on all reachable primaries of the
/// node.
pub(crate) fn list(node: &mut Session<'_>, prefix: &Bytes) -> Result<NodeLocks, Abort> {
    let mut listed = NodeLocks::default();
    for (primary, result) in node.on_each_shard(|shard| scan_server(shard, prefix, &mut listed))? {
        match result {
            Ok(()) => {}
            // Wrapping a fatal fault would make it look transient, and cause useless retries.
            Err(fault) if fault.is_fatal() => listed.gaps.push(fault),
            Err(fault) => {
                let gap = NodeFault::Io(format!("shard {primary}: {fault}"));
                listed.gaps.push(gap);
            }
        }
    }

    // A queue's key can match a prefix that its lock's key does not.
    listed.held.retain(|key, _| key.starts_with(prefix));
    listed.waiting.retain(|key, _| key.starts_with(prefix));
    Ok(listed)
}

fn scan_server(
    node: &mut Session<'_>,
    prefix: &Bytes,
    listed: &mut NodeLocks,
) -> Result<(), Abort> {
    node.connect_read_only(prefix)?;
    if node.report.has_unknown_shards {
        let cause = "cannot find all primaries of the cluster; grant +cluster|slots, or run \
            `redlock check`";
        listed.gaps.push(NodeFault::Protocol(cause.to_owned()));
    }

    node.allow_large_replies();
    scan(node, &prefix_pattern(prefix), listed)?;
    if node.report.server.enforces_slots() && !prefix.is_empty() && !command::has_hash_tag(prefix) {
        // The keys of queues start with a hash tag, which ends before the name's first `}`.
        let head = prefix
            .split(|byte| *byte == b'}')
            .next()
            .unwrap_or_default();
        scan(node, &prefix_pattern(&[b"{", head].concat()), listed)?;
    }
    Ok(())
}

fn scan(node: &mut Session<'_>, pattern: &[u8], listed: &mut NodeLocks) -> Result<(), Abort> {
    let mut cursor = START_CURSOR.to_vec();
    loop {
        let words = [
            &b"SCAN"[..],
            &cursor,
            b"MATCH",
            pattern,
            b"COUNT",
            SCAN_COUNT,
        ];
        let [reply] = node.request([command::encode(&words)])?;
        if let Reply::Error(error) = reply {
            return Err(NodeFault::Server(error).into());
        }
        let parts = if let Reply::Array(parts) = &reply {
            parts.as_slice()
        } else {
            &[]
        };
        let [next, Reply::Array(keys)] = parts else {
            return Err(NodeFault::Protocol(format!("unexpected reply to SCAN: {reply}")).into());
        };

        let keys = keys
            .iter()
            .filter_map(Reply::as_bytes)
            .map(Bytes::copy_from_slice);
        let (queues, others): (Vec<Bytes>, Vec<Bytes>) =
            keys.partition(|key| command::waited_for(key).is_some());
        read_locks(node, others, listed)?;
        read_queues(node, &queues, listed)?;

        cursor = next.as_bytes().unwrap_or(START_CURSOR).to_vec();
        if cursor == START_CURSOR {
            return Ok(());
        }
    }
}

/// Reads `keys`, and records those whose value has redlock's format.
fn read_locks(
    node: &mut Session<'_>,
    keys: Vec<Bytes>,
    listed: &mut NodeLocks,
) -> Result<(), Abort> {
    let commands: Vec<Bytes> = keys
        .iter()
        .flat_map(|key| [command::get_range(key, 0, LAST_BYTE), command::pttl(key)])
        .collect();
    let replies = node.request_all(&commands)?;

    // `SCAN` works in a cluster that is down, but reading a key does not.
    for reply in &replies {
        if let Reply::Error(error) = reply
            && error.code() == ErrorCode::Clusterdown
        {
            return Err(NodeFault::Server(error.clone()).into());
        }
    }

    let (pairs, _) = replies.as_chunks();
    for (key, [value, pttl]) in keys.into_iter().zip(pairs) {
        // The key may have expired or been released since the scan.
        let Some(remaining) = Remaining::of(pttl) else {
            continue;
        };
        let value = Bytes::copy_from_slice(value.as_bytes().unwrap_or_default());
        let held = StoredValue::new(value, remaining);
        if !held.is_redlock_token() {
            continue;
        }

        let state = KeyState::Held(held);
        let leases = readers::read(node, &key, &state)?;
        listed.leases.insert(key.clone(), leases);
        listed.held.insert(key, state);
    }
    Ok(())
}

/// Reads the waiters in `queues`, and records them under the keys of their locks.
fn read_queues(
    node: &mut Session<'_>,
    queues: &[Bytes],
    listed: &mut NodeLocks,
) -> Result<(), Abort> {
    let commands: Vec<Bytes> = queues.iter().map(|queue| queue::command(queue)).collect();
    let replies = node.request_all(&commands)?;

    for (queue, reply) in queues.iter().zip(replies) {
        let lock = Bytes::copy_from_slice(command::waited_for(queue).unwrap_or_default());
        let waiters = queue::parse(&reply).unwrap_or_default();
        listed.waiting.insert(lock, waiters);
    }
    Ok(())
}

/// A lock that has a key or a queue on at least one node.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    pub(crate) key: Bytes,
    pub(crate) state: LockState,
    pub(crate) readers: Vec<Reader>,
    /// The waiters in queue order.
    pub(crate) waiting: Vec<Waiter>,
}

/// Merges the results of all nodes, sorted by key.
pub(crate) fn merge_locks(results: &[NodeResult<NodeLocks>]) -> Vec<Lock> {
    let keys: BTreeSet<&Bytes> = results
        .iter()
        .filter_map(|node| node.result.as_ref().ok())
        .flat_map(|node| node.held.keys().chain(node.waiting.keys()))
        .collect();
    keys.into_iter()
        .map(|key| merge_lock(results, key))
        .collect()
}

fn merge_lock(results: &[NodeResult<NodeLocks>], key: &Bytes) -> Lock {
    let states: Vec<Option<KeyState>> = results
        .iter()
        .map(|node| node.result.as_ref().ok()?.state_of(key))
        .collect();
    let state = LockState::of(states.iter().map(Option::as_ref));

    let replies = || results.iter().filter_map(|node| node.result.as_ref().ok());
    let leases = replies().filter_map(|node| node.leases.get(key)).flatten();
    let readers = readers::merge_readers(leases, results.len());

    let queues = replies().filter_map(|node| node.waiting.get(key));
    let waiting = queue::merge_queues(queues, &state, &readers);

    Lock {
        key: key.clone(),
        state,
        readers,
        waiting,
    }
}

//! What the engine wants done, and what it has to say.

use crate::address::Address;
use crate::error::{AcquireError, ConnectError, ExtendError, NodeFault, NodeReport, TokenError};
use crate::ids::{ConnectionId, Fence, LockId, NodeId, OperationId};
use crate::machine::RoundLoss;
use crate::time::Instant;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::time::Duration;

/// What a driver has to do. Exhaustive: a new kind of output must break every driver.
#[derive(Clone, PartialEq, Eq)]
#[must_use]
#[expect(clippy::exhaustive_enums, reason = "a new kind of output must break every driver")]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum Output {
    /// Make a connection, to the node or the member of its cluster which has the locks. Then say so with
    /// [`handle_connected`](crate::Client::handle_connected), or say why not with
    /// [`handle_disconnected`](crate::Client::handle_disconnected). The engine has the timeout: it asks for
    /// `Disconnect` when the connection takes too long, name resolution included.
    Connect { connection: ConnectionId, address: Arc<Address> },
    /// Write these bytes to the connection, in order. All that was queued for it since the last drain is one payload.
    Transmit { connection: ConnectionId, payload: Bytes },
    /// Close the connection, or give up making it, with all that was not written. Nothing has to be said about it later.
    Disconnect { connection: ConnectionId },
    /// Something to tell the user, or whoever waits for an operation.
    Event(Event),
}

/// Of a payload only its length: it may hold a password or a token (R26).
impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect { connection, address } => write!(f, "Connect({connection:?} to {address})"),
            Self::Transmit { connection, payload } => {
                write!(f, "Transmit({connection:?}, {} bytes)", payload.len())
            }
            Self::Disconnect { connection } => write!(f, "Disconnect({connection:?})"),
            Self::Event(event) => write!(f, "Event({event:?})"),
        }
    }
}

/// What the engine has to say. Open: ignore what you do not know.
///
/// `operation` is the call that it answers, `deadline` the one in force from then on: until when the lock is held, unless something
/// is said that moves it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum Event {
    /// The lock is held, until start + ttl − drift (R6); with a fence if one was [asked for](crate::AcquireRequest::fenced).
    Acquired { operation: OperationId, lock: LockId, deadline: Instant, fence: Option<Fence> },
    /// The acquire failed; whatever it left on nodes is being cleaned up.
    AcquireFailed { operation: OperationId, error: AcquireError },
    /// A round of an acquire was lost, the so manyth, and another one follows: when the resource gets free, or after the retry
    /// delay (R9).
    AttemptLost { operation: OperationId, attempts: u32, loss: RoundLoss },
    /// What stands in the way of an acquire that waits will be there for so long, if nobody extends it: by the q-th node that
    /// gets free. Told when that is known, and anew when it has changed by more than 10 ms. Others of the same resource wait behind
    /// it.
    HolderSeen { operation: OperationId, remaining: Duration },
    /// A quorum confirmed the extension.
    Extended { operation: OperationId, lock: LockId, deadline: Instant },
    /// An acquire waits for a lock that this client holds itself. Whoever waits with the guard in his own hands waits for ever.
    HeldHere { operation: OperationId },
    /// The extension failed. The lock may still be held, until the deadline in force.
    ExtendFailed { operation: OperationId, lock: LockId, error: ExtendError },
    /// The release is decided.
    Released { operation: OperationId, lock: LockId, outcome: ReleaseOutcome },
    /// The lock was renewed: a quorum confirmed it. `confirmed` is how many nodes have so far: the margin.
    Renewed { lock: LockId, deadline: Instant, confirmed: u8 },
    /// A renewal failed; it is tried again while the lock is held.
    RenewalFailed { lock: LockId, error: ExtendError },
    /// The deadline in force moved, either way, without an operation that says so (R14).
    DeadlineMoved { lock: LockId, deadline: Instant },
    /// The lock's deadline is near (R17).
    Expiring { lock: LockId, deadline: Instant },
    /// The lock is lost; said once (R17). Its release is on the way to all nodes.
    Lost { lock: LockId, reason: LostReason },
    /// The lock was set again on a node that had lost it (R15).
    Repaired { lock: LockId, node: NodeId },
    /// A node confirmed a token that it cannot have: it is the second name of another configured node. No vote (R14a).
    AliasSuspected { lock: LockId, node: NodeId },
    /// A node is ready.
    NodeUp { node: NodeId },
    /// A node is not ready (any more), or still not: said at each change of the reason.
    NodeDown { node: NodeId, fault: NodeFault },
    /// A node does not say who it is (`INFO` was refused): restarts and second names will go unnoticed (R22).
    IdentityUnknown { node: NodeId },
    /// A queue script failed on a node, so waiters poll that node instead. Emitted once per node and cause.
    /// If the cause is a key collision, `fault` names the key.
    QueueUnavailable { node: NodeId, fault: NodeFault },
    /// Another server process answers for a node than last time, by its run id: it has restarted, or a failover or its cluster has
    /// put another in its place. Locks that this one has not got are lost there, and granted anew.
    NodeRestarted { node: NodeId },
    /// The wall clock of a node was set, by so much at least: what the time on the way leaves in doubt is taken off. Its keys expire
    /// too early where it went forward, too late where it went back. The drift allowance covers neither.
    ClockStepped { node: NodeId, by: Duration, is_forward: bool },
    /// A quorum of nodes is ready (R27).
    Connected { operation: OperationId },
    /// No quorum of nodes can be had, or not in time (R27).
    ConnectFailed { operation: OperationId, error: ConnectError },
    /// Who [holds a lock](crate::Client::owner): `None` where nobody has it on a quorum of nodes; an error where too few of them have
    /// said what is there.
    OwnerTold { operation: OperationId, owner: Result<Option<Owner>, ConnectError> },
    /// All is closed: nothing more will be said.
    Closed,
    /// The result of [`extend_by_token`](crate::Client::extend_by_token): the lock's new deadline.
    ExtendedByToken { operation: OperationId, result: Result<Instant, TokenError> },
    /// The result of [`release_by_token`](crate::Client::release_by_token): each node's reply.
    ReleasedByToken { operation: OperationId, result: Result<Vec<NodeReport>, TokenError> },
}

/// Who holds a lock, as its keys say on a quorum of nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Owner {
    /// The name that its client was given; `None` where it has none, or is another library's.
    pub name: Option<String>,
    /// When it asked for the lock in the attempt that won, since 1970, by the clock of its machine; `None` where the value does not
    /// say so.
    pub since: Option<Duration>,
    /// For how long, unless it is extended; `None` is without end, and no lock of this library.
    pub remaining: Option<Duration>,
}

/// What a release has learnt, in one round (R19).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum ReleaseOutcome {
    /// A quorum deleted it before the deadline.
    Released,
    /// The deadline had passed before a quorum deleted it: others may have held the lock since.
    Expired,
    /// So many nodes no longer had it that it was not ours any more, before its deadline.
    NotMine,
    /// Too few nodes answered to know. Where it may still be it will be gone by then.
    Unknown { gone_by: Instant },
    /// Another handle of the same lock is alive: it is released with the last.
    StillShared,
    /// It is not held any more, and stays on the nodes until about then, so that nobody else gets it before: it was to stay
    /// [at least](crate::AcquireRequest::at_least) so long, or was [left](crate::Client::leave).
    Kept { until: Instant },
}

/// Why a lock is no longer held, though nobody released it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LostReason {
    /// The deadline passed.
    Expired,
    /// So many nodes no longer have the token that no quorum is left: deleted by someone, evicted, or forgotten in a
    /// restart.
    TokenGone,
    /// Two addresses turned out to be one server, and no quorum was left without the second name (R24).
    DuplicateNode,
    /// The client was closed.
    Closed,
    /// Another handle of it was [detached](crate::Client::detach), for somebody else to adopt.
    Detached,
}

impl core::error::Error for LostReason {}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "it expired (not extended in time, or its maximum hold time was reached)",
            Self::TokenGone => {
                "its key is missing on too many nodes (deleted, overwritten or lost by the servers)"
            }
            Self::DuplicateNode => {
                "two node addresses refer to the same server, and the remaining nodes are not a quorum"
            }
            Self::Closed => "the client was closed",
            Self::Detached => "it was detached for transfer to another client",
        })
    }
}

impl fmt::Display for ReleaseOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Released => "released: a quorum deleted the lock before its deadline",
            Self::Expired => "expired before the release; another client may have held the lock since",
            Self::NotMine => "lost before the release: the lock's key was missing on too many nodes",
            Self::Unknown { .. } => {
                "unconfirmed: too few nodes replied; any remaining keys expire with the TTL"
            }
            Self::StillShared => "still shared: the lock is released with its last handle",
            Self::Kept { .. } => "no longer held; the keys remain on the nodes until they expire",
        })
    }
}

/// Why a connection could not be made, or is gone, as its driver saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// The name could not be resolved.
    Unresolvable(String),
    /// Every address of the name refused the connection.
    Refused(String),
    /// The peer closed it.
    Closed,
    /// Any other error of the network, in the system's words.
    Io(String),
    /// The TLS handshake failed.
    Tls(String),
}

/// How one node stands, for `votes()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum NodeVote {
    /// It confirmed the token; it supports the lock until then (R14).
    Confirmed { until: Instant },
    /// It said that the token is not there.
    Gone,
    /// It has not answered (yet), or could not be asked.
    Silent,
    /// It answered with an error.
    Failed,
}

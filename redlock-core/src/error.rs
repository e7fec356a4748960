//! Errors of lock operations, with a report for each node.

mod by_token;
mod sentinel;

pub use by_token::{TokenError, TokenErrorKind};
pub use sentinel::SentinelFault;

use crate::event::{DisconnectReason, LostReason};
use crate::ids::{Fence, NodeId};
use crate::machine::RoundLoss;
use crate::request::InvalidArgument;
use crate::text::{Escaped, Span};
use crate::wire::error::ServerError;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

/// The reason that a node is unavailable or a command failed on it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are self-explanatory")]
pub enum NodeFault {
    /// The connection is still being established.
    Connecting,
    /// The node is ready, but no command was sent because too few other nodes are.
    Unasked,
    /// The hostname could not be resolved.
    Unresolvable(String),
    /// Every IP address of the host refused the connection.
    Refused(String),
    /// Another network error occurred. Contains the operating system's message.
    Io(String),
    /// The TLS handshake failed.
    Tls(String),
    /// Connecting and the handshake did not finish within the handshake timeout. Typical causes are dropped
    /// packets and a plaintext connection to a TLS port.
    HandshakeTimeout(Duration),
    /// The node sent nothing for this long while commands were pending.
    Silent(Duration),
    /// The server closed the connection.
    Closed,
    /// The server closed the connection before its first reply.
    ClosedInHandshake,
    /// The server sent invalid RESP, or a reply that does not match the command.
    Protocol(String),
    /// The first reply shows that the peer is not a Redis-compatible server.
    NotRedis(String),
    /// The server replied with an error.
    Server(ServerError),
    /// The server is a replica.
    Replica,
    /// The server is not independent. Contains its mode or role, such as `sentinel` or KeyDB's
    /// `active-replica`.
    NotStandalone(String),
    /// The server is in a cluster with several shards, and the
    /// [`key_prefix`](crate::ConfigBuilder::key_prefix) has no hash tag to keep all locks on one of them.
    /// With [routing](crate::Client::with_routing), this occurs only for a Unix socket.
    Sharded { masters: u32 },
    /// Authentication failed.
    Login(ServerError),
    /// The database cannot be selected.
    Database(ServerError),
    /// The user lacks the ACL permission to release locks. The client sets no lock on this node until the
    /// permission is granted (R22).
    MissingRight(ServerError),
    /// This node is the same server as the node at `of`. Only that node votes (R24).
    Duplicate { of: Arc<str> },
    /// The primary of a Sentinel group cannot be determined.
    Sentinel(SentinelFault),
    /// An authenticated connection replied `NOAUTH`. The client reconnects with its current credentials.
    SessionExpired,
    /// The server started so recently that it may have lost held locks. The
    /// [restart guard](crate::ConfigBuilder::restart_guard) ignores its votes for another `left`.
    Quarantined { left: Duration },
    /// The restart guard ignores the server's votes, because `INFO` is denied or reports no uptime.
    UnknownIdentity,
}

impl NodeFault {
    /// Converts a disconnect into a fault.
    ///
    /// `words` is the server's last error reply, which takes precedence over a plain close or I/O error.
    /// `was_mute` is true if the server had not yet replied during the handshake.
    pub fn of_disconnect(reason: DisconnectReason, words: Option<ServerError>, was_mute: bool) -> Self {
        match (reason, words) {
            (DisconnectReason::Closed | DisconnectReason::Io(_), Some(error)) => Self::Server(error),
            (DisconnectReason::Closed | DisconnectReason::Io(_), None) if was_mute => Self::ClosedInHandshake,
            (DisconnectReason::Closed, None) => Self::Closed,
            (DisconnectReason::Io(detail), None) => Self::Io(detail),
            (DisconnectReason::Unresolvable(detail), _) => Self::Unresolvable(detail),
            (DisconnectReason::Refused(detail), _) => Self::Refused(detail),
            (DisconnectReason::Tls(detail), _) => Self::Tls(detail),
        }
    }

    /// Returns whether retrying is pointless until the configuration changes (R9).
    ///
    /// Refused connections and DNS failures are not fatal, because the server may be starting. A replica is
    /// not fatal either, because a failover may promote it.
    pub fn is_fatal(&self) -> bool {
        if let Self::Server(error) = self {
            return error.is_fatal();
        }
        if let Self::Sentinel(fault) = self {
            return fault.is_fatal();
        }
        matches!(
            self,
            Self::NotRedis(_)
                | Self::NotStandalone(_)
                | Self::Sharded { .. }
                | Self::Login(_)
                | Self::Database(_)
                | Self::MissingRight(_)
                | Self::Duplicate { .. }
                | Self::UnknownIdentity
        )
    }
}

impl fmt::Display for NodeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connecting => f.write_str("still connecting"),
            Self::Unasked => f.write_str("the node is ready, but no quorum is available"),
            Self::Unresolvable(detail) => {
                write!(f, "cannot resolve hostname: {}", Escaped(detail.as_bytes()))
            }
            Self::Refused(detail) => write_refused(f, detail),
            Self::Io(detail) => write!(f, "network error: {}", Escaped(detail.as_bytes())),
            Self::Tls(detail) => write!(f, "TLS error: {}", Escaped(detail.as_bytes())),
            Self::HandshakeTimeout(after) => {
                write!(
                    f,
                    "handshake timed out after {after:?} (check that the host is up, and check firewall, \
                     DNS and TLS settings)"
                )
            }
            Self::Silent(after) => write!(f, "no reply for {} with commands pending", Span(*after)),
            Self::Closed => f.write_str("connection closed by the server"),
            Self::ClosedInHandshake => f.write_str(
                "connection closed during the handshake (if the port requires TLS, use rediss://)",
            ),
            Self::Protocol(detail) => write!(f, "protocol error: {detail}"),
            Self::NotRedis(detail) => write!(f, "not a Redis or Valkey server: {detail}"),
            Self::Server(error) => error.fmt(f),
            Self::Replica => f.write_str("the server is a replica; use its primary or an independent server"),
            Self::Sentinel(fault) => fault.fmt(f),
            Self::SessionExpired => f.write_str("the connection's authentication has expired (NOAUTH)"),
            Self::NotStandalone(mode) if mode == "sentinel" => {
                f.write_str("the server runs in sentinel mode; use redis+sentinel://host1,host2,host3/NAME")
            }
            Self::NotStandalone(mode) => {
                write!(f, "the server runs in {mode} mode; Redlock needs independent servers")
            }
            Self::Sharded { masters } => write!(
                f,
                "the server is in a cluster of {masters} shards; set a key prefix with a hash tag, such \
                 as {{locks}}:, to keep all locks on one shard"
            ),
            Self::Login(error) => write!(f, "authentication failed: {error}"),
            Self::Database(error) => write!(f, "cannot select the database: {error}"),
            Self::MissingRight(error) => write!(f, "missing ACL permission to release locks: {error}"),
            Self::Quarantined { left } => write!(
                f,
                "the server started recently and may have lost locks; the restart guard ignores it for another {}",
                Span(*left)
            ),
            Self::UnknownIdentity => f.write_str(
                "the restart guard cannot read the server's uptime; grant +info, or declare the node durable",
            ),
            Self::Duplicate { of } => write!(f, "duplicate node: this is the same server as {of}"),
        }
    }
}

impl core::error::Error for NodeFault {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        if let Self::Server(error) | Self::Login(error) | Self::Database(error) | Self::MissingRight(error) =
            self
        {
            Some(error)
        } else {
            None
        }
    }
}

/// Writes the addresses in a driver's `address: OS error; …` list without repeating "connection refused".
fn write_refused(f: &mut fmt::Formatter<'_>, detail: &str) -> fmt::Result {
    const REFUSED: &str = "connection refused";
    let addresses: Vec<_> = detail
        .split("; ")
        .map(|part| part.to_ascii_lowercase().find(REFUSED).and_then(|end| part.get(..end)).unwrap_or(part))
        .map(|address| address.trim_end_matches(": "))
        .filter(|address| !address.is_empty())
        .collect();
    f.write_str(REFUSED)?;
    if !addresses.is_empty() {
        write!(f, " ({})", Escaped(addresses.join(", ").as_bytes()))?;
    }
    Ok(())
}

/// The result of the last attempt or extension on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeOutcome {
    /// The node granted or extended the lock.
    Granted,
    /// Another owner holds the key or, for an extension, the node no longer has the lock token.
    Refused,
    /// No command was sent to the node.
    Unsent(NodeFault),
    /// The command was sent, but it failed or the connection broke.
    Failed(NodeFault),
    /// The command was sent, but no reply had arrived when the operation was decided.
    Unanswered,
}

impl fmt::Display for NodeOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted => f.write_str("granted"),
            Self::Refused => f.write_str("held by another owner"),
            Self::Unsent(fault) | Self::Failed(fault) => fault.fmt(f),
            Self::Unanswered => f.write_str("no reply"),
        }
    }
}

/// The details of a failed operation for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeReport {
    /// The node's ID.
    pub node: NodeId,
    /// The node's address, without the password.
    pub address: Arc<str>,
    /// The result on this node.
    pub outcome: NodeOutcome,
    /// The time from the start of the attempt or extension until the node replied or the client stopped
    /// waiting.
    pub took: Option<Duration>,
    /// The key that blocked the attempt, if known.
    pub holder: Option<Holder>,
    /// The blocked resource, if the request named several.
    pub resource: Option<String>,
}

impl NodeReport {
    #[doc(hidden)]
    pub const fn new(node: NodeId, address: Arc<str>, outcome: NodeOutcome) -> Self {
        Self { node, address, outcome, took: None, holder: None, resource: None }
    }
}

/// The state of the key that made a node refuse a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are self-explanatory")]
pub enum Holder {
    /// Another lock, which expires after `remaining` unless its holder extends it.
    Lock { remaining: Duration },
    /// A key without a TTL: application data, or a lock of another library. It remains until it is deleted.
    NoExpiry,
    /// The key has been released or has expired since the refusal.
    Gone,
}

impl Holder {
    /// Returns whether this key blocks the lock for longer than `other`.
    pub(crate) fn outlasts(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Lock { remaining }, Self::Lock { remaining: other }) => remaining > other,
            (Self::NoExpiry, Self::Lock { .. } | Self::Gone) | (Self::Lock { .. }, Self::Gone) => true,
            (Self::Lock { .. } | Self::NoExpiry | Self::Gone, _) => false,
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock { remaining } => write!(f, "expires in {}", Span(*remaining)),
            Self::NoExpiry => f.write_str(
                "the key has no TTL, so redlock did not create it; use another name or a key prefix",
            ),
            Self::Gone => f.write_str("since released or expired"),
        }
    }
}

impl fmt::Display for NodeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.address, self.outcome)?;
        match (&self.holder, &self.resource) {
            (Some(holder), Some(resource)) => write!(f, " ({resource}, {holder})")?,
            (Some(holder), None) => write!(f, " ({holder})")?,
            (None, _) => {}
        }
        if let Some(took) = self.took.filter(|took| took.as_millis() > 0) {
            write!(f, " after {}", Span(took))?;
        }
        Ok(())
    }
}

/// The kind of round that a list of node reports describes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    /// Refusals decided the attempt, so a node that had not replied yet is not at fault.
    Contended,
    /// A refusal means that the node no longer has the lock token.
    Extension,
    Other,
}

/// Appends all node reports to the line, or with `{:#}` writes one line per failed node.
fn write_nodes(f: &mut fmt::Formatter<'_>, nodes: &[NodeReport], round: Round) -> fmt::Result {
    for (index, node) in nodes.iter().enumerate() {
        let is_pending =
            matches!(node.outcome, NodeOutcome::Unanswered | NodeOutcome::Unsent(NodeFault::Connecting));
        let had_no_time = node.outcome == NodeOutcome::Unanswered
            && node.took.is_some_and(|took| took < Duration::from_millis(1));
        let was_not_awaited = (round == Round::Contended && is_pending) || had_no_time;
        let is_healthy =
            matches!(node.outcome, NodeOutcome::Granted | NodeOutcome::Unsent(NodeFault::Unasked));
        f.write_str(match (f.alternate(), index) {
            (true, _) if was_not_awaited || is_healthy => continue,
            (true, _) => "\n  ",
            (false, 0) => ": ",
            (false, _) => "; ",
        })?;
        if was_not_awaited {
            write!(f, "{}: reply not awaited", node.address)?;
        } else if round == Round::Extension && node.outcome == NodeOutcome::Refused {
            write!(f, "{}: key missing or overwritten", node.address)?;
        } else {
            write!(f, "{node}")?;
        }
    }
    Ok(())
}

fn write_limit(f: &mut fmt::Formatter<'_>, limit: LimitKind) -> fmt::Result {
    let remedy = match limit {
        LimitKind::Operations => "increase Limits::operations",
        LimitKind::Locks => "increase Limits::locks or Limits::cleanups",
        LimitKind::Extensions => "wait for one to finish",
    };
    write!(f, "too many {limit}; {remedy}")
}

fn first_fault(nodes: &[NodeReport]) -> Option<&(dyn core::error::Error + 'static)> {
    nodes.iter().find_map(|report| match &report.outcome {
        NodeOutcome::Failed(fault) | NodeOutcome::Unsent(fault) => Some(fault as _),
        NodeOutcome::Granted | NodeOutcome::Refused | NodeOutcome::Unanswered => None,
    })
}

/// The limit that an operation reached. See [`Limits`](crate::Limits).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LimitKind {
    /// Pending operations.
    Operations,
    /// Locks that are held, being acquired or awaiting cleanup.
    Locks,
    /// Pending extensions of one lock.
    Extensions,
}

impl fmt::Display for LimitKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Operations => "pending operations",
            Self::Locks => "locks held, being acquired or awaiting cleanup",
            Self::Extensions => "pending extensions of one lock",
        })
    }
}

/// The error returned when a lock could not be acquired.
///
/// `{}` formats it on one line. `{:#}` prints a summary and then one line per failed node.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AcquireError {
    /// The cause of the failure.
    pub kind: AcquireErrorKind,
    /// The resource names for display: escaped, in backticks and separated by commas.
    pub resource: String,
    /// The number of attempts made.
    pub attempts: u32,
    /// The duration of the operation.
    pub elapsed: Duration,
    /// Whether another guard of this client holds the lock. Ordinary acquires are not re-entrant.
    pub held_here: bool,
    /// The result of the last attempt on each node. Empty if no attempt was made.
    pub nodes: Vec<NodeReport>,
}

impl AcquireError {
    /// Creates an error for a request that was never sent.
    #[doc(hidden)]
    pub const fn new(kind: AcquireErrorKind, resource: String) -> Self {
        let (attempts, elapsed) = (0, Duration::ZERO);
        Self { kind, resource, attempts, elapsed, held_here: false, nodes: Vec::new() }
    }
}

/// The cause of an [`AcquireError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are self-explanatory")]
pub enum AcquireErrorKind {
    /// Another owner holds the lock: a quorum of nodes is available, but too few granted it.
    Contended,
    /// Too many nodes failed or timed out to form a quorum.
    NoQuorum,
    /// The lock's validity expired before the acquisition finished.
    TooSlow,
    /// The wait timed out. `last` is the reason that the last attempt failed.
    WaitOver { last: RoundLoss },
    /// The lock to [adopt](crate::AcquireRequest::adopt) has expired, was released or was already adopted.
    Gone,
    /// The caller cancelled the operation.
    Cancelled,
    /// A limit of the client was reached.
    LimitReached(LimitKind),
    /// The request is invalid. Nothing was sent.
    Invalid(InvalidArgument),
    /// The client is closed, its runtime has shut down, or it is being used in a forked child process.
    Closed,
    /// The operating system could not supply random bytes for the lock token. Nothing was sent.
    NoEntropy(String),
    /// An election was won with a fencing token that does not exceed `known`, the token of the candidate's
    /// previous term. A node has lost its counter and its clock is behind. The lock was released.
    StaleEpoch { known: Fence, granted: Fence },
    /// A re-entrant acquire found that its owner has lost the lock, and a guard for that lock still exists.
    Lost(LostReason),
    /// Never produced. Kept so that existing `match` arms compile.
    #[doc(hidden)]
    #[deprecated(note = "never produced; match `Contended` and `NoQuorum` instead")]
    Mixed,
}

impl AcquireErrorKind {
    /// Returns whether another owner held the lock, so that a longer wait may succeed.
    pub const fn is_contended(&self) -> bool {
        matches!(self, Self::Contended | Self::WaitOver { last: RoundLoss::Contended })
    }

    /// Returns whether the operation failed because too few nodes were available.
    pub const fn is_no_quorum(&self) -> bool {
        matches!(self, Self::NoQuorum | Self::WaitOver { last: RoundLoss::NoQuorum })
    }
}

impl From<RoundLoss> for AcquireErrorKind {
    fn from(loss: RoundLoss) -> Self {
        match loss {
            RoundLoss::Contended => Self::Contended,
            RoundLoss::NoQuorum => Self::NoQuorum,
            RoundLoss::TooSlow => Self::TooSlow,
            #[expect(deprecated, reason = "handles every variant")]
            RoundLoss::Mixed => Self::Mixed,
        }
    }
}

impl fmt::Display for RoundLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            #[expect(deprecated, reason = "handles every variant")]
            Self::Contended | Self::Mixed => "held by another owner",
            Self::NoQuorum => "no quorum: a majority of the nodes must be available",
            Self::TooSlow => {
                "the lock's validity expired during acquisition (slow nodes or a paused process); \
                 increase the TTL"
            }
        })
    }
}

const CLOSED: &str =
    "the client is closed, its runtime has shut down, or it is being used in a forked child process";
const WAIT_OVER: &str = "timed out waiting; ";

impl fmt::Display for AcquireErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            #[expect(deprecated, reason = "handles every variant")]
            Self::Contended | Self::Mixed => RoundLoss::Contended.fmt(f),
            Self::NoQuorum => RoundLoss::NoQuorum.fmt(f),
            Self::TooSlow => RoundLoss::TooSlow.fmt(f),
            Self::WaitOver { last } => write!(f, "{WAIT_OVER}{last}"),
            Self::Gone => f.write_str(
                "the lock no longer exists: it expired, was released or was already adopted, or this \
                 adoption ended it because too few nodes replied",
            ),
            Self::Cancelled => f.write_str("cancelled"),
            Self::LimitReached(limit) => write_limit(f, *limit),
            Self::Invalid(argument) => argument.fmt(f),
            Self::Closed => f.write_str(CLOSED),
            Self::Lost(reason) => write!(f, "the outer lock was lost: {reason}; drop its guards first"),
            Self::NoEntropy(detail) => write!(f, "cannot generate a random lock token: {detail}"),
            Self::StaleEpoch { known, granted } => write!(
                f,
                "fencing token {granted} does not exceed the previous term's {known}: a node lost its \
                 counter and its clock is behind; correct the node's clock"
            ),
        }
    }
}

/// Matches `Display`, so that an error returned from `main` is readable.
impl fmt::Debug for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "could not acquire {}: ", self.resource)?;
        if self.held_here {
            let is_over = matches!(self.kind, AcquireErrorKind::WaitOver { .. });
            write!(f, "{}held by another guard of this client", if is_over { WAIT_OVER } else { "" })?;
        } else {
            self.kind.fmt(f)?;
        }
        if self.attempts > 0 {
            let s = if self.attempts == 1 { "" } else { "s" };
            write!(f, " ({} attempt{s} in {})", self.attempts, Span(self.elapsed))?;
        }
        // The node reports would only repeat that the lock no longer exists.
        if self.kind == AcquireErrorKind::Gone {
            return Ok(());
        }
        let timed_out =
            self.kind.is_no_quorum() && self.nodes.iter().any(|node| node.outcome == NodeOutcome::Unanswered);
        let hint = if timed_out {
            "; if the nodes are slow or distant, increase the TTL or the node timeout"
        } else {
            ""
        };
        let round = if self.kind.is_contended() { Round::Contended } else { Round::Other };
        if f.alternate() {
            f.write_str(hint)?;
            write_nodes(f, &self.nodes, round)
        } else {
            write_nodes(f, &self.nodes, round)?;
            f.write_str(hint)
        }
    }
}

impl core::error::Error for AcquireError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        if let AcquireErrorKind::Lost(reason) = &self.kind {
            return Some(reason);
        }
        if let AcquireErrorKind::Invalid(argument) = &self.kind {
            return Some(argument);
        }
        first_fault(&self.nodes)
    }
}

/// The error returned when a lock could not be extended.
///
/// Unless the kind is [`Lost`](ExtendErrorKind::Lost) or [`Released`](ExtendErrorKind::Released), the lock
/// may still be held until its current deadline. `{:#}` prints one line per failed node.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendError {
    /// The cause of the failure.
    pub kind: ExtendErrorKind,
    /// The resource names for display: escaped, in backticks and separated by commas.
    pub resource: String,
    /// The duration of the operation.
    pub elapsed: Duration,
    /// The result on each node. Empty if nothing was sent.
    pub nodes: Vec<NodeReport>,
}

impl ExtendError {
    /// Creates an error for an extension that was never sent.
    #[doc(hidden)]
    pub const fn new(kind: ExtendErrorKind, resource: String) -> Self {
        Self { kind, resource, elapsed: Duration::ZERO, nodes: Vec::new() }
    }
}

/// The cause of an [`ExtendError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtendErrorKind {
    /// No quorum confirmed within the node timeout.
    NoQuorum,
    /// The lock is lost.
    Lost(LostReason),
    /// The lock was released.
    Released,
    /// The extension would exceed `max_hold` (R16).
    BeyondMaxHold,
    /// The caller cancelled the operation.
    Cancelled,
    /// A limit was reached.
    LimitReached(LimitKind),
    /// The TTL is invalid. Nothing was sent.
    Invalid(InvalidArgument),
    /// The client is closed, its runtime has shut down, or it is being used in a forked child process.
    Closed,
}

impl ExtendErrorKind {
    fn cause(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Lost(reason) => Some(reason),
            Self::Invalid(argument) => Some(argument),
            Self::NoQuorum
            | Self::Released
            | Self::BeyondMaxHold
            | Self::Cancelled
            | Self::LimitReached(_)
            | Self::Closed => None,
        }
    }
}

impl fmt::Display for ExtendErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum => f.write_str("no quorum: too few nodes confirmed the extension"),
            Self::Lost(reason) => write!(f, "the lock was lost: {reason}"),
            Self::Released => f.write_str("the lock was released"),
            Self::BeyondMaxHold => f.write_str(
                "the new TTL would exceed the lock's max_hold; use a shorter TTL or a longer max_hold",
            ),
            Self::Cancelled => f.write_str("cancelled"),
            Self::LimitReached(limit) => write_limit(f, *limit),
            Self::Invalid(argument) => argument.fmt(f),
            Self::Closed => f.write_str(CLOSED),
        }
    }
}

/// Matches `Display`, so that an error returned from `main` is readable.
impl fmt::Debug for ExtendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ExtendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "could not extend {}: {}", self.resource, self.kind)?;
        write_nodes(f, &self.nodes, Round::Extension)
    }
}

impl core::error::Error for ExtendError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        self.kind.cause().or_else(|| first_fault(&self.nodes))
    }
}

/// The error returned when [`Client::extend`](crate::Client::extend) rejects a call without sending anything.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtendRefused {
    /// The lock never existed, or it has ended and been cleaned up.
    UnknownLock,
    /// The lock exists but cannot be extended for this reason.
    Because(ExtendErrorKind),
}

impl fmt::Display for ExtendRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownLock => UnknownLock.fmt(f),
            Self::Because(kind) => kind.fmt(f),
        }
    }
}

impl core::error::Error for ExtendRefused {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::UnknownLock => Some(&UnknownLock),
            Self::Because(kind) => kind.cause(),
        }
    }
}

/// The error returned for a lock that never existed, or has ended and been cleaned up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownLock;

impl fmt::Display for UnknownLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("unknown lock: it never existed, or it has ended and been cleaned up")
    }
}

impl core::error::Error for UnknownLock {}

/// The error returned when a quorum of nodes cannot be reached (R27).
///
/// With several nodes, `{:#}` prints a summary and then one line per failed node.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectError {
    /// The number of nodes that are ready.
    pub ready: u8,
    /// The quorum size.
    pub needed: u8,
    /// Whether the operation timed out.
    pub timed_out: bool,
    /// Whether the client was closed or the operation was cancelled.
    pub closed: bool,
    /// The limit that caused the failure, if any.
    pub limit: Option<LimitKind>,
    /// The duration of the operation.
    pub elapsed: Duration,
    /// The nodes that are not ready, and why.
    pub nodes: Vec<NodeReport>,
}

impl ConnectError {
    /// Creates the error of a closed client whose quorum size is `needed`.
    #[doc(hidden)]
    pub fn closed(needed: u8) -> Self {
        let (ready, timed_out, elapsed, nodes) = (0, false, Duration::ZERO, Vec::new());
        Self { ready, needed, timed_out, closed: true, limit: None, elapsed, nodes }
    }
}

/// Matches `Display`, so that an error returned from `main` is readable.
impl fmt::Debug for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.closed {
            return f.write_str("the client was closed");
        }
        if let Some(limit) = self.limit {
            return write_limit(f, limit);
        }
        let unlisted = if let ([node], 1) = (self.nodes.as_slice(), self.needed) {
            // `Client::owner` also returns this error, for a node that may well be connected.
            let verb = if matches!(node.outcome, NodeOutcome::Unsent(_)) { "connect to" } else { "query" };
            write!(f, "cannot {verb} {node}")?;
            &[]
        } else {
            let total = usize::from(self.ready) + self.nodes.len();
            write!(f, "no quorum: {} of {total} nodes available, {} required", self.ready, self.needed)?;
            self.nodes.as_slice()
        };
        if self.timed_out {
            write!(f, " (gave up after {})", Span(self.elapsed))?;
        }
        write_nodes(f, unlisted, Round::Other)
    }
}

impl core::error::Error for ConnectError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        first_fault(&self.nodes)
    }
}

#[cfg(test)]
mod tests;

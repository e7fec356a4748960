//! Why an operation failed: one type per operation, each with what every node said.

mod by_token;

pub use by_token::{TokenError, TokenErrorKind};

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

/// Why a node cannot take part (now).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum NodeFault {
    /// Its connection is being made.
    Connecting,
    /// Nothing: it is ready. It was not asked, since too few others are.
    Unasked,
    /// Its name cannot be resolved.
    Unresolvable(String),
    /// Every address of its name refuses connections.
    Refused(String),
    /// Another error of the network, in the system's words.
    Io(String),
    /// The TLS handshake failed.
    Tls(String),
    /// No connection and handshake within the handshake timeout: it swallows packets, or is not what it should be
    /// (a TLS port taken for a plain one answers nothing).
    HandshakeTimeout(Duration),
    /// Replies are outstanding and not a byte came for so long.
    Silent(Duration),
    /// It closed the connection.
    Closed,
    /// It closed the connection before it said anything.
    ClosedInHandshake,
    /// It answered with something that is not RESP, or not what the command answers.
    Protocol(String),
    /// Its first bytes are no RESP at all.
    NotRedis(String),
    /// It answered with an error.
    Server(ServerError),
    /// It is a replica: its data is another server's.
    Replica,
    /// It is a sentinel, or in another way no independent node, in the server's word: KeyDB's `active-replica` holds what other
    /// servers grant.
    NotStandalone(String),
    /// It is in a cluster whose masters share the keys, and nothing sees to it that all locks are with one of them: a
    /// [`key_prefix`](crate::ConfigBuilder::key_prefix) with something in braces does.
    Sharded { masters: u32 },
    /// The login was refused.
    Login(ServerError),
    /// The database cannot be selected.
    Database(ServerError),
    /// It would not let its user release a lock, for lack of a right: none is set there until it would (R22).
    MissingRight(ServerError),
    /// The same server as another configured node, which counts (R24).
    Duplicate { of: Arc<str> },
}

impl NodeFault {
    /// Why a connection is gone: what the node said last where it closed it, else what the driver saw. `was_mute` is
    /// whether it had not said anything in its handshake.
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

    /// Whether trying again cannot help until somebody changes something (R9). A server that is about to start refuses
    /// connections, its name may not be known yet, and a replica is one until the next failover: none of these is final.
    pub fn is_fatal(&self) -> bool {
        if let Self::Server(error) = self {
            return error.is_fatal();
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
            Self::Duplicate { of } => write!(f, "duplicate node: this is the same server as {of}"),
        }
    }
}

impl core::error::Error for NodeFault {}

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

/// What one node said in the last round.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeOutcome {
    /// Yes.
    Granted,
    /// No: the key is held by another, or (to an extension) the token is not there.
    Refused,
    /// Not asked: it could not be reached.
    Unsent(NodeFault),
    /// Asked, and answered with a fault, or its connection broke.
    Failed(NodeFault),
    /// Asked, and no answer when the round was decided.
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

/// One node's part in an error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeReport {
    /// Which node.
    pub node: NodeId,
    /// Its address, without the password.
    pub address: Arc<str>,
    /// What it said.
    pub outcome: NodeOutcome,
    /// How long its answer took, or was waited for, from the start of the round.
    pub took: Option<Duration>,
    /// What stands in the way there, where it is known.
    pub holder: Option<Holder>,
    /// Under which name, where several were asked for.
    pub resource: Option<String>,
}

impl NodeReport {
    #[doc(hidden)]
    pub const fn new(node: NodeId, address: Arc<str>, outcome: NodeOutcome) -> Self {
        Self { node, address, outcome, took: None, holder: None, resource: None }
    }
}

/// What a node holds under the name of a lock that it refused.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum Holder {
    /// A lock that is held for so much longer at most, unless its owner extends it.
    Lock { remaining: Duration },
    /// A key without an expiry: no lock of ours. It stays until somebody removes it, as the owner of another library's lock may.
    NoExpiry,
    /// Gone by now.
    Gone,
}

impl Holder {
    /// Whether it stands in the way for longer than the other.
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

/// Which limit was reached; see [`Limits`](crate::Limits).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LimitKind {
    /// Pending operations.
    Operations,
    /// Locks that are held, attempted or being cleaned up.
    Locks,
    /// Unanswered extensions of one lock.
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

/// Why a lock was not acquired.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AcquireError {
    /// What kind of failure.
    pub kind: AcquireErrorKind,
    /// The resource, escaped where it is not printable; several are joined by commas.
    pub resource: String,
    /// How many attempts were made.
    pub attempts: u32,
    /// How long it took.
    pub elapsed: Duration,
    /// Whether the lock is held by this client itself: by another guard of the program.
    pub held_here: bool,
    /// What each node said in the last round; empty where no round was made.
    pub nodes: Vec<NodeReport>,
}

impl AcquireError {
    /// Nothing was asked of any node.
    #[doc(hidden)]
    pub const fn new(kind: AcquireErrorKind, resource: String) -> Self {
        let (attempts, elapsed) = (0, Duration::ZERO);
        Self { kind, resource, attempts, elapsed, held_here: false, nodes: Vec::new() }
    }
}

/// The kinds of [`AcquireError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "of fields whose names say all")]
pub enum AcquireErrorKind {
    /// Somebody else holds it: nodes refused, and enough are well for a quorum.
    Contended,
    /// So many nodes are faulty or silent that no quorum was left.
    NoQuorum,
    /// The answers came too late: no validity was left.
    TooSlow,
    /// The wait is over; the last round was lost for this reason.
    WaitOver { last: RoundLoss },
    /// The lock that was to be [adopted](crate::AcquireRequest::adopt) is not there any more: it has run out, was released, or somebody
    /// else has adopted it.
    Gone,
    /// The caller called it off.
    Cancelled,
    /// A limit of the client was reached.
    LimitReached(LimitKind),
    /// The request makes no sense; nothing was sent.
    Invalid(InvalidArgument),
    /// The client is closed, or this is a forked child of the process that made it.
    Closed,
    /// The operating system gave no entropy for a token, in its words; nothing was sent.
    NoEntropy(String),
    /// An election was won with a fence that does not exceed that of the candidate's last term, which is `known`: a node has lost its
    /// counter and its clock is behind. The lock was released.
    StaleEpoch { known: Fence, granted: Fence },
    /// Never produced. Kept so that existing `match` arms compile.
    #[doc(hidden)]
    #[deprecated(note = "never produced; match `Contended` and `NoQuorum` instead")]
    Mixed,
}

impl AcquireErrorKind {
    /// Whether somebody else was seen to hold the lock: waiting longer may help.
    pub const fn is_contended(&self) -> bool {
        matches!(self, Self::Contended | Self::WaitOver { last: RoundLoss::Contended })
    }

    /// Whether faults of nodes, not another owner, were the reason.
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
        }
    }
}

impl fmt::Display for RoundLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Contended => "held by another owner",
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
            Self::NoEntropy(detail) => write!(f, "cannot generate a random lock token: {detail}"),
            Self::StaleEpoch { known, granted } => write!(
                f,
                "fencing token {granted} does not exceed the previous term's {known}: a node lost its \
                 counter and its clock is behind; correct the node's clock"
            ),
        }
    }
}

/// The text: `main` prints this of an error that it returns.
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
        if let AcquireErrorKind::Invalid(argument) = &self.kind {
            return Some(argument);
        }
        first_fault(&self.nodes)
    }
}

/// Why a lock was not extended. Unless the kind is [`Lost`](ExtendErrorKind::Lost) or
/// [`Released`](ExtendErrorKind::Released) it may still be held, until the deadline in force.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendError {
    /// What kind of failure.
    pub kind: ExtendErrorKind,
    /// The resource, escaped where it is not printable; several are joined by commas.
    pub resource: String,
    /// How long it took.
    pub elapsed: Duration,
    /// What each node said; empty where nothing was sent.
    pub nodes: Vec<NodeReport>,
}

impl ExtendError {
    /// Nothing was asked of any node.
    #[doc(hidden)]
    pub const fn new(kind: ExtendErrorKind, resource: String) -> Self {
        Self { kind, resource, elapsed: Duration::ZERO, nodes: Vec::new() }
    }
}

/// The kinds of [`ExtendError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtendErrorKind {
    /// No quorum confirmed within the node timeout.
    NoQuorum,
    /// The lock is lost.
    Lost(LostReason),
    /// The lock was released.
    Released,
    /// The extension would reach beyond the end of `max_hold` (R16).
    BeyondMaxHold,
    /// The caller called it off.
    Cancelled,
    /// A limit was reached.
    LimitReached(LimitKind),
    /// The ttl makes no sense; nothing was sent.
    Invalid(InvalidArgument),
    /// The client is closed, or this is a forked child of the process that made it.
    Closed,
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

/// The text: `main` prints this of an error that it returns.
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

impl core::error::Error for ExtendError {}

/// Why [`Client::extend`](crate::Client::extend) sent nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtendRefused {
    /// No such lock, or it ended and its clean-up is done.
    UnknownLock,
    /// The reason, as an [`ExtendError`] would say it.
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

impl core::error::Error for ExtendRefused {}

/// There is no such lock, or it ended and its clean-up is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownLock;

impl fmt::Display for UnknownLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("unknown lock: it never existed, or it has ended and been cleaned up")
    }
}

impl core::error::Error for UnknownLock {}

/// Why no quorum of nodes could be connected (R27).
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectError {
    /// How many nodes are ready.
    pub ready: u8,
    /// How many are needed.
    pub needed: u8,
    /// Whether the connect timeout is why: some nodes were silent.
    pub timed_out: bool,
    /// Whether the client was closed, or the call cancelled, meanwhile.
    pub closed: bool,
    /// The limit that was reached, if that is why.
    pub limit: Option<LimitKind>,
    /// How long it took.
    pub elapsed: Duration,
    /// The nodes that are not ready, and why.
    pub nodes: Vec<NodeReport>,
}

impl ConnectError {
    /// The client was closed; `needed` nodes would be a quorum.
    #[doc(hidden)]
    pub fn closed(needed: u8) -> Self {
        let (ready, timed_out, elapsed, nodes) = (0, false, Duration::ZERO, Vec::new());
        Self { ready, needed, timed_out, closed: true, limit: None, elapsed, nodes }
    }
}

/// The text: `main` prints this of an error that it returns.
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

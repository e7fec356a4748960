//! What operations answer, in all adapters alike.

use alloc::string::String;
use alloc::sync::Arc;
use core::error::Error;
use core::fmt;
use core::time::Duration;
use redlock_core::{
    AcquireError, AcquireRequest, Config, ConfigError, ConnectError, LostReason, NodeId, NodeVote,
    ReleaseOutcome,
};

/// What a release has learnt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Released {
    /// What the nodes said.
    pub outcome: ReleaseOutcome,
}

impl Released {
    pub(super) const fn new(outcome: ReleaseOutcome) -> Self {
        Self { outcome }
    }

    /// Whether nothing of the lock is left that others have to wait for: it was deleted before its deadline, stays as it was to, or
    /// another handle still holds it.
    #[must_use]
    pub const fn is_clean(&self) -> bool {
        use ReleaseOutcome::{Kept, Released, StillShared};
        matches!(self.outcome, Released | Kept { .. } | StillShared)
    }
}

impl fmt::Display for Released {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.outcome.fmt(f)
    }
}

/// The lock had been lost before it was released: others may have held it while the work went on.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReleaseError {
    /// How. [`Closed`](LostReason::Closed) where the client was closed, which has released it, or where this is a forked child of the
    /// process that acquired it, and still has it.
    pub reason: LostReason,
    /// The resource, escaped where it is not printable; several are joined by commas.
    pub resource: String,
}

/// The text, as `main` prints it.
impl fmt::Debug for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} was lost before it was released: {}", self.resource, self.reason)
    }
}

impl Error for ReleaseError {}

/// How one node stands to a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Vote {
    /// Which node.
    pub node: NodeId,
    /// Its address, without the password.
    pub address: Arc<str>,
    /// How it stands.
    pub vote: NodeVote,
}

/// Why a client could not be made.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum BuildError {
    /// The configuration cannot be used.
    Config(ConfigError),
    /// No quorum of nodes could be connected.
    Connect(ConnectError),
    /// There is no runtime here that a client's driver could run in.
    NoRuntime(String),
    /// The operating system refused what a client needs: a thread, a descriptor.
    System(String),
    /// A node asks for TLS, which this build of the crate does not speak.
    TlsUnsupported {
        /// Its address, without the password.
        address: String,
    },
}

/// The text: `main` prints this of an error that it returns.
impl fmt::Debug for BuildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for BuildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(error) => error.fmt(f),
            Self::Connect(error) => error.fmt(f),
            Self::NoRuntime(detail) => f.write_str(detail),
            Self::System(detail) => write!(f, "cannot create the client: {detail}"),
            Self::TlsUnsupported { address } => {
                write!(
                    f,
                    "{address} requires TLS, but this build has no TLS support; enable the `tls` feature"
                )
            }
        }
    }
}

impl Error for BuildError {
    // The texts above are those of the errors inside; their sources are what is left to say.
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Config(error) => error.source(),
            Self::Connect(error) => error.source(),
            Self::NoRuntime(_) | Self::System(_) | Self::TlsUnsupported { .. } => None,
        }
    }
}

impl From<ConfigError> for BuildError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl From<ConnectError> for BuildError {
    fn from(error: ConnectError) -> Self {
        Self::Connect(error)
    }
}

/// Why what was done under a lock cannot be relied upon.
///
/// `R` is what the body returned; it is handed back wherever the body ran to its end.
#[non_exhaustive]
pub enum HoldError<R> {
    /// The body did not run.
    NotAcquired(AcquireError),
    /// The lock was lost while the body ran: others may have held it meanwhile.
    Lost {
        /// Why.
        reason: LostReason,
        /// What the body returned, if it ran to its end.
        output: Option<R>,
    },
}

/// For how long `hold` renews a lock at most where no other time was named: so that work that hangs does not keep it for ever.
pub const LONGEST_HOLD: Duration = Duration::from_secs(24 * 60 * 60);

/// The request of a `hold`: renewed while the body runs.
pub fn request_to_hold(request: AcquireRequest, config: &Config) -> AcquireRequest {
    let ttl = request.named_ttl().unwrap_or_else(|| config.default_ttl());
    if request.max_hold().is_some() { request } else { request.auto_renew(LONGEST_HOLD.max(ttl)) }
}

/// What `hold` answers after the body ran to its end: `lost` is how the lock stood then, `released` what its release said. What was
/// done while the lock was held is good, whether it could be released or not: that is told as an event.
///
/// # Errors
///
/// See [`HoldError`].
pub fn settle<R>(
    output: R,
    lost: Option<LostReason>,
    released: Result<Released, ReleaseError>,
) -> Result<R, HoldError<R>> {
    // That its keys were gone before the deadline shows only now; others may have had it while the body ran.
    let was_gone = released.err().map(|error| error.reason).filter(|reason| *reason == LostReason::TokenGone);
    match lost.or(was_gone) {
        Some(reason) => Err(HoldError::Lost { reason, output: Some(output) }),
        None => Ok(output),
    }
}

impl<R> HoldError<R> {
    /// What the body returned, if it ran to its end.
    #[must_use]
    pub fn into_output(self) -> Option<R> {
        match self {
            Self::NotAcquired(_) => None,
            Self::Lost { output, .. } => output,
        }
    }
}

impl<R> fmt::Display for HoldError<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAcquired(error) => error.fmt(f),
            Self::Lost { reason, .. } => write!(f, "the lock was lost: {reason}"),
        }
    }
}

/// The text, as `main` prints it.
impl<R> fmt::Debug for HoldError<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<R> Error for HoldError<R> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::NotAcquired(error) => error.source(),
            Self::Lost { .. } => None,
        }
    }
}

impl<R> From<AcquireError> for HoldError<R> {
    fn from(error: AcquireError) -> Self {
        Self::NotAcquired(error)
    }
}

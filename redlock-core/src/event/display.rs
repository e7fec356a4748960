//! The text of each event.

use super::Event;
use crate::text::Span;
use core::fmt;
use core::time::Duration;

/// Writes one line for a log, without passwords or lock tokens. The wording may change.
///
/// The line starts with the event's [node](Event::node) or [lock](Event::lock), if any. `{:#}`
/// omits both, so that you can write an address or a resource name instead.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !f.alternate() {
            if let Some(node) = self.node() {
                write!(f, "node {}: ", node.index())?;
            }
            if let Some(lock) = self.lock() {
                write!(f, "{lock:?}: ")?;
            }
        }

        match self {
            Self::Acquired {
                fence: Some(fence), ..
            } => write!(f, "acquired with fencing token {fence}"),
            Self::Acquired { fence: None, .. } => f.write_str("acquired"),
            Self::AcquireFailed { error, .. } => write!(f, "{error}"),
            Self::AttemptLost { attempts, loss, .. } => {
                write!(f, "attempt {attempts} failed, retrying: {loss}")
            }
            Self::HolderSeen { remaining, .. } => {
                write!(
                    f,
                    "waiting for a holder whose lock expires in {}",
                    Span(*remaining)
                )
            }
            Self::HeldHere { .. } => {
                f.write_str("waiting for a lock that this client already holds")
            }
            Self::WaitCauseChanged { error, .. } => write!(f, "still waiting: {error}"),

            Self::Extended { .. } => f.write_str("extended"),
            Self::ExtendFailed { error, .. } => write!(f, "{error}"),
            Self::Released { outcome, .. } => write!(f, "{outcome}"),
            Self::Renewed { confirmed, .. } => {
                write!(
                    f,
                    "renewed; {confirmed} of the nodes confirmed the lock within the last TTL"
                )
            }
            Self::RenewalFailed { error, .. } => write!(f, "renewal failed, retrying: {error}"),
            Self::DeadlineMoved { .. } => f.write_str("the deadline changed"),
            Self::Expiring { .. } => f.write_str("about to expire"),
            Self::Lost { reason, .. } => write!(f, "lost: {reason}"),
            Self::Repaired { .. } => f.write_str("restored the lock's missing key"),
            Self::AliasSuspected { .. } => {
                f.write_str("appears to be the same server as another node")
            }

            Self::NodeUp { .. } => f.write_str("connected"),
            Self::NodeDown { fault, .. } => write!(f, "{fault}"),
            Self::IdentityUnknown { .. } => f.write_str(
                "reports no run ID, so restarts cannot be detected; allow the INFO command",
            ),
            Self::QueueUnavailable { fault, .. } => {
                write!(f, "cannot use the wait queue, polling instead: {fault}")
            }
            Self::NodeExcluded { fault, .. } => {
                write!(
                    f,
                    "rejects the lock, which therefore tolerates fewer failures: {fault}"
                )
            }
            Self::NodeRestarted { .. } => f.write_str("the server restarted or failed over"),
            Self::NodeQuarantined { left, .. } => Quarantined(*left).fmt(f),
            Self::GrantsDelayed { fault, .. } => write!(f, "{fault}"),
            Self::QuarantineOver { .. } => f.write_str("the restart guard has ended"),
            Self::ClockStepped { by, is_forward, .. } => {
                let (direction, effect) = if *is_forward {
                    ("forward", "early")
                } else {
                    ("back", "late")
                };
                write!(
                    f,
                    "the clock jumped {direction} by {}, so locks expire {effect}",
                    Span(*by)
                )
            }
            Self::CredentialsRejected { fault, .. } => {
                write!(f, "new credentials rejected: {fault}")
            }
            Self::DefaultTtlTooShort { ttl, .. } => {
                write!(
                    f,
                    "a Sentinel failover outlasts the default TTL of {}; set a longer TTL",
                    Span(*ttl)
                )
            }
            Self::SentinelSubscribeFailed { fault, .. } => {
                write!(
                    f,
                    "cannot subscribe to a Sentinel, so a planned failover can give a lock two \
                     holders: {fault}"
                )
            }

            Self::Connected { .. } => f.write_str("connected to a quorum of nodes"),
            Self::ConnectFailed { error, .. }
            | Self::HolderTold {
                holder: Err(error), ..
            } => {
                write!(f, "{error}")
            }
            Self::HolderTold {
                holder: Ok(None), ..
            } => f.write_str("the lock has no holder"),
            Self::HolderTold {
                holder: Ok(Some(_)),
                ..
            } => f.write_str("the lock has a holder"),
            Self::ExtendedByToken { result: Ok(_), .. } => f.write_str("extended a detached lock"),
            Self::ReleasedByToken { result: Ok(_), .. } => f.write_str("released a detached lock"),
            Self::ExtendedByToken {
                result: Err(error), ..
            }
            | Self::ReleasedByToken {
                result: Err(error), ..
            } => {
                write!(f, "{error}")
            }
            Self::Closed => f.write_str("the client is closed"),
        }
    }
}

/// Describes a quarantine of any cause, with the time that is left.
pub(crate) struct Quarantined(pub(crate) Duration);

impl fmt::Display for Quarantined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the server may have lost locks in a restart, a promotion or an eviction; the restart \
             guard ignores it for another {}",
            Span(self.0)
        )
    }
}

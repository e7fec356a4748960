//! Items that every adapter re-exports, so that applications need only one dependency.

pub use crate::{BuildError, Clock, Expiring, HoldError, LONGEST_HOLD, ReleaseError, Released, Vote};
pub use redlock_core::{
    AcquireError, AcquireErrorKind, Address, AddressError, Config, ConfigError, ConnectError,
    DisconnectReason, Drift, Endpoint, ErrorCode, Event, ExtendError, ExtendErrorKind, Fence, Holder,
    Instant, InvalidArgument, LimitKind, Limits, LockId, LostReason, Node, NodeFault, NodeId, NodeOutcome,
    NodeReport, NodeState, NodeStatus, NodeVote, Owner, ReleaseOutcome, RoundLoss, ServerError, TokenError,
    TokenErrorKind, parse_list,
};

//! Items that every adapter re-exports, so that applications need only one dependency.

pub use crate::{BuildError, Clock, Expiring, HoldError, LONGEST_HOLD, ReleaseError, Released, Vote};
#[expect(deprecated, reason = "re-exported for compatibility")]
pub use redlock_core::NameFault;
pub use redlock_core::{
    AcquireError, AcquireErrorKind, Address, AddressError, AddressErrorKind, AddressPart, Config,
    ConfigError, ConnectError, DisconnectReason, Drift, Endpoint, ErrorCode, Event, ExtendError,
    ExtendErrorKind, Fence, Holder, Instant, InvalidArgument, LimitKind, Limits, ListFormat, LockId,
    LostReason, Node, NodeFault, NodeId, NodeOutcome, NodeReport, NodeState, NodeStatus, NodeVote, Owner,
    ReleaseOutcome, RoundLoss, SentinelFault, ServerError, TokenError, TokenErrorKind, parse_list,
    parse_nodes_file,
};

//! The state of a client's locks, nodes and timers.

pub use crate::client::{LockView, NodeState, NodeStatus};
pub use crate::event::{NodeVote, Owner};
pub use crate::node::VoteCounts;
pub use crate::time::TimeoutReason;

//! Deterministic simulation: whole clients, as shipped, against simulated nodes, in virtual time, from one seed.
//!
//! A run has two phases. In the first everything goes wrong that the assumptions allow: connections are cut at any byte,
//! stranded with commands in them, half-open, far and near; nodes are stopped, paused, restarted with their memory, run out of it,
//! lose it and stay away for the longest ttl; clocks are slewed; clients are paused for longer than the ttl, crash, cancel. Then
//! all is healed, and what was asked for must be answered, everybody must get the lock, and in the end no node may hold a key.
//!
//! The oracle looks after every step, and sees what users see: a lock is held where a guard says so. What breaks an assumption
//! on purpose ([`Breakage`]) must make it cry: that is tested beside it.

mod coverage;
mod dice;
mod election;
mod liveness;
mod oracle;
mod plan;
mod queue;
mod scenario;
mod sent;
mod timeline;

pub use coverage::{BRANCHES, Coverage};
pub use dice::Dice;
pub use plan::Breakage;
pub use scenario::{Outcome, run};
pub use timeline::{Lane, Timeline};

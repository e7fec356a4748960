//! Deterministic simulation of complete clients and simulated nodes in virtual time. A seed decides each run.
//!
//! The general scenario first injects the faults that the algorithm tolerates:
//!
//! - Connections are slow, half-open, cut at any byte, or deliver commands late.
//! - Nodes stop, pause, reject commands, or lose data and delay their restart.
//! - Notifications are lost, duplicated or delayed, and queue scripts fail.
//! - Clocks drift. Clients pause, crash and cancel.
//!
//! It then removes the faults. Every operation must complete, every client must get the lock, and no lock key
//! may remain. The queue scenario has fewer faults, and also checks the order and timing of grants.
//!
//! An oracle checks every step, using the guards and events that callers see. Tests confirm that it detects
//! each deliberately broken assumption ([`Breakage`]).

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

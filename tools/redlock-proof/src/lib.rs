//! Model checking, simulation and fuzzing of `redlock-core`.
//!
//! The model check runs the shipped [`Claim`](redlock_core::internals::machine::Claim) state
//! machine. The harness plays the engine, the network and the servers, and explores every order of
//! events within the bounds of a [`Model`](model::Model). The [properties](model::Property) must
//! hold in every reachable state. Each model also lists events that must be reachable, so that it
//! cannot pass vacuously.
//!
//! The bounds are small: two clients, three nodes, a few clock ticks and a few faults. The harness
//! itself is tested with injected [faults](model::Fault), each of which it must detect.
//!
//! ```text
//! cargo model              all models, with the bounds that CI uses
//! cargo model --deep       larger bounds; takes minutes
//! cargo model extend       models by name
//! cargo model --faults     a counterexample for each injected fault
//! ```
#![forbid(unsafe_code)]
#![allow(
    clippy::indexing_slicing,
    reason = "arrays have fixed sizes, so a wrong index is a bug that must stop the checker"
)]
#![expect(
    clippy::exhaustive_enums,
    reason = "not published; a check has to see every variant"
)]

pub mod fuzz;
pub mod model;
pub mod simulate;

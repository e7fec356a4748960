//! The engine, step by step: every rule of the design with the calls and the literal bytes that show it.
//!
//! Virtual time only. A test's name begins with the rule (`r7_…`, see `redlock_core::protocol`) or the line of the calling
//! contract (`c4_…`) that it is for.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    clippy::wildcard_enum_match_arm,
    clippy::std_instead_of_core,
    clippy::std_instead_of_alloc,
    reason = "a test"
)]
#![allow(dead_code, reason = "the bench has more than each test needs")]

mod acquire;
mod at_least;
mod backlog;
mod batch;
mod bench;
mod by_token;
mod cases;
mod cleanup;
mod clock;
mod clustered;
mod complete;
mod connect;
mod connection;
mod contention;
mod contract;
mod deployment;
mod digest;
mod ending;
mod extend;
mod fairness;
mod fence;
mod handed_on;
mod handshake;
mod loss;
mod machine;
mod minority;
mod mutants;
mod overload;
mod pause;
mod queue;
mod random;
mod release;
mod renew;
mod replace;
mod replicas;
mod restart_guard;
mod retry;
mod rights;
mod secrets;
mod several;
mod shared;
mod waiter;

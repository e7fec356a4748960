//! Tests on in-memory nodes in paused time, where only the order of events determines the result.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    clippy::wildcard_enum_match_arm,
    missing_docs,
    reason = "a test may fail by panicking"
)]

mod batching;
mod cancel;
mod connect;
mod election;
mod harness;
mod hold;
mod latency;
mod loss;
mod many;
mod partial_io;
mod reentrant;
mod repeatable;
mod shutdown;
mod time;
mod topology;
mod transfer;
mod wait_cause;

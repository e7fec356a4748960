//! The `redlock` command, run as a user runs it, against simulated nodes in this process.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "tests: a panic is how they fail, and what they time is the command, not a lock"
)]

mod check;
mod check_servers;
#[path = "../../../redlock-blocking/tests/suite/cluster.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    missing_docs,
    clippy::print_stderr,
    clippy::wildcard_enum_match_arm,
    clippy::std_instead_of_core,
    clippy::std_instead_of_alloc,
    reason = "shared with the behaviours, which need other parts of it"
)]
mod cluster;
mod cron;
mod demo;
mod list;
mod loss;
mod nodes;
mod outlive;
#[path = "../../../redlock-blocking/tests/suite/proxy.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    clippy::std_instead_of_core,
    clippy::std_instead_of_alloc,
    reason = "shared with the behaviours, which need other parts of it"
)]
mod proxy;
mod run;
mod status;
mod support;
mod tls;
mod token;
mod unlock;

// What `cluster` takes from whoever includes it.
use support::{until as eventually, within};

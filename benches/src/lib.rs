//! Measures `redlock-core` without I/O. `compare/` measures the adapters against real servers.

mod harness;

pub use harness::{Dialect, Harness};

//! Compiles the Rust examples in the Markdown documentation as doctests.
//!
//! A published crate cannot include files from outside its own directory, so the pages are included
//! here. Most examples only define a function; `tests/examples/` calls those that have a check.

#![cfg(doctest)]

#[doc = include_str!("../../../README.md")]
mod readme {}
#[doc = include_str!("../../../docs/alternatives.md")]
mod alternatives {}
#[doc = include_str!("../../../docs/configuration.md")]
mod configuration {}
#[doc = include_str!("../../../docs/fencing.md")]
mod fencing {}
#[doc = include_str!("../../../docs/lock-lifetime.md")]
mod lock_lifetime {}
#[doc = include_str!("../../../docs/lock-types.md")]
mod lock_types {}
#[doc = include_str!("../../../docs/own-loop.md")]
mod own_loop {}
#[doc = include_str!("../../../docs/services.md")]
mod services {}
#[doc = include_str!("../../../docs/testing-your-code.md")]
mod testing_your_code {}
#[doc = include_str!("../../../docs/tutorial.md")]
mod tutorial {}
#[doc = include_str!("../../../redlock-async-std/README.md")]
mod async_std_readme {}
#[doc = include_str!("../../../redlock-blocking/README.md")]
mod blocking_readme {}
#[doc = include_str!("../../../redlock-core/GUIDE.md")]
mod core_guide {}
#[doc = include_str!("../../../redlock-tokio/README.md")]
mod tokio_readme {}

//! Compiles the Rust examples in the Markdown documentation as doctests.
//!
//! A published crate cannot include files from outside its own directory, so the pages are included here.

#![cfg(doctest)]

#[doc = include_str!("../../../README.md")]
mod readme {}
#[doc = include_str!("../../../docs/alternatives.md")]
mod alternatives {}
#[doc = include_str!("../../../docs/cluster.md")]
mod cluster {}
#[doc = include_str!("../../../docs/configuration.md")]
mod configuration {}
#[doc = include_str!("../../../docs/elections.md")]
mod elections {}
#[doc = include_str!("../../../docs/fencing.md")]
mod fencing {}
#[doc = include_str!("../../../docs/lock-lifetime.md")]
mod lock_lifetime {}
#[doc = include_str!("../../../docs/own-loop.md")]
mod own_loop {}
#[doc = include_str!("../../../docs/reentrant-locks.md")]
mod reentrant_locks {}
#[doc = include_str!("../../../docs/replicas.md")]
mod replicas {}
#[doc = include_str!("../../../docs/semaphores.md")]
mod semaphores {}
#[doc = include_str!("../../../docs/server-setup.md")]
mod server_setup {}
#[doc = include_str!("../../../docs/services.md")]
mod services {}
#[doc = include_str!("../../../docs/sentinel.md")]
mod sentinel {}
#[doc = include_str!("../../../docs/shared-locks.md")]
mod shared_locks {}
#[doc = include_str!("../../../docs/testing-your-code.md")]
mod testing_your_code {}
#[doc = include_str!("../../../docs/tls.md")]
mod tls {}
#[doc = include_str!("../../../docs/topologies.md")]
mod topologies {}
#[doc = include_str!("../../../docs/transports.md")]
mod transports {}
#[doc = include_str!("../../../docs/troubleshooting.md")]
mod troubleshooting {}
#[doc = include_str!("../../../docs/waiting.md")]
mod waiting {}
#[doc = include_str!("../../../redlock-async-std/README.md")]
mod async_std_readme {}
#[doc = include_str!("../../../redlock-blocking/README.md")]
mod blocking_readme {}
#[doc = include_str!("../../../redlock-core/GUIDE.md")]
mod core_guide {}
#[doc = include_str!("../../../redlock-tokio/README.md")]
mod tokio_readme {}

//! Distributed locks for threads: Redlock over independent Redis or Valkey nodes, without async and without a runtime.
//!
//! ```no_run
//! use core::time::Duration;
//! use redlock_blocking::Redlock;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let redlock = Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])?;
//! let guard = redlock.acquire("lock:invoice:42").ttl(Duration::from_secs(10)).wait(Duration::from_secs(5)).lock()?;
//! // Nobody else who asks a majority of these nodes holds `lock:invoice:42` while this is true:
//! assert!(guard.is_held());
//! guard.release()?;
//! # Ok(()) }
//! ```
//!
//! Work has its lock renewed for as long as it takes, and hears when it is lost all the same:
//!
//! ```no_run
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_blocking::Redlock::connect(["redis://10.0.0.1"])?;
//! let rows = redlock.acquire("import").hold(|guard| {
//!     let mut rows = 0;
//!     while guard.is_held() && rows < 1_000_000 {
//!         rows += 1;
//!     }
//!     rows
//! })?;
//! # Ok(()) }
//! ```
//!
//! What is to be done once in a period, however many hosts try at about the same time, keeps its lock for so long, also when
//! it is done sooner:
//!
//! ```no_run
//! # use core::time::Duration;
//! # fn send_invoices() {}
//! # fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_blocking::Redlock::connect(["redis://10.0.0.1"])?;
//! let an_hour = Duration::from_secs(3600);
//! match redlock.try_acquire("invoices-of-the-night").at_least(an_hour).auto_renew(an_hour * 5).lock() {
//!     Ok(_guard) => send_invoices(),
//!     Err(error) if error.kind.is_contended() => println!("another host does it, or has done it"),
//!     Err(error) => return Err(error.into()),
//! }
//! # Ok(()) }
//! ```
//!
//! A lock that one process takes and another works under, or gives back, is handed on by a token: of several who try it one
//! gets the lock.
//!
//! ```no_run
//! # fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_blocking::Redlock::connect(["redis://10.0.0.1"])?;
//! let guard = redlock.acquire("order:42").ttl(core::time::Duration::from_secs(60)).lock()?;
//! let token = guard.detach()?; // a text, to be sent along with the job
//! // … in the process that does it, before the ttl is over:
//! let guard = redlock.adopt(&token).lock()?;
//! # Ok(()) }
//! ```
//!
//! One of several places, whichever is free first, and who has another one:
//!
//! ```no_run
//! # fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_blocking::Redlock::connect(["redis://10.0.0.1"])?;
//! let gpu = redlock.acquire_any(["gpu:0", "gpu:1", "gpu:2"]).lock()?;
//! println!("works on {}", gpu.resource());
//! if let Some(owner) = redlock.holder("gpu:0")? {
//!     println!("gpu:0 is held by {} for {:?} more", owner.name.as_deref().unwrap_or("somebody"), owner.remaining);
//! }
//! # Ok(()) }
//! ```
//!
//! Credentials that change while the program runs are told to the client. No lock is lost by that:
//!
//! ```no_run
//! # fn rotated(redlock: &redlock_blocking::Redlock, secret: &str) {
//! redlock.set_credentials("locks", secret);
//! # }
//! ```
//!
//! # How it works
//!
//! A client has one thread of its own, which reads from its sockets and keeps its timers. Whoever starts an operation writes
//! its bytes to the sockets himself (what many start at once is written together), then sleeps until the answer is there, or,
//! where the client's thread has stood aside for him, reads it himself. Callbacks ([`Guard::on_lost`], [`Guard::on_expiring`]) run on a thread that is started for the first
//! of them, so that they may block, and may call into the client.
//!
//! - Dropping a [`Guard`] hands its release to the sockets without waiting for answers: a process that ends right after has
//!   released. [`Guard::release`] waits, and says what it has learnt.
//! - The clock counts the time that the machine is suspended, and on Linux no time service changes its rate: see
//!   [`SystemClock`]. Where there is none that counts a suspend, a lock that ran out in one is believed in until the difference is
//!   made up there. [`Builder::clock`] takes another.
//! - The client, its guards and their drops do nothing in a forked child: there all is closed, and no lock is held.
//! - `rediss://` needs the feature `tls` (rustls with `ring`), `tls-aws-lc-rs`, or `tls-no-provider` for cryptography of your
//!   own; without one such an address is refused when a client is built. It trusts what the system trusts. For an authority of
//!   your own, Mozilla's (feature `tls-webpki-roots`), a client certificate or another server name, give the builder a `Tls`.
//!   The handshake is a part of the handshake timeout.
//!
//! # Tests without a server
//!
//! Simulated nodes behind real sockets come with `redlock-sim`:
//!
//! ```
//! use redlock_blocking::Redlock;
//! use redlock_sim::{Dialect, Server, TcpNode};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let nodes: Vec<TcpNode> =
//!     (0..3).map(|seed| TcpNode::start(Server::new(Dialect::Valkey9, seed))).collect::<Result<_, _>>()?;
//! let redlock = Redlock::connect(nodes.iter().map(|node| format!("redis://{}", node.addr())))?;
//! let guard = redlock.acquire("door").lock()?;
//! // A majority has granted it by now; the others may still be on their way.
//! let granted = nodes.iter().filter(|node| node.with(|server, now| server.value(b"door", now)).is_some());
//! assert!(granted.count() >= 2);
//! assert!(guard.release()?.is_clean());
//! # Ok(()) }
//! ```
//!
//! What Redlock guarantees, and what it does not, is said in [`redlock_core`].
#![forbid(unsafe_code)]

extern crate alloc;

mod acquire;
mod driver;
mod election;
mod events;
mod guard;
mod redlock;
mod wait;

pub use acquire::Acquire;
pub use election::Election;
pub use events::Events;
pub use guard::Guard;
pub use redlock::{Builder, Redlock};
#[doc(inline)]
pub use redlock_adapter::SystemClock;

pub use redlock_adapter::names::*;
#[cfg(feature = "tls-no-provider")]
#[doc(no_inline)]
pub use redlock_tls::{Tls, TlsBuilder, TlsError};

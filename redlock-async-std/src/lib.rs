//! Distributed locks for async-std and smol: Redlock over independent Redis or Valkey nodes.
//!
//! async-std was discontinued by its authors in 2025, and names smol as its successor; it was made of smol's parts. So is
//! this crate, of [`async_io`]: it works under smol's executors and async-std's alike, and under any other,
//! without depending on one. What is written against async-std today goes on to work once its executor is replaced.
//!
//! ```no_run
//! use core::time::Duration;
//! use redlock_async_std::Redlock;
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let redlock = Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]).await?;
//! let guard = redlock.acquire("lock:invoice:42").ttl(Duration::from_secs(10)).wait(Duration::from_secs(5)).await?;
//! // Nobody else who asks a majority of these nodes holds `lock:invoice:42` while this is true:
//! assert!(guard.is_held());
//! guard.release().await?;
//! # Ok(()) }
//! ```
//!
//! Work has its lock renewed for as long as it takes, and is stopped at its next await when that is lost all the same:
//!
//! ```no_run
//! # async fn import() -> u64 { 0 }
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_async_std::Redlock::connect(["redis://10.0.0.1"]).await?;
//! let rows = redlock.acquire("import").hold(async |_guard| import().await).await?;
//! # Ok(()) }
//! ```
//!
//! What is to be done once in a period, however many hosts try at about the same time, keeps its lock for so long, also when
//! it is done sooner:
//!
//! ```no_run
//! # use core::time::Duration;
//! # async fn send_invoices() {}
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_async_std::Redlock::connect(["redis://10.0.0.1"]).await?;
//! let an_hour = Duration::from_secs(3600);
//! match redlock.try_acquire("invoices-of-the-night").at_least(an_hour).auto_renew(an_hour * 5).await {
//!     Ok(_guard) => send_invoices().await,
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
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_async_std::Redlock::connect(["redis://10.0.0.1"]).await?;
//! let guard = redlock.acquire("order:42").ttl(core::time::Duration::from_secs(60)).await?;
//! let token = guard.detach()?; // a text, to be sent along with the job
//! // … in the process that does it, before the ttl is over:
//! let guard = redlock.adopt(&token).await?;
//! # Ok(()) }
//! ```
//!
//! One of several places, whichever is free first, and who has another one:
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let redlock = redlock_async_std::Redlock::connect(["redis://10.0.0.1"]).await?;
//! let gpu = redlock.acquire_any(["gpu:0", "gpu:1", "gpu:2"]).await?;
//! println!("works on {}", gpu.resource());
//! if let Some(owner) = redlock.holder("gpu:0").await? {
//!     println!("gpu:0 is held by {} for {:?} more", owner.name.as_deref().unwrap_or("somebody"), owner.remaining);
//! }
//! # Ok(()) }
//! ```
//!
//! Credentials that change while the program runs are told to the client. No lock is lost by that:
//!
//! ```no_run
//! # fn rotated(redlock: &redlock_async_std::Redlock, secret: &str) {
//! redlock.set_credentials("locks", secret);
//! # }
//! ```
//!
//! A guard is gone once it is released:
//!
//! ```compile_fail,E0382
//! # async fn run(guard: redlock_async_std::Guard) -> Result<(), Box<dyn std::error::Error>> {
//! guard.release().await?;
//! assert!(!guard.is_held());
//! # Ok(()) }
//! ```
//!
//! # How it works
//!
//! A client has one thread of its own, on which its driver reads from the sockets and keeps the timers: so that it needs no
//! executor, and outlives whichever it is used from. Each answer then comes with a switch from that thread to yours. Where
//! one executor serves the whole program, have it run the driver: what is read there is awaited there, which takes half the
//! processor time for one operation at a time. Then nothing may block that executor: while its threads are blocked no lock is
//! renewed, and who blocks one to wait for a lock waits for ever.
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let redlock = redlock_async_std::Redlock::builder()
//!     .node("redis://10.0.0.1")
//!     .spawn_with(|driver| smol::spawn(driver).detach())
//!     .connect()
//!     .await?;
//! # Ok(()) }
//! ```
//!
//! Whoever starts an operation, on whichever thread, writes its bytes to the sockets himself, and then waits for the answer.
//! Where many operations are under way, they leave their bytes to the driver, which writes those of all at once.
//!
//! | what | where | what happens |
//! | --- | --- | --- |
//! | a client is made | anywhere | its driver gets a thread |
//! | a guard is dropped | anywhere: another executor, a plain thread, while a panic unwinds | the release is handed to the sockets at once; nothing blocks or panics |
//! | a pending operation is dropped | a timeout, a race, a cancelled task | it is called off; a lock that it got, or may have got, is released |
//! | the executor of [`spawn_with`](Builder::spawn_with) ends | while locks are held | the client is closed: its locks are [lost](LostReason::Closed), and everyone who waits elsewhere gets an answer. Nobody else has such a lock before its guard is dropped, or its ttl is over |
//!
//! Each asynchronous method says what dropping it does, under *Cancel safety*.
//!
//! Callbacks ([`Guard::on_lost`], [`Guard::on_expiring`]) run on a thread that is started for the first of them, so that
//! they may block, and may call into the client.
//!
//! # Time
//!
//! The clock counts the time that the machine is suspended, and on Linux no time service changes its rate: see [`SystemClock`].
//! Where there is none that counts a suspend, a lock that ran out in one is believed in until the difference is made up there.
//! The timers do not count a suspend anywhere; while there is anything to do, the driver sleeps a second at most before it reads
//! the clock again.
//!
//! # TLS
//!
//! `rediss://` needs the feature `tls` (rustls with `ring`), `tls-aws-lc-rs`, or `tls-no-provider` for cryptography of your
//! own; without one, and without [`Builder::tls`], such an address is refused when a client is built. It trusts what the
//! system trusts. For an authority of your own, Mozilla's (feature `tls-webpki-roots`), a client certificate or another
//! server name, give the builder a [`redlock_tls::Tls`](https://docs.rs/redlock-tls). The handshake is a part of the handshake
//! timeout.
//!
//! What Redlock guarantees, and what it does not, is said in [`redlock_core`].
#![forbid(unsafe_code)]

extern crate alloc;

mod runtime;
mod socket;

#[doc(inline)]
pub use redlock_adapter::SystemClock;
pub use runtime::AsyncIo;

pub use redlock_adapter::names::*;
#[doc(inline)]
pub use redlock_adapter::task::{
    Acquire, Acquiring, BoxFuture, Election, Events, Guard, Lost, Runtime, Secure, Socket, Transport,
};
#[cfg(feature = "tls-no-provider")]
#[doc(no_inline)]
pub use redlock_tls::{Tls, TlsBuilder, TlsError};

// The methods are in another crate, whose names the search does not know.
/// A client of N nodes.
#[doc(alias(
    "acquire",
    "acquire_all",
    "builder",
    "close",
    "connect",
    "elect",
    "events",
    "nodes",
    "try_acquire"
))]
pub type Redlock = redlock_adapter::task::Redlock<AsyncIo>;
/// Makes a [`Redlock`].
#[doc(alias(
    "client_name",
    "clock",
    "connect_lazy",
    "connect_timeout",
    "default_ttl",
    "default_wait",
    "drift"
))]
#[doc(alias(
    "fence_retention",
    "handshake_timeout",
    "key_prefix",
    "limits",
    "node",
    "node_timeout",
    "retry_delay"
))]
#[doc(alias("spawn_with", "tls", "transport", "wake_ups", "watch_clocks"))]
pub type Builder = redlock_adapter::task::Builder<AsyncIo>;

// What users rely on without saying so.
const _: () = {
    const fn shared<T: Clone + Send + Sync + 'static>() {}
    const fn unwinds<T: core::panic::UnwindSafe + core::panic::RefUnwindSafe>() {}
    shared::<Redlock>();
    unwinds::<Redlock>();
    unwinds::<Guard>();
    unwinds::<Events>();
    unwinds::<Election>();
};

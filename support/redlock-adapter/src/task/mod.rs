//! The async client, generic over its runtime.
//!
//! An adapter crate implements [`Runtime`] and [`Transport`]. It re-exports [`Redlock`], [`Acquire`],
//! [`Guard`], [`Election`] and [`Events`].
//!
//! Each client has one driver future that reads replies and runs timers. Callers write their commands
//! directly to the sockets; under load, the driver batches the writes. If the driver is dropped, the client
//! closes and all pending operations complete.

mod acquire;
mod client;
mod drive;
mod election;
mod events;
mod guard;
mod reentrant;
mod setup;

use crate::io::dial::{on_a_thread, resolve};
use crate::system::environment::{Clock, Entropy, Process};
use crate::system::{SystemClock, SystemProcess};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::future::Future;
use core::net::SocketAddr;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::io;

pub use crate::io::connections::Connections;
pub(crate) use crate::io::foreign::caught;
pub use acquire::{Acquire, Acquiring};
pub use client::{Builder, Redlock};
pub use election::Election;
pub use events::Events;
pub use guard::{Guard, Lost};
pub use reentrant::Reentrant;
#[doc(hidden)]
pub use {
    crate::io::pump::Pump,
    drive::{Drive, Sleep},
    setup::{Connector, Setup, SimulatedClient, Simulation},
};

/// A boxed, sendable future.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Closes a client for its callers. Returns whether its driver still has locks to renew.
#[doc(hidden)]
pub type OnShutdown = Box<dyn Fn() -> bool + Send>;

/// The services that a client needs from an async runtime.
pub trait Runtime: Copy + fmt::Debug + Send + Sync + 'static {
    /// Spawns a client's driver. Called on the thread that creates the client.
    ///
    /// # Errors
    ///
    /// Returns a user-facing message if the driver cannot be started.
    fn spawn(driver: BoxFuture<()>) -> Result<(), String>;

    /// Like [`spawn`](Self::spawn), for a runtime whose driver can outlive it. At its shutdown, the runtime calls
    /// `on_shutdown`, and drops the driver unless that returns `true`.
    ///
    /// # Errors
    ///
    /// See [`spawn`](Self::spawn).
    #[doc(hidden)]
    fn spawn_outliving(driver: BoxFuture<()>, _on_shutdown: OnShutdown) -> Result<(), String> {
        Self::spawn(driver)
    }

    /// Returns a future that completes after at least `span`. Called by the driver.
    fn sleep(span: Duration) -> BoxFuture<()>;

    /// Has no effect: the client does not call it.
    #[deprecated(note = "run the driver on a dedicated thread instead")]
    fn make_way() {}

    /// Returns the default clock.
    fn clock() -> Arc<dyn Clock> {
        Arc::new(SystemClock)
    }

    /// Returns the clock that [`sleep`](Self::sleep) follows. Simulated nodes use it, so that they work with
    /// paused time.
    fn timers() -> Arc<dyn Clock> {
        Self::clock()
    }

    /// Returns the source of lock tokens.
    fn entropy() -> Box<dyn Entropy> {
        crate::default_entropy()
    }

    /// Returns the fork detector.
    fn process() -> Box<dyn Process> {
        Box::new(SystemProcess::default())
    }

    /// Returns the default transport.
    fn transport() -> Arc<dyn Transport>;

    /// Returns the default TLS implementation, or `None` if the adapter was built without TLS.
    ///
    /// # Errors
    ///
    /// Returns a user-facing message if TLS cannot be initialized.
    fn secure() -> Result<Option<Arc<dyn Secure>>, String> {
        Ok(None)
    }
}

/// A runtime that can use streams of type `S` as connections. See [`Builder::connector`].
#[diagnostic::on_unimplemented(
    message = "`{S}` is not a stream that this adapter can use",
    note = "the connector must return a `Send + 'static` stream that implements `AsyncRead` and `AsyncWrite`: \
            Tokio's traits for redlock-tokio, and those of `futures-io` for redlock-async-std"
)]
pub trait SupportsStream<S>: Runtime {
    /// Wraps a connected stream.
    fn socket(stream: S) -> Box<dyn Socket>;
}

/// Wraps a client's connections in TLS.
pub trait Secure: Send + Sync {
    /// Performs the TLS handshake on a connected socket. `host` and `port` come from the node's address.
    ///
    /// Must not block. The client's handshake timeout includes this step.
    fn secure(
        &self,
        host: String,
        port: u16,
        socket: Box<dyn Socket>,
    ) -> BoxFuture<io::Result<Box<dyn Socket>>>;

    /// Like [`secure`](Self::secure), but also receives the host and port of the configured node. They differ
    /// from `host` and `port` for a cluster member or a Sentinel primary.
    fn secure_member(
        &self,
        _configured: (&str, u16),
        host: &str,
        port: u16,
        socket: Box<dyn Socket>,
    ) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        self.secure(host.into(), port, socket)
    }
}

/// Opens connections, using real or simulated sockets.
///
/// [`Builder::connector`] is simpler, and is enough for proxies and tunnels.
///
/// The methods and their futures run on the client's driver, so they must not block. A panic fails only that
/// connection attempt.
pub trait Transport: Send + Sync {
    /// Resolves a hostname, by default with [`resolve`] on a separate thread. Not called for IP literals or
    /// `localhost`.
    fn resolve(&self, host: String, port: u16) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        Box::pin(on_a_thread(move || resolve(&host, port)))
    }

    /// Connects to one address.
    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Socket>>>;

    /// Connects to a Unix socket.
    fn connect_unix(&self, path: String) -> BoxFuture<io::Result<Box<dyn Socket>>>;

    /// Registers a new client of in-memory nodes. Only `redlock-sim` may implement or call this, because seeded
    /// tokens must never reach a real server.
    #[doc(hidden)]
    fn simulate(&self, _config: &redlock_core::Config) -> Option<Simulation> {
        None
    }
}

/// An ordered, bidirectional byte stream. It may be polled from different threads, but never concurrently.
///
/// Its methods and its destructor run under the client's mutex. They must not block or call the client. A panic
/// closes only this connection.
pub trait Socket: Send {
    /// Attempts to read into `buffer`. Returns 0 at end of stream. On `Pending`, wakes the task when data
    /// arrives.
    ///
    /// # Errors
    ///
    /// Fails if the connection is broken.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>>;

    /// Attempts to write `bytes` and returns the number written. On `Pending`, wakes the task when the socket
    /// is writable.
    ///
    /// # Errors
    ///
    /// Fails if the connection is broken.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;

    /// Sends any bytes that the stream has buffered. Called after each write. On `Pending`, wakes the task when it
    /// can continue.
    ///
    /// # Errors
    ///
    /// Fails if the connection is broken.
    fn poll_flush(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Shuts down the write half, discards input, and returns whether the peer has closed too.
    ///
    /// Only then is the peer known to have read all output. This is called repeatedly after the runtime has
    /// shut down, and must not block.
    fn see_off(&mut self) -> bool {
        true
    }
}

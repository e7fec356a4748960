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
mod connections;
mod drive;
mod election;
mod events;
mod guard;
mod pipe;
mod reentrant;
mod signal;

use super::dial::{on_a_thread, resolve};
use super::environment::{Clock, Entropy, Process};
use super::system::{SystemClock, SystemEntropy, SystemProcess};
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

pub use acquire::{Acquire, Acquiring};
pub use client::{Builder, Redlock};
pub use connections::Connections;
pub use election::Election;
pub use events::Events;
pub use guard::{Guard, Lost};
pub use reentrant::Reentrant;

/// A boxed, sendable future.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The services that a client needs from an async runtime.
pub trait Runtime: Copy + fmt::Debug + Send + Sync + 'static {
    /// Spawns a client's driver. Called on the thread that creates the client.
    ///
    /// # Errors
    ///
    /// Returns a user-facing message if the driver cannot be started.
    fn spawn(driver: BoxFuture<()>) -> Result<(), String>;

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
        Box::new(SystemEntropy)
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
/// Methods run under the client's mutex or on its driver. They must not block or call the client. The same
/// applies to the destructors of the values they return.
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
}

/// An ordered, bidirectional byte stream. It may be polled from different threads, but never concurrently.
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

    /// Shuts down the write half, discards input, and returns whether the peer has closed too.
    ///
    /// Only then is the peer known to have read all output. This is called repeatedly after the runtime has
    /// shut down, and must not block.
    fn see_off(&mut self) -> bool {
        true
    }
}

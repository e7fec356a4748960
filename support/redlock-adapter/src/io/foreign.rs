//! Wraps the sockets and futures that user code supplies, so that a panic affects only one
//! connection.

use super::sockets::SockRef;
use super::transport::Socket;
use crate::system::callback::contain;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll, ready};

/// Runs user code and converts a panic into an error.
pub(crate) fn caught<T>(work: impl FnOnce() -> T) -> io::Result<T> {
    // A value that has panicked is only dropped afterwards.
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let message = if let Some(message) = panic.downcast_ref::<String>() {
            message.as_str()
        } else if let Some(message) = panic.downcast_ref::<&str>() {
            message
        } else {
            "no message"
        };
        io::Error::other(format!("the transport panicked: {message}"))
    })
}

/// A value from user code, or the message of its panic.
pub(crate) struct Foreign<T>(Result<T, String>);

impl<T> Foreign<T> {
    pub(crate) fn new(create: impl FnOnce() -> T) -> Self {
        Self(caught(create).map_err(|error| error.to_string()))
    }

    /// Calls `poll` with the value. After a panic, this and all later calls return it as an error.
    pub(crate) fn poll<R>(
        &mut self,
        poll: impl FnOnce(&mut T) -> Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        let value = match &mut self.0 {
            Ok(value) => value,
            Err(message) => return Poll::Ready(Err(io::Error::other(message.as_str()))),
        };

        match caught(|| poll(value)) {
            Ok(polled) => polled,
            Err(panic) => {
                self.discard(panic.to_string());
                Poll::Ready(Err(panic))
            }
        }
    }

    fn discard(&mut self, message: String) {
        let value = std::mem::replace(&mut self.0, Err(message));
        // The destructor is user code too, and may panic.
        contain(|| drop(value));
    }
}

impl<T> Drop for Foreign<T> {
    fn drop(&mut self) {
        self.discard(String::new());
    }
}

/// A transport's socket that flushes its own writes, so that neither TLS nor the driver has to.
pub(crate) struct ForeignSocket {
    socket: Foreign<Box<dyn Socket>>,
    is_flushed: bool,
}

impl ForeignSocket {
    pub(crate) fn boxed(socket: Box<dyn Socket>) -> Box<dyn Socket> {
        Box::new(Self {
            socket: Foreign(Ok(socket)),
            is_flushed: true,
        })
    }

    /// If the flush is pending, its wake-up leads to a read, which continues it.
    fn flush(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if !self.is_flushed {
            let flushed = self.socket.poll(|socket| socket.poll_flush(cx));
            self.is_flushed = flushed.is_ready();
            let _pending = flushed?;
        }
        Ok(())
    }
}

impl Socket for ForeignSocket {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.flush(cx)?;
        self.socket.poll(|socket| socket.poll_read(cx, buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(self.socket.poll(|socket| socket.poll_write(cx, bytes)))?;
        self.is_flushed = false;
        self.flush(cx)?;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.flush(cx)?;
        if self.is_flushed {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }

    fn see_off(&mut self) -> bool {
        match self.socket.poll(|socket| Poll::Ready(Ok(socket.see_off()))) {
            Poll::Ready(Ok(has_closed)) => has_closed,
            // The socket has panicked and was dropped, so there is nothing to wait for.
            Poll::Ready(Err(_)) | Poll::Pending => true,
        }
    }

    fn system_socket(&self) -> Option<SockRef<'_>> {
        let socket = self.socket.0.as_ref().ok()?;
        caught(|| socket.system_socket()).ok()?
    }
}

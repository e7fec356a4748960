//! Tokio's sockets.

use crate::Tokio;
use crate::driver_thread::watch_socket;
use redlock_adapter::sockets::{SockRef, see_off, tune, write};
use redlock_adapter::task::{BoxFuture, Socket, SupportsStream, Transport};
use std::any::Any;
use std::future::{Future as _, poll_fn};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::panic::catch_unwind;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::unconstrained;

/// Connects with Tokio's sockets.
#[derive(Debug)]
pub(crate) struct Sockets;

impl Transport for Sockets {
    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        Box::pin(async move { Ok(boxed(connect(address).await?)) })
    }

    #[cfg(unix)]
    fn connect_unix(&self, path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        Box::pin(async move { Ok(boxed(tokio::net::UnixStream::connect(path).await?)) })
    }

    #[cfg(not(unix))]
    fn connect_unix(&self, _path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let error = "Unix sockets are not supported on this platform; use a redis:// URL";
        Box::pin(async move { Err(io::Error::new(ErrorKind::Unsupported, error)) })
    }
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    tune(&stream);
    Ok(stream)
}

struct Stream<S> {
    socket: S,
    /// The same socket on the application's runtime. Either runtime can report its input.
    duplicate: Option<TcpStream>,
}

fn boxed<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(stream: S) -> Box<dyn Socket>
where
    for<'a> SockRef<'a>: From<&'a S>,
{
    Box::new(Stream {
        duplicate: watch_socket(|| duplicate(&SockRef::from(&stream))),
        socket: stream,
    })
}

/// Registers a second descriptor with the current runtime. It is only read, so its type also serves
/// a Unix socket.
fn duplicate(socket: &SockRef<'_>) -> Option<TcpStream> {
    // Windows lets only one runtime watch a socket.
    if !cfg!(unix) {
        return None;
    }

    // Tokio reports a runtime without I/O only by panicking.
    let duplicate = socket.try_clone().ok()?;
    let registered = catch_unwind(|| TcpStream::from_std(duplicate.into()));
    registered.ok()?.ok()
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for Stream<S>
where
    for<'a> SockRef<'a>: From<&'a S>,
{
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        if let Some(duplicate) = &mut self.duplicate {
            match read(Pin::new(duplicate), cx, buffer) {
                Poll::Ready(Err(error)) if is_shutdown(&error) => self.duplicate = None,
                Poll::Ready(read) => return Poll::Ready(read),
                Poll::Pending => {}
            }
        }

        // This also registers the waker with the runtime that nothing blocks.
        read(Pin::new(&mut self.socket), cx, buffer)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = without_budget(cx, |cx| Pin::new(&mut self.socket).poll_write(cx, bytes));
        or_write_directly(written, self, bytes)
    }

    fn see_off(&mut self) -> bool {
        see_off(&self.socket)
    }

    fn system_socket(&self) -> Option<SockRef<'_>> {
        Some(SockRef::from(&self.socket))
    }
}

/// A stream from the user's connector.
struct Custom<S>(Pin<Box<S>>);

impl<S: AsyncRead + AsyncWrite + Send + 'static> SupportsStream<S> for Tokio {
    fn socket(stream: S) -> Box<dyn Socket> {
        Box::new(Custom(Box::pin(stream)))
    }
}

impl<S: AsyncRead + AsyncWrite + Send + 'static> Socket for Custom<S> {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        read(self.0.as_mut(), cx, buffer)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = without_budget(cx, |cx| self.0.as_mut().poll_write(cx, bytes));
        or_write_directly(written, self, bytes)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        without_budget(cx, |cx| self.0.as_mut().poll_flush(cx))
    }

    fn see_off(&mut self) -> bool {
        self.system_socket().is_none_or(see_off)
    }

    fn system_socket(&self) -> Option<SockRef<'_>> {
        <dyn Any>::downcast_ref::<TcpStream>(&*self.0).map(SockRef::from)
    }
}

fn read(
    stream: Pin<&mut impl AsyncRead>,
    cx: &mut Context<'_>,
    buffer: &mut [u8],
) -> Poll<io::Result<usize>> {
    let mut buffer = ReadBuf::new(buffer);
    ready!(stream.poll_read(cx, &mut buffer))?;
    Poll::Ready(Ok(buffer.filled().len()))
}

/// Returns whether the socket's runtime has shut down. No error of the system has this kind.
fn is_shutdown(error: &io::Error) -> bool {
    error.kind() == ErrorKind::Other
}

/// Repeats a write that has failed because the runtime has shut down. The system's socket is still
/// open, so surviving guards can release their locks.
fn or_write_directly(
    written: Poll<io::Result<usize>>,
    socket: &impl Socket,
    bytes: &[u8],
) -> Poll<io::Result<usize>> {
    if let Poll::Ready(Err(error)) = &written
        && is_shutdown(error)
        && let Some(socket) = socket.system_socket()
    {
        return write(socket, bytes);
    }
    written
}

/// The writer is often a user task, and a release must be sent even if its cooperative budget is
/// exhausted.
fn without_budget<T>(
    cx: &mut Context<'_>,
    poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    pin!(unconstrained(poll_fn(poll))).poll(cx)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_are_tuned() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(redlock_adapter::sockets::is_tuned(&stream));
    }
}

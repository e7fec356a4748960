//! TLS over the sockets of the adapters.

use crate::options::Tls;
use crate::session::Session;
use redlock_adapter::dial::on_a_thread;
use redlock_adapter::sockets::SockRef;
use redlock_adapter::task::{BoxFuture, Secure, Socket};
use std::future::poll_fn;
use std::io::{self, ErrorKind, Read, Write};
use std::task::{Context, Poll, Waker};

impl Secure for Tls {
    fn secure(
        &self,
        host: String,
        port: u16,
        socket: Box<dyn Socket>,
    ) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        self.secure_member((&host, port), &host, port, socket)
    }

    fn secure_member(
        &self,
        configured: (&str, u16),
        host: &str,
        port: u16,
        socket: Box<dyn Socket>,
    ) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let tls = self.clone();
        let (configured_host, configured_port) = configured;
        let configured_host = configured_host.to_owned();
        let host = host.to_owned();

        Box::pin(async move {
            if tls.may_change() {
                let tls = tls.clone();
                let reload = move || {
                    tls.reload();
                    Ok(())
                };
                // Without a thread, the last certificates may still be valid.
                let _best_effort = on_a_thread(reload).await;
            }

            let session = tls.member_session((&configured_host, configured_port), &host, port)?;
            let mut secured = TlsSocket { session, socket };
            poll_fn(|cx| secured.poll_handshake(cx)).await?;

            let secured: Box<dyn Socket> = Box::new(secured);
            Ok(secured)
        })
    }
}

struct TlsSocket {
    session: Session,
    socket: Box<dyn Socket>,
}

impl TlsSocket {
    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut io = SyncIo::new(&mut *self.socket, cx);
        into_poll(self.session.handshake(&mut io))
    }
}

impl Socket for TlsSocket {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut io = SyncIo::new(&mut *self.socket, cx);
        into_poll(self.session.read(&mut io, buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut io = SyncIo::new(&mut *self.socket, cx);
        into_poll(self.session.write(&mut io, bytes))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The session may still hold records that did not fit into the socket.
        let mut io = SyncIo::new(&mut *self.socket, cx);
        let is_sent = self.session.flush(&mut io);
        if !is_sent {
            return Poll::Pending;
        }
        self.socket.poll_flush(cx)
    }

    fn see_off(&mut self) -> bool {
        self.socket.see_off()
    }

    fn system_socket(&self) -> Option<SockRef<'_>> {
        self.socket.system_socket()
    }
}

impl Drop for TlsSocket {
    fn drop(&mut self) {
        let mut cx = Context::from_waker(Waker::noop());
        let mut io = SyncIo::new(&mut *self.socket, &mut cx);
        self.session.close(&mut io);
    }
}

/// Adapts a polled socket to `Read` and `Write` by mapping `Pending` to `WouldBlock`.
struct SyncIo<'a, 'b> {
    socket: &'a mut dyn Socket,
    cx: &'a mut Context<'b>,
}

impl<'a, 'b> SyncIo<'a, 'b> {
    fn new(socket: &'a mut dyn Socket, cx: &'a mut Context<'b>) -> Self {
        Self { socket, cx }
    }
}

impl Read for SyncIo<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        from_poll(self.socket.poll_read(self.cx, buffer))
    }
}

impl Write for SyncIo<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        from_poll(self.socket.poll_write(self.cx, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn from_poll<T>(result: Poll<io::Result<T>>) -> io::Result<T> {
    match result {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

fn into_poll<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

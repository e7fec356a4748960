//! Runs the user's connector, with one thread per call, and hands its streams to the reactor.

use super::socket::{Sockets, open_tcp};
use redlock_adapter::dial::on_a_thread;
use redlock_adapter::task::{Connector, Socket};
use std::collections::BTreeMap;
use std::io;
use std::net::TcpStream;
#[cfg(unix)]
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A blocking call cannot be cancelled, so this limits the threads that one unresponsive server can
/// occupy.
const MAX_CALLS: usize = 4;

/// A stream returned by a [connector](crate::Builder::connector). Convert a `TcpStream` or
/// `UnixStream` into it.
#[derive(Debug)]
pub struct ConnectedStream(Kind);

#[derive(Debug)]
enum Kind {
    Tcp(TcpStream),
    #[cfg(unix)]
    Unix(UnixStream),
}

impl ConnectedStream {
    /// Makes the stream non-blocking and registers it with the reactor.
    async fn register(self, sockets: Sockets) -> io::Result<Box<dyn Socket>> {
        match self.0 {
            Kind::Tcp(stream) => {
                stream.set_nonblocking(true)?;
                let stream = mio::net::TcpStream::from_std(stream);
                Ok(open_tcp(sockets, stream).await?.boxed())
            }
            #[cfg(unix)]
            Kind::Unix(stream) => {
                stream.set_nonblocking(true)?;
                let stream = mio::net::UnixStream::from_std(stream);
                Ok(sockets.open(stream).await?.boxed())
            }
        }
    }
}

impl From<TcpStream> for ConnectedStream {
    fn from(stream: TcpStream) -> Self {
        Self(Kind::Tcp(stream))
    }
}

#[cfg(unix)]
impl From<UnixStream> for ConnectedStream {
    fn from(stream: UnixStream) -> Self {
        Self(Kind::Unix(stream))
    }
}

/// The user's closure.
pub(crate) type Connect = Arc<dyn Fn(&str, u16) -> io::Result<ConnectedStream> + Send + Sync>;

/// Each running call holds a reference to the entry of its host and port.
#[derive(Default)]
struct Calls(Mutex<BTreeMap<(String, u16), Weak<()>>>);

impl Calls {
    /// Counts a call as running until the returned reference is dropped.
    fn start(&self, host: &str, port: u16) -> io::Result<Arc<()>> {
        let mut calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        calls.retain(|_, running| running.strong_count() > 0);

        let running = calls.entry((host.into(), port)).or_default();
        if running.strong_count() >= MAX_CALLS {
            let error = format!(
                "{MAX_CALLS} earlier calls of the connector have not returned; give it a timeout"
            );
            return Err(io::Error::other(error));
        }

        let call = running.upgrade().unwrap_or_default();
        *running = Arc::downgrade(&call);
        Ok(call)
    }
}

pub(crate) fn connector(connect: Connect, sockets: Sockets) -> Connector {
    let calls = Calls::default();
    Arc::new(move |host, port| {
        let call = calls.start(&host, port);
        let connect = Arc::clone(&connect);
        let sockets = sockets.clone();

        Box::pin(async move {
            let call = call?;
            let work = move || {
                // The call counts until it returns, even if a timeout has dropped this future.
                let _running = call;
                connect(&host, port)
            };

            let stream = on_a_thread(work).await?;
            stream.register(sockets).await
        })
    })
}

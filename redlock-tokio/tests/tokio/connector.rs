//! Streams from a connector, which may need their runtime.

use redlock_test::nodes::{Nodes as _, SimulatedNodes};
use redlock_tokio::Redlock;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};

/// The call that stays pending once the tunnel's own task has ended.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stuck {
    Write,
    Flush,
}

struct Tunnel {
    stream: TcpStream,
    stuck: Stuck,
    is_stopping: Arc<AtomicBool>,
    /// Gets whether the tunnel was dropped within a runtime.
    dropped: mpsc::Sender<bool>,
}

impl Tunnel {
    fn is_stuck(&self, call: Stuck) -> bool {
        self.stuck == call && self.is_stopping.load(Ordering::SeqCst)
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_stuck(Stuck::Write) {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_stuck(Stuck::Flush) {
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        let _ignored = self.dropped.send(Handle::try_current().is_ok());
    }
}

#[test]
fn a_stream_with_unsent_releases_is_dropped_within_its_runtime() {
    for stuck in [Stuck::Write, Stuck::Flush] {
        let nodes = SimulatedNodes::start(1);
        let is_stopping = Arc::new(AtomicBool::new(false));
        let (dropped, was_in_runtime) = mpsc::channel();

        let flag = Arc::clone(&is_stopping);
        let connector = move |host, port| {
            let is_stopping = Arc::clone(&flag);
            let dropped = dropped.clone();
            async move {
                Ok(Tunnel {
                    stream: TcpStream::connect((host, port)).await?,
                    stuck,
                    is_stopping,
                    dropped,
                })
            }
        };

        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let builder = Redlock::builder().nodes(nodes.urls()).connector(connector);
            let redlock = builder.connect().await.unwrap();
            let guard = redlock.acquire("job").await.unwrap();
            tokio::spawn(async move {
                let _guard = guard;
                std::future::pending::<()>().await;
            });
        });

        is_stopping.store(true, Ordering::SeqCst);
        drop(runtime);

        assert_eq!(was_in_runtime.iter().last(), Some(true), "{stuck:?}");
    }
}

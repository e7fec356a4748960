//! A connection to an in-memory node.

use super::MemoryNodes;
use crate::server::SessionId;
use core::task::{Context, Poll, ready};
use redlock_adapter::task::{BoxFuture, Socket};
use std::io::{self, ErrorKind};

/// A client's end of a connection.
pub(super) struct MemorySocket {
    nodes: MemoryNodes,
    node: usize,
    session: SessionId,
    /// The timer for the next delayed reply.
    sleep: Option<BoxFuture<()>>,
}

impl MemorySocket {
    pub(super) const fn new(nodes: MemoryNodes, node: usize, session: SessionId) -> Self {
        Self { nodes, node, session, sleep: None }
    }
}

impl Socket for MemorySocket {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        loop {
            if let Some(sleep) = &mut self.sleep {
                ready!(sleep.as_mut().poll(cx));
                self.sleep = None;
            }
            let now = self.nodes.shared.clock.now();
            let mut nodes = self.nodes.lock();
            let node = nodes.get_mut(self.node);
            let Some(pipe) = node.and_then(|node| node.pipes.get_mut(&self.session)) else {
                return Poll::Ready(Ok(0));
            };
            let Some((due, output)) = pipe.output.front_mut() else {
                if pipe.is_closed {
                    return Poll::Ready(Ok(0));
                }
                pipe.reader = Some(cx.waker().clone());
                return Poll::Pending;
            };
            if *due > now {
                self.sleep = Some((self.nodes.shared.sleep)(due.saturating_duration_since(now)));
                continue;
            }
            let length = output.len().min(buffer.len());
            for (to, from) in buffer.iter_mut().zip(output.drain(..length)) {
                *to = from;
            }
            if output.is_empty() {
                pipe.output.pop_front();
            }
            return Poll::Ready(Ok(length));
        }
    }

    fn poll_write(&mut self, _cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let session = self.session;
        let written = self.nodes.on(self.node, |node, now| {
            let is_open = node.pipes.get(&session).is_some_and(|pipe| !pipe.is_closed);
            if is_open {
                node.server.receive(session, bytes, now);
            }
            is_open
        });
        Poll::Ready(match written {
            Some(true) => Ok(bytes.len()),
            Some(false) | None => Err(ErrorKind::BrokenPipe.into()),
        })
    }
}

impl Drop for MemorySocket {
    fn drop(&mut self) {
        let session = self.session;
        self.nodes.on(self.node, |node, _| {
            node.server.hang_up(session);
            node.pipes.remove(&session)
        });
    }
}

//! A connection to an in-memory node.

use super::MemoryNodes;
use super::nodes::Chunk;
use crate::server::SessionId;
use redlock_adapter::task::{BoxFuture, Socket};
use redlock_core::Instant;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll, ready};

/// A client's end of a connection.
pub(super) struct MemorySocket {
    nodes: MemoryNodes,
    node: usize,
    session: SessionId,
    /// The timer for the next delayed reply.
    sleep: Option<BoxFuture<()>>,
    /// The timer for the nodes' alarm.
    alarm: Option<Alarm>,
}

struct Alarm {
    at: Instant,
    sleep: BoxFuture<()>,
}

impl MemorySocket {
    pub(super) const fn new(nodes: MemoryNodes, node: usize, session: SessionId) -> Self {
        Self {
            nodes,
            node,
            session,
            sleep: None,
            alarm: None,
        }
    }

    /// Waits until `alarm`, or until an earlier one that is still set.
    fn poll_alarm(&mut self, cx: &mut Context<'_>, alarm: Instant, now: Instant) -> Poll<()> {
        if self.alarm.as_ref().is_some_and(|set| set.at > alarm) {
            self.alarm = None;
        }
        let timer = self.alarm.get_or_insert_with(|| Alarm {
            at: alarm,
            sleep: (self.nodes.shared.sleep)(alarm.saturating_duration_since(now)),
        });

        ready!(timer.sleep.as_mut().poll(cx));
        self.alarm = None;
        Poll::Ready(())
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
            let alarm = nodes.alarm;
            if alarm.is_some_and(|alarm| alarm <= now) {
                // The nodes have no task of their own, so a reader runs what is due.
                drop(nodes);
                self.nodes.update(|_, _| ());
                continue;
            }

            let port = nodes.ports.get_mut(self.node);
            let Some(pipe) = port.and_then(|port| port.pipes.get_mut(&self.session)) else {
                return Poll::Ready(Ok(0));
            };
            let Some(Chunk { due, bytes }) = pipe.output.front_mut() else {
                if pipe.is_closed {
                    return Poll::Ready(Ok(0));
                }

                pipe.reader = Some(cx.waker().clone());
                drop(nodes);
                let Some(alarm) = alarm else {
                    return Poll::Pending;
                };
                ready!(self.poll_alarm(cx, alarm, now));
                continue;
            };

            if *due > now {
                let delay = due.saturating_duration_since(now);
                self.sleep = Some((self.nodes.shared.sleep)(delay));
                continue;
            }

            let length = bytes.len().min(buffer.len());
            for (to, from) in buffer.iter_mut().zip(bytes.drain(..length)) {
                *to = from;
            }
            if bytes.is_empty() {
                pipe.output.pop_front();
            }
            return Poll::Ready(Ok(length));
        }
    }

    fn poll_write(&mut self, _cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let session = self.session;
        let written = self.nodes.update_node(self.node, |server, port, now| {
            let is_open = port.pipes.get(&session).is_some_and(|pipe| !pipe.is_closed);
            if is_open {
                server.receive(session, bytes, now);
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
        self.nodes.update_node(self.node, |server, port, _| {
            server.hang_up(session);
            port.pipes.remove(&session)
        });
    }
}

//! The servers behind [`MemoryNodes`](super::MemoryNodes), and their side of each connection.

use super::replicated::Replicated;
use crate::server::{Server, SessionId};
use redlock_core::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;
use std::time::Duration;

pub(super) struct Nodes {
    pub(super) servers: Vec<Server>,
    /// One for each server.
    pub(super) ports: Vec<Port>,
    /// `None` if the servers are independent.
    pub(super) replicated: Option<Replicated>,
    /// When replication or a failover next needs to run. The nodes have no task, so each reader
    /// sets a timer for it.
    pub(super) alarm: Option<Instant>,
}

/// A server's side of the network.
#[derive(Default)]
pub(super) struct Port {
    pub(super) delay: Duration,
    pub(super) is_silent: bool,
    pub(super) connects: usize,
    pub(super) pipes: BTreeMap<SessionId, Pipe>,
}

/// The unread output of a node on one connection.
#[derive(Default)]
pub(super) struct Pipe {
    pub(super) output: VecDeque<Chunk>,
    pub(super) is_closed: bool,
    pub(super) reader: Option<Waker>,
}

/// Output that the client can read from the time `due` on.
pub(super) struct Chunk {
    pub(super) due: Instant,
    pub(super) bytes: Vec<u8>,
}

impl Nodes {
    pub(super) fn new(servers: Vec<Server>, replicated: Option<Replicated>) -> Self {
        Self {
            ports: servers.iter().map(|_| Port::default()).collect(),
            servers,
            replicated,
            alarm: None,
        }
    }

    /// Runs the replication and the failovers that are due, each at its own time.
    pub(super) fn catch_up(&mut self, now: Instant) {
        if let Some(replicated) = &mut self.replicated {
            replicated.advance(&mut self.servers, now);
        }
    }

    /// Moves the servers' output to their connections and returns the readers to wake.
    pub(super) fn flush(&mut self, now: Instant) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for (server, port) in self.servers.iter_mut().zip(&mut self.ports) {
            port.flush(server, now, &mut wakers);
        }

        let alarm = self
            .replicated
            .as_ref()
            .and_then(|replicated| replicated.next_due(&self.servers));
        if let Some(alarm) = alarm
            && self.alarm.is_none_or(|known| alarm < known)
        {
            // The readers' timers would fire too late, so they must set new ones.
            let pipes = self
                .ports
                .iter_mut()
                .flat_map(|port| port.pipes.values_mut());
            wakers.extend(pipes.filter_map(|pipe| pipe.reader.take()));
        }
        self.alarm = alarm;

        wakers
    }
}

impl Port {
    fn flush(&mut self, server: &mut Server, now: Instant, wakers: &mut Vec<Waker>) {
        for session in server.pending() {
            let bytes = server.output(session);
            let Some(pipe) = self.pipes.get_mut(&session) else {
                continue;
            };
            if !bytes.is_empty() {
                let due = now.saturating_add(self.delay);
                pipe.output.push_back(Chunk { due, bytes });
                wakers.extend(pipe.reader.take());
            }
        }

        for (session, pipe) in &mut self.pipes {
            if !pipe.is_closed && server.wants_close(*session) {
                pipe.is_closed = true;
            }
            if pipe.is_closed {
                wakers.extend(pipe.reader.take());
            }
        }
    }

    /// Closes all connections and discards their unread output.
    pub(super) fn cut(&mut self, server: &mut Server) {
        for (session, pipe) in &mut self.pipes {
            pipe.output.clear();
            pipe.is_closed = true;
            server.hang_up(*session);
        }
    }
}

//! One connection, as the server sees it.

use std::collections::BTreeSet;
use std::mem;

use super::reply::{Protocol, Reply, encode_invalidation};
use super::request::RequestParser;
use super::tracking::Tracking;

/// `client-output-buffer-limit`: the session is closed when its unread output exceeds this.
const OUTPUT_LIMIT: usize = 64 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Session {
    pub(super) id: u64,
    pub(super) parser: RequestParser,
    out: Vec<u8>,
    /// The server closes the connection once `out` has been taken.
    pub(super) closing: bool,
    pub(super) protocol: Protocol,
    pub(super) database: usize,
    pub(super) name: Vec<u8>,
    /// `None` until authenticated.
    pub(super) user: Option<String>,
    pub(super) tracking: Option<Tracking>,
    /// Whether `CLIENT CACHING` applies to the next command.
    pub(super) is_caching: bool,
    /// Whether `ASKING` applies to the next command.
    pub(super) is_asking: bool,
    /// The replication offset that `WAIT` waits for.
    pub(super) write_offset: u64,
    /// Messages that follow the next reply, such as those that the session published to itself.
    pub(super) deferred_messages: Vec<Reply>,
    /// Pub/Sub messages that an injected fault delays.
    pub(super) withheld: Vec<Reply>,
    /// Invalidations that follow the current command's reply. `None` stands for every key.
    pub(super) own_invalidations: Vec<Option<Vec<u8>>>,
    /// The subscribed channels.
    pub(super) channels: BTreeSet<Vec<u8>>,
}

impl Session {
    pub(super) const fn new(id: u64, user: Option<String>) -> Self {
        Self {
            id,
            parser: RequestParser::new(),
            out: Vec::new(),
            closing: false,
            protocol: Protocol::Resp2,
            database: 0,
            name: Vec::new(),
            user,
            tracking: None,
            is_caching: false,
            is_asking: false,
            write_offset: 0,
            deferred_messages: Vec::new(),
            withheld: Vec::new(),
            own_invalidations: Vec::new(),
            channels: BTreeSet::new(),
        }
    }

    /// Appends a reply to the output, and closes the session if that exceeds [`OUTPUT_LIMIT`].
    pub(super) fn send(&mut self, reply: &Reply) {
        reply.encode(self.protocol, &mut self.out);
        if self.out.len() > OUTPUT_LIMIT {
            self.out = Vec::new();
            self.closing = true;
        }
    }

    pub(super) fn is_subscribed(&self, channel: &[u8]) -> bool {
        self.channels.contains(channel) && !self.closing
    }

    /// Returns whether client tracking registers the keys that the current command reads.
    pub(super) const fn tracks_reads(&self) -> bool {
        match self.tracking {
            Some(Tracking::All) => true,
            Some(Tracking::OptIn) => self.is_caching,
            None => false,
        }
    }

    /// Sends an invalidation for `key`, or for every key if it is `None`.
    pub(super) fn send_invalidation(&mut self, key: Option<&[u8]>) {
        // In RESP2 without `REDIRECT`, servers accept tracking but deliver nothing.
        if self.protocol == Protocol::Resp3 && self.tracking.is_some() {
            encode_invalidation(key, &mut self.out);
        }
    }

    /// Sends the pushes that had to wait for the current command's reply.
    pub(super) fn send_deferred(&mut self) {
        for message in mem::take(&mut self.deferred_messages) {
            self.send(&message);
        }
        for key in mem::take(&mut self.own_invalidations) {
            self.send_invalidation(key.as_deref());
        }
    }

    pub(super) fn take_output(&mut self) -> Vec<u8> {
        mem::take(&mut self.out)
    }

    pub(super) const fn has_output(&self) -> bool {
        !self.out.is_empty()
    }

    /// Returns whether the driver has output to send or a connection to close.
    pub(super) const fn is_pending(&self) -> bool {
        self.closing || self.has_output()
    }
}

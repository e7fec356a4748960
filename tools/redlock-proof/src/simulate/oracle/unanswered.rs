//! Finds the extensions that were unanswered when their connection ended. Only these may run last
//! (R14).
//!
//! It uses the bytes that a client has sent and received, so that it does not depend on the
//! engine's own view.

use super::stored::Mark;
use crate::simulate::sent::{commands, extensions};
use redlock_core::internals::decode::Decoder;
use redlock_core::internals::frame::Protocol;
use redlock_core::internals::push::Push;
use redlock_core::internals::reply::Reply;
use redlock_core::{ConnectionId, Instant};
use redlock_sim::{Arrival, Delivery};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// An extension as it was sent.
#[derive(Clone, Copy, Debug)]
pub(in crate::simulate) struct Extension {
    pub(in crate::simulate) ttl: Duration,
    pub(in crate::simulate) sent_at: Instant,
}

#[derive(Debug)]
struct Pipeline {
    decoder: Decoder,
    /// For each unanswered command, the locks that it extends.
    commands: VecDeque<Vec<(Mark, Extension)>>,
}

/// The commands in flight of one client.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    connections: BTreeMap<ConnectionId, Pipeline>,
}

impl Unanswered {
    pub(super) fn on_sent(&mut self, connection: ConnectionId, payload: &[u8], sent_at: Instant) {
        let pipeline = self.connections.entry(connection).or_insert_with(|| {
            let mut decoder = Decoder::new();
            decoder.set_protocol(Protocol::Negotiating);
            Pipeline {
                decoder,
                commands: VecDeque::new(),
            }
        });

        for command in commands(payload) {
            let marked = extensions(&command)
                .filter_map(|(value, ttl)| Some((Mark::of(value)?, Extension { ttl, sent_at })));
            pipeline.commands.push_back(marked.collect());
        }
    }

    pub(super) fn on_arrival(&mut self, arrival: &Arrival) {
        let Delivery::Bytes(bytes) = &arrival.what else {
            return;
        };
        let Some(pipeline) = self.connections.get_mut(&arrival.connection) else {
            return;
        };

        let mut bytes = &bytes[..];
        while let Ok(Some(frame)) = pipeline.decoder.next(&mut bytes) {
            if !matches!(frame, Reply::Push(_)) || Push::parse(&frame) == Some(Push::Subscribed) {
                pipeline.commands.pop_front();
            }
        }
    }

    /// Forgets the connections that are not `open`, and returns their unanswered extensions.
    pub(super) fn take_ended(&mut self, open: &[(ConnectionId, usize)]) -> Vec<(Mark, Extension)> {
        let mut extensions = Vec::new();
        self.connections.retain(|id, pipeline| {
            let is_open = open.iter().any(|(other, _)| other == id);
            if !is_open {
                extensions.extend(pipeline.commands.drain(..).flatten());
            }
            is_open
        });
        extensions
    }
}

//! One connection on the network.

use super::{Delivery, Direction, Flow};
use crate::server::SessionId;
use redlock_core::Instant;

/// A unit of transmission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Packet {
    /// A connection request, or its acceptance when sent to the client.
    Open,
    Bytes(Vec<u8>),
    /// The end of the connection.
    Close,
    /// A local failure at the client, which link faults do not affect.
    Abort,
    /// The reply from a closed port.
    Refuse,
}

#[derive(Debug, Default)]
pub(super) struct Connection {
    /// The server that the client has dialled, unless the node's route decides.
    pub(super) server: Option<usize>,
    /// The server's session, once it has accepted the connection.
    pub(super) session: Option<SessionId>,
    /// The client has closed its end and receives nothing more.
    pub(super) client_is_gone: bool,
    pub(super) server_is_gone: bool,
    pub(super) to_server: Pipe,
    pub(super) to_client: Pipe,
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Pipe {
    /// When the last packet arrives, so that the next one does not overtake it.
    pub(super) last_arrival: Instant,
    /// Packets that wait for the flow to open.
    pub(super) held: Vec<Packet>,
    /// A packet was lost, so that nothing can arrive behind it.
    pub(super) is_broken: bool,
    /// The number of bytes to deliver before resetting the connection.
    pub(super) cut_after: Option<usize>,
}

/// The part of a packet that arrives.
pub(super) struct Passed {
    pub(super) packet: Packet,
    /// Whether the connection is reset afterwards.
    pub(super) is_cut: bool,
}

impl Connection {
    pub(super) const fn pipe(&mut self, direction: Direction) -> &mut Pipe {
        match direction {
            Direction::ToServer => &mut self.to_server,
            Direction::ToClient => &mut self.to_client,
        }
    }

    /// Converts a packet into the event that the client receives.
    pub(super) fn at_client(&mut self, packet: Packet) -> Option<Delivery> {
        if self.client_is_gone {
            return None;
        }

        self.client_is_gone = matches!(packet, Packet::Close | Packet::Abort | Packet::Refuse);
        Some(match packet {
            Packet::Open => Delivery::Connected,
            Packet::Bytes(bytes) => Delivery::Bytes(bytes),
            Packet::Close | Packet::Abort => Delivery::Closed,
            Packet::Refuse => {
                self.server_is_gone = true;
                Delivery::Refused
            }
        })
    }

    pub(super) const fn close_at_server(&mut self) {
        self.session = None;
        self.server_is_gone = true;
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.client_is_gone && self.server_is_gone
    }
}

impl Pipe {
    /// Applies the faults to a packet that is due. Returns `None` if it is lost or held.
    pub(super) fn pass(&mut self, mut packet: Packet, flow: Flow) -> Option<Passed> {
        if packet == Packet::Abort {
            return Some(Passed {
                packet,
                is_cut: false,
            });
        }
        if self.is_broken {
            return None;
        }

        match flow {
            Flow::Lost => {
                self.is_broken = true;
                return None;
            }
            Flow::Held => {
                self.held.push(packet);
                return None;
            }
            // Earlier packets are still held and must arrive first.
            Flow::Open if !self.held.is_empty() => {
                self.held.push(packet);
                return None;
            }
            Flow::Open => {}
        }

        let mut is_cut = false;
        if let Packet::Bytes(bytes) = &mut packet
            && let Some(room) = self.cut_after
        {
            if bytes.len() < room {
                self.cut_after = Some(room - bytes.len());
            } else {
                bytes.truncate(room);
                self.cut_after = None;
                is_cut = true;
            }
        }

        Some(Passed { packet, is_cut })
    }
}

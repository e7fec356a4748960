//! Reads a connection whose votes need the acknowledgement of replicas (R28), or the count of
//! evicted keys (R37).

use super::{Context, Nodes};
use crate::ids::ConnectionId;
use crate::node::{Input, Peer};
use crate::wire::push::Push;

impl Nodes {
    /// Returns the next frame that has passed the connection's
    /// [gate](crate::node::gate::Gate).
    pub(super) fn read_through_gate(
        &mut self,
        cx: &mut Context,
        from: Peer,
        id: ConnectionId,
        bytes: &mut &[u8],
    ) -> Option<Input> {
        loop {
            let connection = self.connection(from)?;
            // An earlier frame may have closed the connection, and another may have replaced it.
            if connection.id() != id {
                return None;
            }
            if let Some(input) = connection.gate.as_mut()?.pop() {
                return Some(input);
            }

            let input = self.read_frame(cx, from, id, bytes)?;
            // This push answers a command, so the next reply cannot be matched until it has been
            // handled.
            if let Input::Push(frame) = &input
                && matches!(Push::parse(frame), Some(Push::Subscribed))
            {
                return Some(input);
            }

            let node = self.nodes.get_mut(from.node.index())?;
            let link = node.links.get_mut(from.link);
            let gate = link.connection_mut()?.gate.as_mut()?;
            let was_due = gate.is_due();
            // A batch has left the rest of its replies in the buffer.
            let pushed = core::iter::once(input)
                .chain(self.buffered.drain(..))
                .try_for_each(|input| gate.push(input));

            // The next `WAIT` needs a payload even if no command follows.
            if gate.is_due() && !was_due {
                cx.outputs.flush(id);
            }
            if let Err(fault) = pushed {
                self.fail(cx, from, fault);
            }
        }
    }
}

//! Names are looked up on a thread of their own, at most one for each node: a resolver that hangs holds up one node, and
//! does not gather threads.

use super::Reactor;
use alloc::sync::Arc;
use core::net::SocketAddr;
use redlock_adapter::dial::looked_up;
use redlock_core::DisconnectReason;
use std::io;
use std::sync::mpsc::Sender;
use std::thread;

/// Looks a name up; it may block for as long as it likes.
pub(crate) type LookUp = fn(&str, u16) -> io::Result<Vec<SocketAddr>>;

/// A host and a port.
pub(super) type Place = (String, u16);

/// What a look-up found, for the node with this index.
pub(super) type Found = (usize, Place, Result<Vec<SocketAddr>, DisconnectReason>);

/// Looks a name up, and says what was found into `found`, then wakes the reader.
pub(super) fn start(
    look_up: LookUp,
    node: usize,
    place: Place,
    found: Sender<Found>,
    reactor: Arc<Reactor>,
) -> io::Result<()> {
    let work = move || {
        let addresses = looked_up(&place.0, look_up(&place.0, place.1));
        // The client may be gone meanwhile.
        if found.send((node, place, addresses)).is_ok() {
            reactor.ring();
        }
    };
    thread::Builder::new().name("redlock-resolve".into()).spawn(work)?;
    Ok(())
}

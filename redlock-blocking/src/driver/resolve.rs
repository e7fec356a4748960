//! Resolves hostnames on background threads, one per link at a time. A hung lookup delays only its link and
//! does not accumulate threads.

use super::Reactor;
use alloc::sync::Arc;
use core::net::SocketAddr;
use redlock_adapter::dial::looked_up;
use redlock_core::DisconnectReason;
use std::io;
use std::sync::mpsc::Sender;
use std::thread;

/// A blocking hostname lookup.
pub(crate) type LookUp = fn(&str, u16) -> io::Result<Vec<SocketAddr>>;

/// A host and a port.
pub(super) type Place = (String, u16);

/// A link index and its lookup result.
pub(super) type Found = (usize, Place, Result<Vec<SocketAddr>, DisconnectReason>);

/// Starts a lookup that sends its result to `found` and wakes the reader.
pub(super) fn start(
    look_up: LookUp,
    link: usize,
    place: Place,
    found: Sender<Found>,
    reactor: Arc<Reactor>,
) -> io::Result<()> {
    let work = move || {
        let addresses = looked_up(&place.0, look_up(&place.0, place.1));
        // The client may have been dropped.
        if found.send((link, place, addresses)).is_ok() {
            reactor.ring();
        }
    };
    thread::Builder::new().name("redlock-resolve".into()).spawn(work)?;
    Ok(())
}

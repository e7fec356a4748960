//! A node's port, which must refuse connections and stay available while the node is killed.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{process, thread};

use socket2::{Domain, Socket, Type};

/// The number of attempts to rebind the port of a killed node.
const BIND_ATTEMPTS: u32 = 2_000;
const BIND_RETRY_DELAY: Duration = Duration::from_millis(1);

/// The listen backlog, matching the standard library's.
const BACKLOG: i32 = 128;

/// These lie below the default ephemeral ports of macOS and Linux, so the kernel gives them only to
/// a socket that asks for them by number.
const CLAIMABLE_PORTS: Range<u16> = 30_000..32_768;
/// Keeps the ports of processes with consecutive IDs apart.
const PROCESS_STRIDE: usize = 257;

/// A TCP port that belongs to one node until it is dropped.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) addr: SocketAddr,
    reservation: Reservation,
}

/// How the port is kept from other sockets while nothing listens on it.
#[derive(Debug)]
enum Reservation {
    /// A TCP socket is bound to it without listening.
    Bound(Option<Socket>),
    /// The node has the UDP port of the same number, which nodes in all processes check first.
    Claimed { _socket: UdpSocket },
}

impl Port {
    /// Listens on `addr`. Port 0 selects a free port.
    pub(super) fn open(addr: SocketAddr) -> io::Result<(Self, TcpListener)> {
        // macOS ignores connections to a bound port instead of refusing them.
        if cfg!(target_vendor = "apple") {
            return Self::open_claimed(addr);
        }

        let listener = TcpListener::bind(addr)?;
        let port = Self {
            addr: listener.local_addr()?,
            reservation: Reservation::Bound(None),
        };
        Ok((port, listener))
    }

    fn open_claimed(mut addr: SocketAddr) -> io::Result<(Self, TcpListener)> {
        if addr.port() != 0 {
            return Self::claim(addr);
        }

        for _ in CLAIMABLE_PORTS {
            addr.set_port(next_claimable_port());
            match check_unused(addr).and_then(|()| Self::claim(addr)) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                claimed => return claimed,
            }
        }

        Err(ErrorKind::AddrInUse.into())
    }

    fn claim(addr: SocketAddr) -> io::Result<(Self, TcpListener)> {
        let reservation = Reservation::Claimed {
            _socket: UdpSocket::bind(addr)?,
        };
        Ok((Self { addr, reservation }, TcpListener::bind(addr)?))
    }

    /// Keeps the port after its listener has been closed.
    pub(super) fn reserve(&mut self) {
        // For a claimed port, this only waits until every copy of the listener is closed.
        let socket = rebind(self.addr).ok();
        if let Reservation::Bound(reserved) = &mut self.reservation {
            *reserved = socket;
        }
    }

    /// Listens on the port again.
    pub(super) fn reopen(&mut self) -> io::Result<TcpListener> {
        let reserved = match &mut self.reservation {
            Reservation::Bound(reserved) => reserved.take(),
            Reservation::Claimed { .. } => None,
        };
        let socket = match reserved {
            Some(socket) => socket,
            None => rebind(self.addr)?,
        };

        socket.listen(BACKLOG)?;
        Ok(socket.into())
    }
}

/// Returns the ports in rotation, so that a new node does not get the clients of a dropped one.
fn next_claimable_port() -> u16 {
    static NEXT: AtomicUsize = AtomicUsize::new(0);

    let offset = (process::id() as usize)
        .wrapping_mul(PROCESS_STRIDE)
        .wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
    let offset = u16::try_from(offset % CLAIMABLE_PORTS.len()).unwrap_or_default();
    CLAIMABLE_PORTS.start + offset
}

/// Fails if another program listens on the port.
///
/// `TcpListener` sets `SO_REUSEADDR`, with which macOS lets it share the port of a server that
/// listens on all addresses. That server would get the clients of a killed node.
fn check_unused(addr: SocketAddr) -> io::Result<()> {
    Socket::new(Domain::for_address(addr), Type::STREAM, None)?.bind(&addr.into())
}

/// Binds `addr` without listening on it.
fn rebind(addr: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    // Closed connections may still occupy the port in `TIME_WAIT`.
    socket.set_reuse_address(true)?;

    // A forked child keeps a copy of the listening socket until it calls `exec`.
    for _ in 0..BIND_ATTEMPTS {
        match socket.bind(&addr.into()) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => thread::sleep(BIND_RETRY_DELAY),
            bound => return bound.map(|()| socket),
        }
    }

    Err(ErrorKind::AddrInUse.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpStream};

    #[test]
    fn a_claimed_port_refuses_connections_and_other_nodes_until_it_is_reopened() {
        let (mut port, listener) = Port::open_claimed((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        assert!(CLAIMABLE_PORTS.contains(&port.addr.port()));

        drop(listener);
        port.reserve();

        let error = TcpStream::connect(port.addr).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        let error = Port::open_claimed(port.addr).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);

        let _listener = port.reopen().unwrap();
        TcpStream::connect(port.addr).unwrap();
    }
}

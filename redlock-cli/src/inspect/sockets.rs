//! One conversation with each node, on a thread and a plain socket of its own.

use core::net::SocketAddr;
use core::time::Duration;
use std::io::{self, ErrorKind, Read, Write};
use std::net::ToSocketAddrs as _;
use std::sync::mpsc;
use std::{panic, thread};

use redlock_adapter::dial::{DialFaults, known_addresses, looked_up, share_of, unreadable};
use redlock_blocking::{Address, Endpoint, Tls};
use redlock_core::{DisconnectReason, Instant, NodeFault};
use redlock_tls::Session;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::clock;
use crate::inspect::{Answer, Conversation, End, Wire, converse};

/// Has the same interview with all nodes at once. It is told the number of each.
pub(super) fn ask_all<T: Send>(
    nodes: &[Address],
    tls: Option<&Tls>,
    patience: Duration,
    interview: impl Fn(usize, &mut Conversation<'_>) -> Result<T, End> + Sync,
) -> Vec<Answer<T>> {
    let interview = &interview;
    thread::scope(|scope| {
        let ask = |(number, address): (usize, &'_ Address)| {
            let address = address.clone();
            let node = thread::Builder::new().name(format!("redlock-node-{number}"));
            node.spawn_scoped(scope, move || {
                let mut wire = Sockets { tls, patience, dialed: Vec::new(), connection: None };
                let said = converse(&address, patience, &mut wire, |node| interview(number, node));
                Answer { address, said }
            })
        };
        let threads: Vec<_> = nodes.iter().enumerate().map(ask).collect();
        let answers = threads.into_iter().zip(nodes).map(|(thread, address)| match thread {
            Ok(thread) => thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic)),
            Err(error) => Answer { address: address.clone(), said: Err(NodeFault::Io(error.to_string())) },
        });
        answers.collect()
    })
}

/// Connections to a node, one after the other.
struct Sockets<'t> {
    tls: Option<&'t Tls>,
    patience: Duration,
    /// The addresses that were tried so far.
    dialed: Vec<String>,
    connection: Option<Connection>,
}

struct Connection {
    socket: Patient,
    tls: Option<Session>,
}

/// A socket that blocks until a deadline.
struct Patient {
    socket: Socket,
    until: Instant,
}

impl Wire for Sockets<'_> {
    fn now(&self) -> Instant {
        clock::now()
    }

    fn connect(&mut self, destination: &Address) -> Result<(), DisconnectReason> {
        let (host, port, mut targets): (_, _, Vec<_>) = match destination.endpoint() {
            Endpoint::Tcp { host, port } => {
                let targets = resolve(host, *port, self.patience)?.into_iter();
                (host, *port, targets.map(|target| (target.to_string(), target.into())).collect())
            }
            Endpoint::Unix { path } => {
                let target = SockAddr::unix(path).map_err(|error| DisconnectReason::Io(error.to_string()))?;
                (path, 0, vec![(path.clone(), target)])
            }
        };
        // Never in the clear where TLS is wanted.
        let tls = match (destination.is_tls(), self.tls) {
            (true, None) => return Err(DisconnectReason::Tls("nothing speaks it here".to_owned())),
            (true, tls) => tls,
            (false, _) => None,
        };
        // Another connection meets another server where a name leads to several, in whatever order the resolver has them.
        targets.sort_by_key(|(name, _)| self.dialed.contains(name));
        let share = share_of(self.patience, targets.len());
        let mut faults = DialFaults::default();
        for (name, target) in targets {
            self.dialed.push(name.clone());
            let mut socket = match dial(&target, share) {
                Ok(socket) => socket,
                Err(error) => {
                    faults.add(&name, &error);
                    continue;
                }
            };
            match tls.map(|tls| secure(tls, host, port, &mut socket)).transpose() {
                Ok(tls) => {
                    self.connection = Some(Connection { socket, tls });
                    return Ok(());
                }
                Err(error) => faults.add_tls(&name, &error),
            }
        }
        Err(faults.reason())
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), DisconnectReason> {
        let until = clock::now().saturating_add(self.patience);
        let Some(Connection { socket, tls }) = &mut self.connection else {
            return Err(DisconnectReason::Closed);
        };
        socket.until = until;
        let mut rest = bytes;
        while !rest.is_empty() {
            let written = match tls {
                Some(tls) => tls.write(socket, rest),
                None => socket.write(rest),
            };
            let written = written.map_err(|error| DisconnectReason::Io(error.to_string()))?;
            rest = rest.get(written..).unwrap_or_default();
        }
        Ok(())
    }

    fn receive(&mut self, until: Instant) -> Result<Vec<u8>, DisconnectReason> {
        let Some(Connection { socket, tls }) = &mut self.connection else {
            return Err(DisconnectReason::Closed);
        };
        socket.until = until;
        let mut bytes = vec![0; 16 * 1024];
        let read = match tls {
            Some(tls) => tls.read(socket, &mut bytes),
            None => socket.read(&mut bytes),
        };
        match read {
            Ok(0) => Err(DisconnectReason::Closed),
            Ok(length) => {
                bytes.truncate(length);
                Ok(bytes)
            }
            Err(error) if is_in_vain(&error) => Ok(Vec::new()),
            // It was closed while something was under way to it.
            Err(error)
                if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted) =>
            {
                Err(DisconnectReason::Closed)
            }
            Err(error) => Err(unreadable(&error)),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&mut self.socket);
        }
    }
}

impl Patient {
    /// None would be for ever.
    fn left(&self) -> io::Result<Duration> {
        let left = self.until.saturating_duration_since(clock::now());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left.max(Duration::from_millis(1))) }
    }

    /// A call with a timeout is interrupted also by signals that nobody handles: it goes on for what is left.
    fn again(&mut self, mut call: impl FnMut(&mut Self) -> io::Result<usize>) -> io::Result<usize> {
        loop {
            match call(self) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                done => return done,
            }
        }
    }
}

impl Read for Patient {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.again(|patient| {
            patient.socket.set_read_timeout(Some(patient.left()?))?;
            patient.socket.read(buffer)
        })
    }
}

impl Write for Patient {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.again(|patient| {
            patient.socket.set_write_timeout(Some(patient.left()?))?;
            patient.socket.write(bytes)
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether nothing came in time, in a blocking socket's words.
fn is_in_vain(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// The host's addresses. A resolver may take half a minute, which nobody waits for: its thread ends with the process.
fn resolve(host: &str, port: u16, patience: Duration) -> Result<Vec<SocketAddr>, DisconnectReason> {
    if let Some(known) = known_addresses(host, port) {
        return Ok(known);
    }
    let (sender, found) = mpsc::channel();
    let name = host.to_owned();
    let look_up = move || drop(sender.send((name.as_str(), port).to_socket_addrs().map(Iterator::collect)));
    let started = thread::Builder::new().name("redlock-resolve".into()).spawn(look_up);
    let found = started.and_then(|_| match found.recv_timeout(patience) {
        Ok(found) => found,
        Err(_) => Err(io::Error::other(format!("the resolver has not answered within {patience:?}"))),
    });
    looked_up(host, found)
}

fn dial(target: &SockAddr, share: Duration) -> io::Result<Patient> {
    let until = clock::now().saturating_add(share);
    let socket = Socket::new(target.domain(), Type::STREAM, None)?;
    socket.connect_timeout(target, share)?;
    if target.domain() != Domain::UNIX {
        socket.set_tcp_nodelay(true)?;
    }
    Ok(Patient { socket, until })
}

fn secure(tls: &Tls, host: &str, port: u16, socket: &mut Patient) -> io::Result<Session> {
    let mut session = tls.session(host, port)?;
    match session.handshake(socket) {
        Ok(()) => Ok(session),
        Err(error) if is_in_vain(&error) => Err(ErrorKind::TimedOut.into()),
        Err(error) => Err(error),
    }
}

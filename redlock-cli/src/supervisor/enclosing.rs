//! Lets a nested `redlock run` ask the supervisors above it which locks protect it.
//!
//! An environment variable cannot answer that: it outlives the lock and can be copied to unrelated
//! processes. Instead, each supervisor answers on an abstract Unix socket, and a process asks only
//! its own ancestors. An ancestor waits for that process and terminates it if the lock is lost.
//! This needs Linux.

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(crate) use platform::enclosing;
pub(super) use platform::listen;

/// The lock that a supervisor enforces.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct HeldLock {
    /// A hash of the nodes and the key.
    pub(crate) lock_id: u64,
    pub(crate) shared: bool,
    pub(crate) fence: Option<u64>,
    pub(crate) at_least: Duration,
    pub(crate) max_hold: Option<Duration>,
}

/// A supervisor's reply.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Enclosing {
    #[serde(rename = "terms")]
    pub(crate) lock: HeldLock,
    /// Whether the lock was lost or is about to expire.
    pub(crate) is_ending: bool,
    /// Whether the lock may be released while descendants still run.
    pub(crate) leave_running: bool,
}

#[cfg(target_os = "linux")]
mod platform {
    use std::iter::successors;
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
    use std::thread;
    use std::time::Duration;

    // rustix cannot represent the PID 0 of a peer in another namespace.
    use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
    use rustix::process::{Pid, geteuid, getpid};

    use super::Enclosing;
    use crate::supervisor::link;
    use crate::supervisor::processes::{self, Process};

    const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

    /// The start time separates equal PIDs in containers that share a network namespace.
    fn address(supervisor: &Process) -> Option<SocketAddr> {
        let name = format!(
            "redlock-keeper-{}-{}",
            supervisor.number(),
            supervisor.started
        );
        SocketAddr::from_abstract_name(name).ok()
    }

    /// Passes each query to `on_query`, on a background thread.
    ///
    /// A failure is not fatal, because a nested run that gets no reply acquires the lock normally.
    pub(crate) fn listen(mut on_query: impl FnMut(UnixStream) + Send + 'static) {
        let Some(address) = Process::of(getpid()).as_ref().and_then(address) else {
            return;
        };
        let Ok(listener) = UnixListener::bind_addr(&address) else {
            return;
        };

        let serve = move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if is_supervised(&stream) {
                    on_query(stream);
                }
            }
        };
        let _optional = thread::Builder::new()
            .name("lock-queries".into())
            .spawn(serve);
    }

    /// Returns whether the peer is a descendant that this supervisor is permitted to terminate.
    fn is_supervised(stream: &UnixStream) -> bool {
        let Ok(peer) = getsockopt(stream, PeerCredentials) else {
            return false;
        };
        // A process that cannot be signalled would keep running after the lock is lost.
        if peer.uid() != geteuid().as_raw() && !processes::may_signal_all() {
            return false;
        }

        let process = Pid::from_raw(peer.pid()).and_then(Process::of);
        successors(process, Process::parent).any(|process| process.is_child())
    }

    /// Returns the replies of the supervisors above this process, innermost first.
    pub(crate) fn enclosing() -> impl Iterator<Item = Enclosing> {
        successors(Process::of(getpid()), Process::parent)
            .skip(1)
            .filter_map(|ancestor| query(&ancestor))
    }

    fn query(ancestor: &Process) -> Option<Enclosing> {
        let stream = UnixStream::connect_addr(&address(ancestor)?).ok()?;

        // Any process can bind an abstract name, and could report a lock that is not held.
        let peer = getsockopt(&stream, PeerCredentials).ok()?;
        if peer.pid() != ancestor.number() {
            return None;
        }

        stream.set_read_timeout(Some(REPLY_TIMEOUT)).ok()?;
        link::receive(stream).next()
    }
}

#[cfg(not(target_os = "linux"))]
mod platform {
    pub(crate) fn listen(_on_query: impl FnMut(std::os::unix::net::UnixStream)) {}

    pub(crate) fn enclosing() -> impl Iterator<Item = super::Enclosing> {
        std::iter::empty()
    }
}

//! Hostname resolution and connection errors, shared by all drivers.

use redlock_core::internals::is_too_many_open_files;
use redlock_core::{Address, DisconnectReason};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

/// Returns the addresses of a host that needs no lookup: an IP literal, or `localhost` (`127.0.0.1`
/// and `::1`).
#[must_use]
pub fn known_addresses(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    if host == "localhost" {
        let ips = [
            IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(Ipv6Addr::LOCALHOST),
        ];
        return Some(ips.map(|ip| SocketAddr::new(ip, port)).to_vec());
    }

    let ip: IpAddr = host.parse().ok()?;
    Some(vec![SocketAddr::new(ip, port)])
}

/// Returns the host and port of a TCP address.
#[must_use]
pub fn host_and_port(address: &Address) -> Option<(String, u16)> {
    address
        .host_and_port()
        .map(|(host, port)| (host.into(), port))
}

/// Resolves a hostname, blocking the calling thread.
///
/// Uses the system resolver, except in builds that link glibc statically. Those read `/etc/hosts`
/// and then query the DNS servers in `/etc/resolv.conf`, without NSS. Each of these files may be at
/// most 64 MiB.
///
/// # Errors
///
/// Returns the resolver's error if the lookup fails.
pub fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    return super::static_resolver::resolve(host, port);
    #[cfg(not(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static")))]
    std::net::ToSocketAddrs::to_socket_addrs(&(host, port)).map(Iterator::collect)
}

/// Converts a lookup result for the engine.
///
/// # Errors
///
/// Returns [`DisconnectReason::Unresolvable`] if the lookup failed or found no address.
pub fn looked_up(
    host: &str,
    found: io::Result<Vec<SocketAddr>>,
) -> Result<Vec<SocketAddr>, DisconnectReason> {
    match found {
        Ok(addresses) if addresses.is_empty() => Err(DisconnectReason::Unresolvable(format!(
            "{host}: no IP address found"
        ))),
        Ok(addresses) => Ok(addresses),
        Err(error) if is_too_many_open_files(&error) => Err(DisconnectReason::TooManyOpenFiles),
        Err(error) => Err(DisconnectReason::Unresolvable(format!("{host}: {error}"))),
    }
}

/// Runs blocking work, such as a DNS lookup, on a detached thread.
///
/// Unlike work on a runtime's blocking pool, a hung lookup then cannot delay the runtime's
/// shutdown.
///
/// # Errors
///
/// Fails if `work` fails or panics, or if the thread cannot be started.
pub async fn on_a_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    struct Slot<T> {
        result: Option<io::Result<T>>,
        waker: Option<Waker>,
    }

    let slot = Arc::new(Mutex::new(Slot {
        result: None,
        waker: None,
    }));
    let thread_slot = Arc::clone(&slot);
    let run = move || {
        let result = super::foreign::caught(work).flatten();

        let mut slot = thread_slot.lock().unwrap_or_else(PoisonError::into_inner);
        slot.result = Some(result);
        let waker = slot.waker.take();
        drop(slot);

        if let Some(waker) = waker {
            waker.wake();
        }
    };
    std::thread::Builder::new()
        .name("redlock-resolve".into())
        .spawn(run)?;

    poll_fn(|cx| {
        let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
        match slot.result.take() {
            Some(result) => Poll::Ready(result),
            None => {
                slot.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    })
    .await
}

/// Divides a timeout equally among addresses, so that an unresponsive one cannot use all of it.
#[must_use]
pub fn share_of(time: Duration, addresses: usize) -> Duration {
    time / u32::try_from(addresses).unwrap_or(u32::MAX).max(1)
}

/// The order in which the addresses of one host are tried. Keep it between connection attempts.
///
/// An address whose handshake did not complete is tried last in the next attempt. Otherwise a
/// server that accepts connections but hangs would use up every attempt.
#[derive(Debug, Default)]
pub struct Dial {
    /// The addresses that were tried without a completed handshake, oldest first.
    failed: Vec<SocketAddr>,
    /// The addresses that this attempt has not tried yet.
    left: VecDeque<SocketAddr>,
    /// Each address's part of the timeout.
    share: Duration,
    /// Whether the host has more than one address.
    has_choice: bool,
}

impl Dial {
    /// Starts an attempt that divides `timeout` among `addresses`.
    pub fn start(&mut self, mut addresses: Vec<SocketAddr>, timeout: Duration) {
        self.failed.retain(|failed| addresses.contains(failed));
        // `None` sorts first, so the addresses that have not failed lead, in the resolver's order.
        addresses.sort_by_key(|address| self.failed.iter().position(|failed| failed == address));

        self.share = share_of(timeout, addresses.len());
        self.has_choice = addresses.len() > 1;
        self.left = addresses.into();
    }

    /// Returns the next address of this attempt, and its share of the timeout.
    ///
    /// When the share has passed, start the next address but keep waiting for this one. With many
    /// addresses or a distant host, a share is shorter than a handshake.
    pub fn next_address(&mut self) -> Option<(SocketAddr, Duration)> {
        let address = self.left.pop_front()?;
        // The address counts as failed until its handshake completes.
        self.make_last(address);
        Some((address, self.share))
    }

    /// Makes `address` the one that [`on_established`](Self::on_established) refers to.
    pub(crate) fn make_last(&mut self, address: SocketAddr) {
        self.failed.retain(|failed| *failed != address);
        self.failed.push(address);
    }

    /// Returns whether this attempt has no further address.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.left.is_empty()
    }

    /// Records that the handshake with the last address has completed.
    pub fn on_established(&mut self) {
        self.failed.pop();
    }

    /// Returns whether an earlier failure changes the order of the next attempt.
    pub(crate) fn has_history(&self) -> bool {
        self.has_choice && !self.failed.is_empty()
    }
}

/// The error code for an unsupported address family, which has no `ErrorKind`.
#[cfg(unix)]
const EAFNOSUPPORT: i32 = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
/// Winsock's `WSAEAFNOSUPPORT`.
#[cfg(not(unix))]
const EAFNOSUPPORT: i32 = 10_047;

/// Collects the connection error of each address of a node.
#[derive(Debug, Default)]
pub struct DialFaults {
    text: String,
    /// Whether any error was neither a refusal nor a lack of IPv6, such as a timeout.
    is_mixed: bool,
    /// Whether any address refused.
    has_refusal: bool,
    /// Whether any attempt timed out.
    has_timeout: bool,
    /// Whether an attempt failed because this machine does not have the address `::1`.
    lacks_ipv6: bool,
    /// Whether any TLS handshake failed.
    is_tls: bool,
    /// Whether any attempt failed because this process could not open a socket.
    lacks_descriptors: bool,
}

impl DialFaults {
    /// Records a failed connection attempt.
    pub fn add(&mut self, target: &str, error: &io::Error) {
        if !self.text.is_empty() {
            self.text.push_str("; ");
        }
        self.text.push_str(&format!("{target}: {error}"));

        if matches!(
            error.kind(),
            io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound
        ) {
            self.has_refusal = true;
        } else if is_missing_ipv6_loopback(target, error) {
            self.lacks_ipv6 = true;
        } else {
            self.is_mixed = true;
        }

        self.has_timeout |= error.kind() == io::ErrorKind::TimedOut;
        self.lacks_descriptors |= is_too_many_open_files(error);
    }

    /// Records a failed TLS handshake.
    pub fn add_tls(&mut self, target: &str, error: &io::Error) {
        self.add(target, error);
        if error.kind() == io::ErrorKind::TimedOut {
            self.text
                .push_str(" (check that TLS is enabled on this port)");
        }

        self.is_mixed = true;
        self.is_tls = true;
    }

    /// Combines the errors. The result is `Refused` only if every address refused. On a machine
    /// without IPv6, `::1` does not count, because no server can listen there.
    #[must_use]
    pub fn reason(self) -> DisconnectReason {
        if self.lacks_descriptors {
            DisconnectReason::TooManyOpenFiles
        } else if self.is_tls {
            DisconnectReason::Tls(self.text)
        } else if self.has_timeout {
            // Windows reports a refusal only after about 2 s, so a stopped server can time out.
            DisconnectReason::Io(self.text + " (check that the server is running)")
        } else if self.is_mixed || (self.lacks_ipv6 && !self.has_refusal) {
            DisconnectReason::Io(self.text)
        } else {
            DisconnectReason::Refused(self.text)
        }
    }
}

/// Returns whether `target` is on `::1`, and `error` shows that IPv6 is disabled or unsupported.
fn is_missing_ipv6_loopback(target: &str, error: &io::Error) -> bool {
    let is_loopback = target
        .parse::<SocketAddr>()
        .is_ok_and(|address| address.ip() == Ipv6Addr::LOCALHOST);
    let is_disabled = matches!(
        error.kind(),
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::NetworkUnreachable
    );

    is_loopback && (is_disabled || error.raw_os_error() == Some(EAFNOSUPPORT))
}

/// Converts a read error for the engine. `InvalidData` is reported as a TLS error, since sockets
/// never return it.
#[must_use]
pub fn unreadable(error: &io::Error) -> DisconnectReason {
    if error.kind() == io::ErrorKind::InvalidData {
        DisconnectReason::Tls(error.to_string())
    } else {
        DisconnectReason::Io(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::ErrorKind;

    #[test]
    fn literals_and_localhost_need_no_resolver() {
        assert_eq!(
            known_addresses("10.0.0.1", 1),
            Some(vec![SocketAddr::from(([10, 0, 0, 1], 1))])
        );
        assert_eq!(
            known_addresses("::1", 2),
            Some(vec![SocketAddr::from((Ipv6Addr::LOCALHOST, 2))])
        );
        assert_eq!(
            known_addresses("localhost", 3).map(|addresses| addresses.len()),
            Some(2)
        );
        assert_eq!(known_addresses("redis.example.com", 3), None);
        assert_eq!(known_addresses("fe80::1%eth0", 3), None);
    }

    #[test]
    fn r27_a_node_is_refused_only_if_every_address_refuses() {
        let mut faults = DialFaults::default();
        faults.add("[::1]:1", &ErrorKind::ConnectionRefused.into());
        faults.add("/run/r.sock", &ErrorKind::NotFound.into());
        let text = "[::1]:1: connection refused; /run/r.sock: entity not found";
        assert_eq!(faults.reason(), DisconnectReason::Refused(text.into()));

        let mut faults = DialFaults::default();
        faults.add("a", &ErrorKind::ConnectionRefused.into());
        faults.add("b", &ErrorKind::TimedOut.into());
        assert_eq!(
            faults.reason(),
            DisconnectReason::Io(
                "a: connection refused; b: timed out (check that the server is running)".into()
            )
        );
    }

    #[test]
    fn r27_localhost_is_refused_on_a_machine_without_ipv6() {
        let refusal = ErrorKind::ConnectionRefused.into();
        let is_refused = |attempts: &[(&str, &io::Error)]| {
            let mut faults = DialFaults::default();
            for (target, error) in attempts {
                faults.add(target, error);
            }
            matches!(faults.reason(), DisconnectReason::Refused(_))
        };

        for error in &[
            ErrorKind::AddrNotAvailable.into(),
            ErrorKind::NetworkUnreachable.into(),
            io::Error::from_raw_os_error(EAFNOSUPPORT),
        ] {
            assert!(is_refused(&[("127.0.0.1:1", &refusal), ("[::1]:1", error)]));
            assert!(!is_refused(&[("[::1]:1", error)]));
            // The route to another host may return.
            assert!(!is_refused(&[("a", &refusal), ("[2001:db8::1]:1", error)]));
        }
    }

    #[test]
    fn a_failed_handshake_is_a_tls_error() {
        let mut faults = DialFaults::default();
        faults.add("a", &ErrorKind::ConnectionRefused.into());
        faults.add_tls("b", &io::Error::other("unknown issuer"));
        assert_eq!(
            faults.reason(),
            DisconnectReason::Tls("a: connection refused; b: unknown issuer".into())
        );
    }

    #[test]
    fn an_attempt_starts_after_the_last_failed_handshake() {
        let [a, b, c] = [1, 2, 3].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        let mut dial = Dial::default();
        let first_of = |dial: &mut Dial, addresses: [SocketAddr; 3]| {
            dial.start(addresses.into(), Duration::from_secs(3));
            dial.next_address().unwrap().0
        };

        // The resolver may change the order.
        assert_eq!(first_of(&mut dial, [a, b, c]), a);
        assert_eq!(first_of(&mut dial, [a, c, b]), c);
        assert_eq!(first_of(&mut dial, [c, a, b]), b);
        assert_eq!(first_of(&mut dial, [b, c, a]), a);

        dial.on_established();
        assert_eq!(first_of(&mut dial, [b, c, a]), a);
    }

    #[test]
    fn addresses_share_the_time() {
        assert_eq!(share_of(Duration::from_secs(2), 2), Duration::from_secs(1));
        assert_eq!(share_of(Duration::from_secs(2), 0), Duration::from_secs(2));
    }
}

//! Connects to the first of a host's addresses that answers, using blocking calls.

use std::net::SocketAddr;
use std::sync::mpsc;
use std::{io, thread};

use redlock_adapter::dial::{Dial, DialFaults};
use redlock_core::DisconnectReason;

/// The step at which a connection failed.
pub(super) enum Failed {
    Connect(io::Error),
    Tls(io::Error),
}

impl Failed {
    pub(super) fn add_to(self, faults: &mut DialFaults, target: &str) {
        match self {
            Self::Connect(error) => faults.add(target, &error),
            Self::Tls(error) => faults.add_tls(target, &error),
        }
    }
}

/// Calls `open` on one thread per address, and returns the first connection. `open` must have a
/// timeout.
///
/// The next address starts when one fails, or when the last one has used its share of the time.
pub(super) fn first<T: Send + 'static>(
    dial: &mut Dial,
    open: impl FnOnce(SocketAddr) -> Result<T, Failed> + Clone + Send + 'static,
) -> Result<T, DisconnectReason> {
    let (sender, results) = mpsc::channel();
    let mut faults = DialFaults::default();

    while let Some((address, share)) = dial.next_address() {
        let open = open.clone();
        let sender = sender.clone();
        let spawned = thread::Builder::new()
            .name("redlock-connect".into())
            .spawn(move || drop(sender.send((address, open(address)))));
        if let Err(error) = spawned {
            faults.add(&address.to_string(), &error);
            continue;
        }

        match results.recv_timeout(share) {
            Ok((_, Ok(connection))) => return Ok(connection),
            Ok((address, Err(failed))) => failed.add_to(&mut faults, &address.to_string()),
            // The attempt continues, and may still finish first.
            Err(_) => {}
        }
    }

    // Without this sender, the channel closes when the last attempt ends.
    drop(sender);
    for (address, result) in results {
        match result {
            Ok(connection) => return Ok(connection),
            Err(failed) => failed.add_to(&mut faults, &address.to_string()),
        }
    }
    Err(faults.reason())
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::sync::{Arc, Barrier};
    use std::time::Duration;

    use super::*;

    fn dial(count: u16) -> Dial {
        let mut dial = Dial::default();
        let addresses = (1..=count).map(|port| ([127, 0, 0, 1], port).into());
        dial.start(addresses.collect(), Duration::from_millis(8));
        dial
    }

    #[test]
    fn an_address_that_outlasts_its_share_can_still_win() {
        let all_started = Arc::new(Barrier::new(8));
        let open = move |address: SocketAddr| {
            all_started.wait();
            if address.port() == 1 {
                Ok(1)
            } else {
                Err(Failed::Connect(ErrorKind::TimedOut.into()))
            }
        };

        assert_eq!(first(&mut dial(8), open), Ok(1));
    }

    #[test]
    fn the_error_names_every_address() {
        let refuse = |_| Err::<(), _>(Failed::Connect(ErrorKind::ConnectionRefused.into()));
        let Err(DisconnectReason::Refused(text)) = first(&mut dial(2), refuse) else {
            panic!("not refused")
        };
        assert!(
            text.contains("127.0.0.1:1") && text.contains("127.0.0.1:2"),
            "{text}"
        );
    }
}

//! Resolves the hostnames of one query.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use redlock_adapter::dial::{known_addresses, looked_up};
use redlock_core::DisconnectReason;

use crate::{clock, retry};

/// An answer that took this long is reused, or a test lock could expire while `check` reconnects.
/// Faster lookups are repeated, which reveals a hostname whose answers vary.
const SLOW: Duration = Duration::from_secs(1);

type Resolver = fn(&str, u16) -> io::Result<Vec<SocketAddr>>;

pub(super) struct Lookups {
    resolver: Resolver,
    slow_answers: BTreeMap<(String, u16), Vec<SocketAddr>>,
}

impl Lookups {
    pub(super) const fn new(resolver: Resolver) -> Self {
        Self {
            resolver,
            slow_answers: BTreeMap::new(),
        }
    }

    /// Returns the addresses of `host`. Waits for `timeout` and the allowance for lookups.
    pub(super) fn resolve(
        &mut self,
        host: &str,
        port: u16,
        timeout: Duration,
    ) -> Result<Vec<SocketAddr>, DisconnectReason> {
        if let Some(known) = known_addresses(host, port) {
            return Ok(known);
        }
        let key = (host.to_owned(), port);
        if let Some(addresses) = self.slow_answers.get(&key) {
            return Ok(addresses.clone());
        }

        let begun = clock::now();
        let limit = timeout.saturating_add(retry::LOOKUP_ALLOWANCE);
        let addresses = looked_up(host, self.look_up(host, port, limit))?;
        if clock::now().saturating_duration_since(begun) >= SLOW {
            self.slow_answers.insert(key, addresses.clone());
        }
        Ok(addresses)
    }

    /// Uses a detached thread, because the system resolver can block far longer than `limit`.
    fn look_up(&self, host: &str, port: u16, limit: Duration) -> io::Result<Vec<SocketAddr>> {
        let (sender, found) = mpsc::channel();
        let resolver = self.resolver;
        let host = host.to_owned();
        thread::Builder::new()
            .name("redlock-resolve".into())
            .spawn(move || drop(sender.send(resolver(&host, port))))?;

        match found.recv_timeout(limit) {
            Ok(found) => found,
            Err(_) => Err(io::Error::other(format!(
                "DNS lookup timed out after {limit:?}"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_lookup_may_outlast_the_timeout_and_is_not_repeated() {
        let mut lookups = Lookups::new(|_, port| {
            thread::sleep(SLOW);
            Ok(vec![([127, 0, 0, 1], port).into()])
        });
        let addresses = lookups.resolve("redis.test", 1, SLOW / 2).unwrap();

        lookups.resolver = |_, _| Ok(Vec::new());

        assert_eq!(lookups.resolve("redis.test", 1, SLOW), Ok(addresses));
        lookups.resolve("other.test", 1, SLOW).unwrap_err();
    }

    #[test]
    fn a_fast_lookup_is_repeated() {
        let mut lookups = Lookups::new(|_, port| Ok(vec![([127, 0, 0, 1], port).into()]));
        let first = lookups.resolve("redis.test", 1, SLOW).unwrap();

        lookups.resolver = |_, port| Ok(vec![([127, 0, 0, 2], port).into()]);

        assert_ne!(lookups.resolve("redis.test", 1, SLOW).unwrap(), first);
    }
}

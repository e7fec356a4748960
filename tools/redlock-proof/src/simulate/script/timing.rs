//! How long the steps of the protocol may take on a script's network.

use super::Script;
use redlock_core::Config;
use redlock_core::internals::machine::WaitTerms;
use std::time::Duration;

/// Servers round expiry times to this.
pub(super) const RESOLUTION: Duration = Duration::from_millis(1);

/// How long a client keeps a connection that owes it replies (R11).
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// How long a polling client leaves a lock to others after a streak of holds.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// How long a client polls after a queue script has failed.
pub(super) const FALLBACK: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timing {
    /// The longest between any client and healthy node.
    pub(super) round_trip: Duration,
    pub(super) node_timeout: Duration,
    pub(super) min_retry_delay: Duration,
    pub(super) max_retry_delay: Duration,
    /// How long a queue entry or a reservation lasts.
    pub(super) entry_lifetime: Duration,
}

impl Timing {
    pub(super) fn new(script: &Script, config: &Config, is_acknowledged: bool) -> Self {
        let links = script.site.clients.iter().flat_map(|client| &client.links);
        let one_way = links.map(|link| link.latency + link.jitter).max();
        let mut round_trip = one_way.unwrap_or_default() * 2;
        // A command can find its connection blocked by an earlier `WAIT` (R28).
        if is_acknowledged {
            round_trip = (round_trip + RESOLUTION) * 2;
        }

        let (min_retry_delay, max_retry_delay) = config.retry_delay();
        Self {
            round_trip,
            node_timeout: config.node_timeout_for(script.ttl),
            min_retry_delay,
            max_retry_delay,
            entry_lifetime: WaitTerms::lifetime_for(script.ttl),
        }
    }

    fn round_trips(self, count: u32) -> Duration {
        self.round_trip * count + RESOLUTION
    }

    /// From the start of the deciding round to the grant. A fence can take two rounds.
    pub(super) fn grant(self) -> Duration {
        self.round_trips(2)
    }

    /// A refused `SET`, the join, and the notification of the holder.
    pub(super) fn join(self) -> Duration {
        self.round_trips(3)
    }

    /// A release or leave, including a redirect and the return of a reservation.
    pub(super) fn cleanup(self) -> Duration {
        self.round_trips(8)
    }

    /// Finding the servers, and the handshakes.
    pub(super) fn connect(self) -> Duration {
        let handshakes = self.round_trips(10);
        // If they outlast the first attempt, the second follows after a retry delay.
        if handshakes > self.node_timeout {
            handshakes + self.max_retry_delay
        } else {
            handshakes
        }
    }

    /// Passing a lock on, with a few split votes between clients that arrived together.
    pub(super) fn handover(self) -> Duration {
        (self.round_trip + RESOLUTION) * 16
    }

    /// How long a waiter keeps a minority's reservations, after this many split votes in its wait.
    pub(super) fn split_delay(self, splits: usize) -> Duration {
        let factor = 2_u32.saturating_pow(u32::try_from(splits).unwrap_or(u32::MAX));
        let first = (self.round_trip * 2).max(RESOLUTION);
        first.saturating_mul(factor).min(self.node_timeout)
    }

    /// Finding a free lock without a notification.
    pub(super) fn refresh(self) -> Duration {
        self.entry_lifetime / 4 + self.max_retry_delay
    }
}

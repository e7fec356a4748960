//! The pending lookups of one hostname.
//!
//! A network outage also loses DNS queries, and glibc repeats a query only after 5 s. A lock could
//! expire in that time, so further lookups start beside a silent one. The silent one continues,
//! because the resolver may only be slow.

use super::foreign::Foreign;
use super::transport::BoxFuture;
use redlock_core::Instant;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

/// How long the newest lookup may be silent before another starts.
const INTERVAL: Duration = Duration::from_secs(1);

/// The most pending lookups, each of which may occupy a thread. With glibc's own repeats, five send
/// about one query per second.
const MAX_PENDING: usize = 5;

type Found = io::Result<Vec<SocketAddr>>;

/// Outlives a connection attempt, so that a hung resolver does not accumulate threads.
#[derive(Default)]
pub(super) struct Lookups {
    /// Oldest first.
    pending: Vec<Lookup>,
}

struct Lookup {
    started: Instant,
    work: Foreign<BoxFuture<Found>>,
}

impl Lookups {
    pub(super) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns when another lookup is due.
    pub(super) fn next_at(&self) -> Instant {
        match self.pending.last() {
            None => Instant::ZERO,
            Some(_) if self.pending.len() >= MAX_PENDING => Instant::MAX,
            Some(newest) => newest.started.saturating_add(INTERVAL),
        }
    }

    /// Calls `resolve` if a lookup is due, and returns a result as soon as any lookup has ended.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        resolve: impl FnOnce() -> BoxFuture<Found>,
    ) -> Poll<Found> {
        if self.next_at() <= now {
            let work = Foreign::new(resolve);
            self.pending.push(Lookup { started: now, work });
        }

        let mut newest_answer = None;
        let mut newest_error = None;
        for mut lookup in std::mem::take(&mut self.pending) {
            match lookup.work.poll(|work| work.as_mut().poll(cx)) {
                Poll::Ready(Ok(addresses)) => newest_answer = Some(addresses),
                Poll::Ready(Err(error)) => newest_error = Some(error),
                Poll::Pending => self.pending.push(lookup),
            }
        }

        if let Some(addresses) = newest_answer {
            // By the next reconnect, the other answers could name a primary that has been replaced.
            self.pending.clear();
            return Poll::Ready(Ok(addresses));
        }

        match newest_error {
            Some(error) => Poll::Ready(Err(error)),
            None => Poll::Pending,
        }
    }
}

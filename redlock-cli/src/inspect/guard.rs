//! Applies the engine's guard to a handshake, to show what a new lock client would wait for.

use std::time::Duration;

use redlock_core::error::NodeFault;
use redlock_core::internals::{Greeting, History, LockTerms, Quarantine};
use redlock_core::{Address, Config, Instant};

use crate::guard::{Reason, RunningGuard};

/// What a handshake has shown about the locks that a server may have lost.
#[derive(Clone, Debug)]
pub(crate) struct GuardEvidence {
    pub(super) greeting: Greeting,
    /// How long ago the Sentinels have promoted the server.
    pub(super) by_sentinels: Option<Duration>,
    pub(super) read_at: Instant,
}

impl GuardEvidence {
    /// Returns why a new client with these settings would get no vote from the server at `now`.
    pub(super) fn fault(
        &self,
        address: &Address,
        ttl: Duration,
        restart_guard: Option<Duration>,
        now: Instant,
    ) -> Option<NodeFault> {
        let mut builder = Config::builder().nodes([address]);
        if let Some(guard) = restart_guard {
            builder = builder.restart_guard(guard);
        }
        // A client rejects a default TTL above its guard.
        let longest = restart_guard.filter(|guard| !guard.is_zero());
        let ttl = ttl.min(longest.unwrap_or(Duration::MAX));
        let config = builder.default_ttl(ttl).build().ok()?;

        let mut history = History::default();
        history.by_sentinels = self.by_sentinels;
        let mut guard = Quarantine::default();
        guard.on_handshake(&config, address, &self.greeting, &history, self.read_at);
        guard.fault(LockTerms::new(ttl, config.drift()), now)
    }

    /// Returns the guard behind a [`fault`](Self::fault), if it has an end.
    pub(super) fn guard(&self, fault: &NodeFault) -> Option<RunningGuard> {
        let mut guard = RunningGuard::of(fault)?;

        // An inspection stores no date, so it finds an age of zero until a lock client has.
        guard.has_started = match guard.reason {
            Reason::Started | Reason::Restarted => true,
            Reason::Takeover => self.greeting.primary_for != Some(Duration::ZERO),
            Reason::Evicted => self.greeting.evicted_ago != Some(Duration::ZERO),
            Reason::UndatedPromotion | Reason::UndatedEviction => false,
        };
        Some(guard)
    }
}

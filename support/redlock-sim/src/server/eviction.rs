//! A server that evicts keys at its memory limit.

use super::Server;
use redlock_core::Instant;

/// The `maxmemory` of a server that can evict, in bytes. No data counts towards it.
const MEMORY_LIMIT: u64 = 1 << 30;

#[doc(hidden)]
impl Server {
    /// Gives the server a memory limit and the policy `volatile-lru`, as most managed services have.
    /// `false` restores `noeviction` without a limit.
    pub fn set_evicting(&mut self, is_evicting: bool) {
        let (limit, policy) = if is_evicting {
            (MEMORY_LIMIT, "volatile-lru")
        } else {
            (0, "noeviction")
        };
        self.core.config.insert("maxmemory", limit.to_string());
        self.core.config.insert("maxmemory-policy", policy.into());
    }

    /// Evicts every key that has a TTL, as if other data had briefly filled the memory. Returns their
    /// number.
    ///
    /// This has no effect unless the server is running and [can evict](Self::set_evicting).
    pub fn evict(&mut self, now: Instant) -> usize {
        self.evict_some(now, |_| true)
    }

    /// Like [`evict`](Self::evict), but only for the chosen keys.
    pub fn evict_some(&mut self, now: Instant, is_chosen: impl Fn(&[u8]) -> bool) -> usize {
        if !self.may_evict() || !self.is_running() {
            return 0;
        }

        let evicted = self
            .core
            .store
            .remove_volatile(self.clock.millis(now), is_chosen);
        self.core.evicted_keys += evicted;
        self.send_invalidations(None);
        evicted
    }

    /// Like [`evict`](Self::evict), but sets the policy if necessary, and always evicts something.
    pub(crate) fn run_out_of_memory(&mut self, now: Instant) {
        if !self.is_running() {
            return;
        }

        // A client that stayed connected would take up to 10 s to notice the policy.
        if !self.may_evict() {
            self.set_evicting(true);
            self.kill_sessions();
        }

        // The application that has filled the memory loses a key too.
        self.core.evicted_keys += 1;
        self.evict(now);
    }

    /// Returns whether the server has a memory limit, and a policy that evicts keys.
    #[must_use]
    pub fn may_evict(&self) -> bool {
        let config = |name| self.core.config(name);
        config("maxmemory") != "0" && config("maxmemory-policy") != "noeviction"
    }
}

//! In-memory nodes on a manual clock, for the blocking adapter.

mod clock;
mod executor;

pub use self::clock::{ManualClock, ManualThread};
use self::executor::Executor;
use crate::memory::{MemoryNodes, default_servers};
use redlock_adapter::Clock;
use redlock_adapter::blocking::ManualClient;
use redlock_adapter::task::Sleep;
use redlock_core::Instant;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// Creates `count` in-memory nodes on a manual clock, and a `redlock_blocking::Redlock` that uses
/// them.
///
/// No sockets are needed, the test does not wait in real time, and every run is identical. Dropping
/// the nodes closes their clients, so bind them to a name such as `_nodes` and not to `_`.
///
/// # Panics
///
/// Panics if `count` is not between 1 and 63.
#[must_use]
pub fn simulated_manual<C: ManualClient>(count: usize) -> (C, ManualNodes) {
    let nodes = ManualNodes::new(count, 0);
    (nodes.client(), nodes)
}

/// In-memory nodes for blocking clients, and the clock of both. The faults of [`MemoryNodes`] are
/// available too.
///
/// The thread that created the nodes moves the clock:
///
/// - [`advance`](Self::advance) moves it by a given time.
/// - A blocking call on that thread, such as `lock` or `wait_lost`, moves it until the call
///   returns.
///
/// Start other threads with [`ManualClock::spawn`], so that the test stays repeatable. A call on
/// any other thread blocks until the clock reaches its result.
pub struct ManualNodes {
    nodes: MemoryNodes,
    executor: Arc<Executor>,
}

impl ManualNodes {
    /// Creates `count` nodes. `seed` decides the tokens and the jitter of their clients, and the
    /// order of threads.
    #[must_use]
    pub fn new(count: usize, seed: u64) -> Self {
        Self::build(seed, |clock, sleep| {
            MemoryNodes::independent(default_servers(count).collect(), clock, sleep).with_seed(seed)
        })
    }

    pub(crate) fn build(
        seed: u64,
        make_nodes: impl FnOnce(Arc<dyn Clock>, Sleep) -> MemoryNodes,
    ) -> Self {
        let executor = Executor::new(seed);
        let timers = Arc::clone(&executor);
        let sleep = Arc::new(move |span| timers.sleep(span));

        let nodes = make_nodes(Arc::<Executor>::clone(&executor), sleep);
        Self { nodes, executor }
    }

    /// Creates an independent client of these nodes, as another process would have.
    ///
    /// # Panics
    ///
    /// Panics if the number of nodes is not between 1 and 63.
    #[must_use]
    #[expect(clippy::expect_used, reason = "a test fixture fails by panicking")]
    pub fn client<C: ManualClient>(&self) -> C {
        let client =
            C::build(self.builder::<C>()).expect("cannot create a client for the simulated nodes");

        // Runs the new driver, so that the client starts to connect before its first call.
        self.advance(Duration::ZERO);
        client
    }

    /// Returns a builder of `C` that uses these nodes and their clock, for setting further options.
    #[must_use]
    pub fn builder<C: ManualClient>(&self) -> C::Builder {
        C::builder_on(
            &self.urls(),
            Arc::new(self.nodes.clone()),
            Arc::<Executor>::clone(&self.executor),
        )
    }

    /// Moves the clock by `duration`. Runs all renewals, timeouts, callbacks and spawned threads on
    /// the way, in order.
    pub fn advance(&self, duration: Duration) {
        self.executor.advance(self.now().saturating_add(duration));
    }

    /// Returns the clock, for spawning threads and sleeping in simulated time.
    #[must_use]
    pub fn clock(&self) -> ManualClock {
        ManualClock(Arc::clone(&self.executor))
    }

    /// Returns the current time, which starts at zero.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.executor.now()
    }
}

impl Deref for ManualNodes {
    type Target = MemoryNodes;

    fn deref(&self) -> &MemoryNodes {
        &self.nodes
    }
}

impl Drop for ManualNodes {
    fn drop(&mut self) {
        self.executor.shut_down();
    }
}

impl fmt::Debug for ManualNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManualNodes")
            .field("nodes", &self.nodes)
            .field("now", &self.now())
            .finish()
    }
}

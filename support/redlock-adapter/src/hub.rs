//! One engine, everyone who asks something of it, and the driver that does what it wants.

use super::after::After;
use super::any::AcquiringAny;
use super::environment::{CallbackRunner, Clock, Entropy, Environment, Process};
use super::feed::{Feed, Subscription};
use super::observe::{Span, Teller};
use super::pending::{Acquiring, Asking, Closing, Connecting};
use super::state::State;
use super::sync::{Arc, AtomicUsize, Mutex, Ordering, lock};
use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::panic::{RefUnwindSafe, UnwindSafe};
use core::task::Waker;
use core::time::Duration;
use redlock_core::{
    AcquireErrorKind, AcquireRequest, Address, Client, Config, ConnectionId, DisconnectReason, Instant,
    NodeId, NodeStatus,
};

/// While there is anything to do, no driver sleeps longer than this: the timers of most systems stop while the machine is
/// suspended, and the clock must be read soon after that (R13).
pub const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// Does what the engine wants. Called with the hub's mutex held, on whichever thread made the engine want it: it must not
/// block, and must not call the hub.
pub trait Driver: Send {
    /// Starts to make a connection. That it stands, or that it cannot be made, is told to the engine in a later
    /// [turn](Shared::turn).
    ///
    /// # Errors
    ///
    /// It is known at once that it cannot be made.
    fn connect(
        &mut self,
        connection: ConnectionId,
        address: &Arc<Address>,
        now: Instant,
    ) -> Result<(), DisconnectReason>;

    /// Writes, at once or when it is told to [flush](Self::flush), and keeps what cannot be written yet. A broken connection
    /// is told in a later turn, after what can still be read from it.
    fn transmit(&mut self, connection: ConnectionId, payload: Bytes);

    /// All that this turn transmits was transmitted; so many operations have no answer yet. Where it `may_gather`, many
    /// operations are under way, and one write of what several turns transmit saves many: it can be left to who takes the
    /// driver's next turn, who has to be woken for it. Else all must be with the sockets, as far as these take it, when
    /// this returns: somebody waits for his answer alone, or nobody does and the process may end (R20).
    fn flush(&mut self, _unanswered: usize, _may_gather: bool) {}

    /// Closes a connection, or gives up making it.
    fn disconnect(&mut self, connection: ConnectionId);

    /// When the next [turn](Shared::turn) is due if nothing else happens; said at the end of each turn.
    fn arm(&mut self, at: Option<Instant>, now: Instant);

    /// Nothing more will be transmitted by a driver that is gone.
    fn part(&mut self) {}

    /// The engine is closed and its connections are: no turn is needed any more.
    fn close(&mut self);

    /// Who has to be woken so that he takes a turn: asked at the end of each, and woken once the mutex is free.
    fn wakes(&mut self) -> Option<Waker> {
        None
    }

    /// Has no effect: the client does not call it.
    #[deprecated(note = "run the driver on a dedicated thread instead")]
    fn makes_way(&self) -> fn() {
        || ()
    }
}

/// One client, as those see it who drive it; [`Hub`] is the same for those who use it.
pub struct Shared<D> {
    inner: Arc<Inner<D>>,
}

struct Inner<D> {
    config: Config,
    clock: Box<dyn Clock>,
    entropy: Box<dyn Entropy>,
    callbacks: Box<dyn CallbackRunner>,
    teller: Teller,
    /// The process that made it: a forked child has its memory, but not its threads, and must not touch its sockets.
    process: Arc<dyn Process>,
    process_id: u32,
    /// Live [`Hub`]s.
    users: AtomicUsize,
    state: Arc<Mutex<State<D>>>,
}

impl<D> Inner<D> {
    fn is_forked(&self) -> bool {
        self.process.is_forked() || std::process::id() != self.process_id
    }
}

impl<D> Drop for Inner<D> {
    /// In a forked child the sockets are the parent's, and so is what watches them: a runtime that took leave of one there would
    /// hear nothing of it here any more. They are never dropped there.
    fn drop(&mut self) {
        if self.is_forked() {
            #[expect(clippy::mem_forget, reason = "the last one drops the state")]
            core::mem::forget(Arc::clone(&self.state));
        }
    }
}

/// The engine and its driver, for the length of one call into them.
#[derive(Debug)]
pub struct Turn<'a, D> {
    /// The engine.
    pub client: &'a mut Client,
    /// The driver.
    pub driver: &'a mut D,
    /// When it began: what is due by then is told first.
    pub start: Instant,
    clock: &'a dyn Clock,
}

impl<D> Turn<'_, D> {
    /// Reads the clock: after a wait or a read returned, before its result is handed to the engine.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.clock.now()
    }
}

impl fmt::Debug for dyn Clock + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.now().fmt(f)
    }
}

impl<D> Clone for Shared<D> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

// What the mutex guards is whole between any two statements that could panic, and so is all else that is shared.
impl<D> UnwindSafe for Shared<D> {}
impl<D> RefUnwindSafe for Shared<D> {}

impl<D> fmt::Debug for Shared<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("config", &self.inner.config).finish_non_exhaustive()
    }
}

impl<D> Shared<D> {
    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// Reads the clock.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.inner.clock.now()
    }

    /// Whether this is a forked child of the process that made the client. Nothing may be touched then: another thread may
    /// have held the mutex when the process was forked, and the sockets are the parent's.
    #[must_use]
    pub fn is_forked(&self) -> bool {
        self.inner.is_forked()
    }

    /// The same without asking the system, for drivers and for who waits already. It misses a child that was made by a bare system
    /// call, past the C library's `fork`: that one is told by its process id when it begins something.
    pub(super) fn is_copied(&self) -> bool {
        self.inner.process.is_forked()
    }
}

impl<D: Driver> Shared<D> {
    /// Runs `work` on the engine and its driver, then carries out what the engine wants, and after that, with the mutex
    /// free again, wakes and calls whom it concerns. `None` in a forked child, with nothing done.
    ///
    /// `work` must drain no output.
    pub fn turn<R>(&self, work: impl FnOnce(&mut Turn<'_, D>) -> R) -> Option<R> {
        let clock = &*self.inner.clock;
        let work = |state: &mut State<D>, start, _: &mut After| {
            work(&mut Turn { client: &mut state.client, driver: &mut state.driver, start, clock })
        };
        (!self.is_copied()).then(|| self.enter(work))
    }

    /// Looks at the driver, without a turn: the engine is not asked. `None` in a forked child.
    pub fn with_driver<R>(&self, look: impl FnOnce(&mut D) -> R) -> Option<R> {
        self.peek(|state, _| look(&mut state.driver))
    }

    /// The same for the calls of this module.
    pub(super) fn with<R>(&self, work: impl FnOnce(&mut State<D>, Instant, &mut After) -> R) -> Option<R> {
        (!self.is_forked()).then(|| self.enter(work))
    }

    /// The clock is read when the mutex is had: what waited for it is not younger.
    fn enter<R>(&self, work: impl FnOnce(&mut State<D>, Instant, &mut After) -> R) -> R {
        let mut after = After::default();
        let mut state = lock(&self.inner.state);
        let now = self.inner.clock.now();
        let result = work(&mut state, now, &mut after);
        state.settle(now, &mut after);
        drop(state);
        self.finish(after);
        result
    }

    fn finish(&self, after: After) {
        after.run(&*self.inner.callbacks, &self.inner.teller);
    }

    /// As [`with`](Self::with), for calls that move nothing in the engine.
    pub(super) fn peek<R>(&self, work: impl FnOnce(&mut State<D>, &mut After) -> R) -> Option<R> {
        if self.is_copied() {
            return None;
        }
        let mut after = After::default();
        let result = work(&mut lock(&self.inner.state), &mut after);
        self.finish(after);
        Some(result)
    }
}

#[cfg(all(test, not(loom)))]
impl<D> Shared<D> {
    /// Runs `work` while another thread seems to have the mutex.
    pub(super) fn while_locked(&self, work: impl FnOnce()) {
        let state = lock(&self.inner.state);
        work();
        drop(state);
    }
}

/// A request for these resources; its entropy is drawn when it is sent.
pub fn request(resources: impl IntoIterator<Item = impl AsRef<[u8]>>) -> AcquireRequest {
    let resources = resources.into_iter().map(|resource| Bytes::copy_from_slice(resource.as_ref()));
    AcquireRequest::all(resources, [0; 16])
}

/// One client, as its users have it: the last one that is dropped, guards and pending operations counted, closes it.
pub struct Hub<D: Driver> {
    shared: Shared<D>,
}

impl<D: Driver> Hub<D> {
    /// A client with these nodes; the driver is told to connect to them before this returns.
    pub fn new(config: Config, environment: Environment, driver: D) -> Self {
        let Environment { clock, entropy, callbacks, process } = environment;
        let clock = Arc::new(clock);
        let now = clock.now();
        // Jitter only: where there is no entropy, acquiring will say so.
        let seed = entropy.draw().map_or(now.as_nanos(), |bytes| {
            bytes.iter().fold(0, |seed: u64, byte| seed.rotate_left(8) ^ u64::from(*byte))
        });
        let state = State::new(&config, driver, seed, {
            let clock = Arc::clone(&clock);
            Arc::new(move || clock.now())
        });
        let inner = Inner {
            config,
            clock: Box::new(clock),
            entropy,
            callbacks,
            teller: Teller::default(),
            process: process.into(),
            process_id: std::process::id(),
            users: AtomicUsize::new(1),
            state: Arc::new(Mutex::new(state)),
        };
        let hub = Self { shared: Shared { inner: Arc::new(inner) } };
        hub.shared.turn(|_| ());
        hub
    }

    /// The same client for those who drive it.
    #[must_use]
    pub const fn shared(&self) -> &Shared<D> {
        &self.shared
    }

    /// Starts to acquire, with entropy drawn for it.
    pub fn acquire(&self, request: &AcquireRequest) -> Acquiring<D> {
        let entropy = match self.shared.inner.entropy.draw() {
            Ok(entropy) => entropy,
            Err(detail) => return Acquiring::failed(self, request, AcquireErrorKind::NoEntropy(detail)),
        };
        let span = Span::acquire(request);
        let started = self.shared.with(|state, now, after| {
            let request = request.clone().entropy(entropy).asked_at(super::system::unix_seconds());
            let operation = state.client.acquire(request.clone(), now);
            state.observer.asked(operation, request.resources(), now, after);
            state.wait_for(operation, request.resources().to_vec());
            (operation, now)
        });
        match started {
            Some((operation, now)) => Acquiring::started(self, operation, request, now, span),
            None => Acquiring::failed(self, request, AcquireErrorKind::Closed),
        }
    }

    /// Starts to acquire whichever of the request's resources is free first.
    pub fn acquire_any(&self, request: &AcquireRequest) -> AcquiringAny<D> {
        AcquiringAny::new(self, request)
    }

    /// Asks who holds a lock.
    pub fn owner(&self, resource: &[u8]) -> Asking<D> {
        let started = self.shared.with(|state, now, _| {
            let operation = state.client.owner(resource, now);
            state.wait_for(operation, Vec::new());
            operation
        });
        Asking::new(self, started)
    }

    /// Asks to be told when a quorum of nodes is ready, or cannot be had, within the configured connect timeout (R27).
    pub fn connect(&self) -> Connecting<D> {
        let timeout = self.shared.config().connect_timeout();
        let started = self.shared.with(|state, now, _| {
            let operation = state.client.connect(timeout, now);
            state.wait_for(operation, Vec::new());
            operation
        });
        Connecting::new(self, started)
    }

    /// Closes: releases what is held, calls off what is pending, then ends all connections. The answer is waited for, not
    /// the start: that is made here.
    pub fn close(&self) -> Closing<D> {
        self.shared.with(|state, now, _| state.close(now));
        Closing::new(self)
    }

    /// How the nodes stand, in the order of the configuration.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeStatus> {
        let ids = || (0..=u8::MAX).map(NodeId::new).zip(self.shared.config().nodes());
        let known = |state: &mut State<D>| ids().filter_map(|(node, _)| state.client.node(node)).collect();
        self.shared.peek(|state, _| known(state)).unwrap_or_else(|| {
            ids().map(|(node, address)| NodeStatus::closed(node, address.to_string().into())).collect()
        })
    }

    /// All events from now on, of which at most `capacity` wait.
    #[must_use]
    pub fn subscribe(&self, capacity: usize) -> Subscription {
        let feed = self.shared.peek(|state, _| {
            let feed = Arc::new(Feed::new(capacity, state.is_closed));
            state.feeds.push(Arc::clone(&feed));
            feed
        });
        let feed = feed.unwrap_or_else(|| Arc::new(Feed::new(capacity, true)));
        Subscription::new(feed, Arc::clone(&self.shared.inner.process))
    }

    /// Whether it is closed for good, or belongs to another process.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.peek(|state, _| state.is_closed).unwrap_or(true)
    }
}

impl<D: Driver> Clone for Hub<D> {
    fn clone(&self) -> Self {
        self.shared.inner.users.fetch_add(1, Ordering::Relaxed);
        Self { shared: self.shared.clone() }
    }
}

impl<D: Driver> Drop for Hub<D> {
    fn drop(&mut self) {
        if self.shared.inner.users.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.shared.with(|state, now, _| state.close(now));
        }
    }
}

impl<D: Driver> fmt::Debug for Hub<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").field("config", self.shared.config()).finish_non_exhaustive()
    }
}

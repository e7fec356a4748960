//! The event loop of the blocking client: a `mio` poller, and the background thread that normally
//! runs it.

mod connector;
mod socket;

use mio::{Events, Poll, Token};
use redlock_adapter::blocking::{Handover, Reader, Scheduler, Wait, park_until, with_parker};
use redlock_adapter::task::{Connections, Pump};
use redlock_adapter::{Hub, Shared};
use redlock_core::Instant;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::thread;
use std::time::Duration;

pub use connector::ConnectedStream;
pub(crate) use connector::{Connect, connector};
pub(crate) use socket::{LookUp, Sockets};

/// The waker's token. All other tokens belong to [`Sockets`].
const INTERRUPT: Token = Token(usize::MAX);
/// Maximum readiness events per poll.
const MAX_EVENTS: usize = 256;

/// The scheduler of a client on real sockets.
pub(crate) struct Reactor {
    handover: Handover<Poller>,
    sockets: Sockets,
    /// Present until the driver starts.
    poll: Mutex<Option<Poll>>,
}

impl Reactor {
    /// Creates a reactor, and the transport whose sockets it polls.
    pub(crate) fn new(look_up: LookUp) -> io::Result<(Arc<Self>, Sockets)> {
        let poll = Poll::new()?;
        let sockets = Sockets::new(poll.registry().try_clone()?, look_up);

        let waker = mio::Waker::new(poll.registry(), INTERRUPT)?;
        // This fails only if the system is out of memory. The reader then wakes within a second
        // anyway.
        let handover = Handover::new(move || drop(waker.wake()));

        let reactor = Arc::new(Self {
            handover,
            sockets: sockets.clone(),
            poll: Mutex::new(Some(poll)),
        });
        Ok((reactor, sockets))
    }
}

impl Scheduler for Reactor {
    fn start(self: Arc<Self>, hub: &Hub<Connections>, pump: Pump) -> io::Result<()> {
        let poll = self
            .poll
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let poll = poll.ok_or(ErrorKind::AlreadyExists)?;
        let shared = hub.shared().clone();

        pump.listen(&self.handover.doorbell());
        // The first turn opens the connections.
        self.handover.doorbell().wake();

        let poller = Poller {
            poll,
            events: Events::with_capacity(MAX_EVENTS),
            sockets: self.sockets.clone(),
            pump,
            shared: shared.clone(),
            has_ended: false,
        };

        let is_idle = move || shared.with_driver(|driver| driver.is_idle()) == Some(true);
        thread::Builder::new()
            .name("redlock".into())
            .spawn(move || self.handover.run(poller, is_idle))?;
        Ok(())
    }

    fn lingers(&self) -> bool {
        true
    }

    fn block_on(
        &self,
        shared: &Shared<Connections>,
        wait: Wait,
        is_ready: &mut dyn FnMut(&Waker) -> bool,
    ) {
        match wait {
            Wait::Until(until) => park_until(|| shared.now(), until, is_ready),
            Wait::Operation => with_parker(|parker, waker| {
                if !is_ready(waker) {
                    self.handover.wait(parker, || is_ready(waker));
                }
            }),
        }
    }
}

/// The state that only the reader uses. Dropping it closes the client, so that no caller waits
/// forever.
struct Poller {
    poll: Poll,
    events: Events,
    sockets: Sockets,
    pump: Pump,
    shared: Shared<Connections>,
    has_ended: bool,
}

impl Reader for Poller {
    fn poll(&mut self, may_block: bool) {
        let alarm = self.pump.alarm();
        let timeout = if !may_block || self.has_ended {
            Some(Duration::ZERO)
        } else if alarm == Instant::MAX {
            None
        } else {
            Some(alarm.saturating_duration_since(self.shared.now()))
        };

        let polled = self.poll.poll(&mut self.events, timeout);
        if polled.is_err_and(|error| error.kind() != ErrorKind::Interrupted) {
            // No reply can be read without the poller. Closing the client ends the callers' waits.
            self.pump.stop(&self.shared);
        }
    }

    fn dispatch(&mut self) {
        self.sockets.dispatch(&self.events);
    }

    fn run(&mut self) -> bool {
        self.has_ended = !self.pump.run(&self.shared);
        !self.has_ended
    }
}

impl Drop for Poller {
    fn drop(&mut self) {
        self.pump.stop(&self.shared);
    }
}

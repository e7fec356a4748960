//! Blocks a thread that may next end the process, until the nodes have run the last releases (R20).
//!
//! Writing the releases is not enough. The sockets of an exiting process reset their connections,
//! and a server then discards the commands that it has not run yet.

use super::{Driver, Shared};
use crate::blocking::park_until;
use crate::{Clock as _, SystemClock};
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// What shows that the nodes have run the last releases.
pub(crate) enum Linger {
    /// The driver is running, and the engine closes once it has the replies.
    UntilClosed,
    /// The driver has ended. The nodes close their connections once they have read everything. See
    /// [`Driver::part`].
    UntilParted(Receiver<()>),
}

impl<D: Driver> Shared<D> {
    /// Waits for at most one node timeout. The hub's mutex must not be held.
    pub(super) fn linger(&self, linger: Linger) {
        let timeout = self.config().node_timeout_for(Duration::MAX);
        match linger {
            Linger::UntilClosed => self.wait_until_closed(timeout),
            Linger::UntilParted(parting) => {
                let _ended_or_timed_out = parting.recv_timeout(timeout);
            }
        }
    }

    fn wait_until_closed(&self, timeout: Duration) {
        // The client's own clock may be one that a test has stopped.
        let until = SystemClock.now().saturating_add(timeout);

        let mut id = None;
        park_until(|| SystemClock.now(), until, &mut |waker| {
            let waker = waker.clone();
            let polled = self.peek(|state, _| state.poll_closed(&mut id, waker));
            polled.is_none_or(|polled| polled.is_closed)
        });
    }
}

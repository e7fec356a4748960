//! Lets waiting callers take the driver's turns, on a runtime that cannot spawn a task for that.

use super::{BoxFuture, Standby};
use crate::Process;
use crate::hub::callers::Callers;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Wake, Waker};
use std::thread;
use std::time::Duration;

/// How long the thread leaves the driver to the callers.
const PAUSE: Duration = Duration::from_millis(2);

/// Leaves the driver to the callers for [`PAUSE`].
pub(super) fn pause() {
    thread::sleep(PAUSE);
}

/// Shares `driver` between a thread and the callers. Returns the callers' part, and the thread's
/// part, which owns the driver. The thread calls `pause` while the callers take the turns.
pub(crate) fn share(
    driver: BoxFuture<()>,
    process: Box<dyn Process>,
    pause: fn(),
) -> (Arc<Callers>, BoxFuture<()>) {
    let standby = Arc::new(Standby::new(driver, process, || true));

    // The driver refers to the hub, which stores the callers, so these references must be weak.
    let callers = Arc::new_cyclic(|callers| {
        let standby = Arc::downgrade(&standby);
        let waker = Waker::from(Arc::new(TurnRequest(Weak::clone(callers))));
        Callers::new(move || {
            if let Some(standby) = standby.upgrade() {
                standby.poll_as_caller(&waker);
            }
        })
    });
    // The first turn registers that waker.
    callers.request_turn();

    let on_thread = poll_fn(move |cx| standby.poll_on_thread(cx.waker(), pause, || ()));
    (callers, Box::pin(on_thread))
}

/// The driver's waker for the callers.
struct TurnRequest(Weak<Callers>);

impl Wake for TurnRequest {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if let Some(callers) = self.0.upgrade() {
            callers.request_turn();
        }
    }
}

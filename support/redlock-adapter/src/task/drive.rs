//! The driver future, which waits for sockets and timers and runs the engine.

use super::{BoxFuture, Connections, Pump};
use crate::{Hub, Shared};
use redlock_core::Instant;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Sleep after two overdue turns in a row. It lets the runtime poll its sockets, so that nodes that
/// have replied do not appear silent.
const MIN_SLEEP: Duration = Duration::from_millis(1);

/// A runtime's timer.
pub type Sleep = Arc<dyn Fn(Duration) -> BoxFuture<()> + Send + Sync>;

/// The driver of one client. Dropping it closes the client.
pub struct Drive {
    shared: Shared<Connections>,
    pump: Pump,
    sleep: Sleep,
    timer: Option<Timer>,
    /// Whether the last poll yielded instead of taking a turn.
    has_yielded: bool,
    /// Whether the last turn ran without sleeping first.
    has_skipped_sleep: bool,
}

struct Timer {
    at: Instant,
    sleep: BoxFuture<()>,
}

impl Drive {
    /// Creates the driver of `hub`.
    #[must_use]
    pub fn new(hub: &Hub<Connections>, pump: Pump, sleep: Sleep) -> Self {
        Self {
            shared: hub.shared().clone(),
            pump,
            sleep,
            timer: None,
            has_yielded: false,
            has_skipped_sleep: false,
        }
    }

    /// Returns whether to yield once before writing, so that other ready tasks can add to the
    /// batch.
    fn should_yield(&self) -> bool {
        !self.has_yielded && self.shared.with_driver(|driver| driver.has_deferred()) == Some(true)
    }

    /// Schedules the wake-up for the next turn.
    fn set_timer(&mut self, cx: &mut Context<'_>) {
        let alarm = self.pump.alarm();
        if alarm == Instant::MAX {
            self.timer = None;
            return;
        }

        // Keep an earlier timer: one spurious wake-up is cheaper than rescheduling for every
        // operation.
        let _later = self.timer.take_if(|timer| timer.at > alarm);

        // A new timer wakes this task only after it has been polled, hence the loop.
        loop {
            if let Some(timer) = &mut self.timer {
                if timer.sleep.as_mut().poll(cx).is_pending() {
                    self.has_skipped_sleep = false;
                    return;
                }
                self.timer = None;
            }

            // An overdue turn runs at once, but not twice in a row: see `MIN_SLEEP`.
            let remaining = alarm.saturating_duration_since(self.shared.now());
            let is_overdue = remaining.is_zero();
            if is_overdue && !self.has_skipped_sleep {
                self.has_skipped_sleep = true;
                cx.waker().wake_by_ref();
                return;
            }

            self.has_skipped_sleep = false;
            let span = if is_overdue { MIN_SLEEP } else { remaining };
            self.timer = Some(Timer {
                at: alarm,
                sleep: (self.sleep)(span),
            });
        }
    }
}

impl Future for Drive {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let drive = &mut *self;
        drive.pump.listen(cx.waker());

        drive.has_yielded = drive.should_yield();
        if drive.has_yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let is_open = drive.pump.run(&drive.shared);
        if !is_open {
            return Poll::Ready(());
        }

        drive.set_timer(cx);
        Poll::Pending
    }
}

impl Drop for Drive {
    fn drop(&mut self) {
        self.pump.stop(&self.shared);
    }
}

impl fmt::Debug for Drive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Drive")
            .field("shared", &self.shared)
            .finish_non_exhaustive()
    }
}

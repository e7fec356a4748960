//! The driver future, which waits for sockets and timers and runs the engine.

use super::connections::{Connections, on_signal};
use super::pipe::Pipe;
use super::signal::Bell;
use super::{BoxFuture, Runtime};
use crate::{Driver as _, Shared, Turn};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::future::Future;
use core::marker::PhantomData;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::thread;

/// Size of the read buffer, normally enough for all outstanding replies.
const BUFFER: usize = 16 * 1024;
/// Sleep after two overdue turns in a row. It lets the runtime poll its sockets, so that nodes that have
/// replied do not appear silent.
const LEAST_SLEEP: Duration = Duration::from_millis(1);
/// Maximum turns for closing a client after its driver is dropped. Each fires at least one timer.
const MOST_LAST_TURNS: usize = 1_000;
/// How long sockets linger so that nodes can read the final commands.
const FAREWELL: Duration = Duration::from_secs(2);

/// The driver of one client.
pub(super) struct Drive<R> {
    shared: Shared<Connections>,
    bell: Arc<Bell>,
    buffer: Vec<u8>,
    timer: Option<(redlock_core::Instant, BoxFuture<()>)>,
    has_stood_back: bool,
    /// Whether the last turn ran without sleeping first.
    has_hurried: bool,
    runtime: PhantomData<fn() -> R>,
}

impl<R: Runtime> Drive<R> {
    pub(super) fn new(shared: Shared<Connections>, bell: Arc<Bell>) -> Self {
        Self {
            shared,
            bell,
            buffer: vec![0; BUFFER],
            timer: None,
            has_stood_back: false,
            has_hurried: false,
            runtime: PhantomData,
        }
    }

    /// Returns whether to yield once before writing, so that other ready tasks can add to the batch.
    fn stands_back(&mut self) -> bool {
        let is_asked = || self.shared.with_driver(|driver| driver.has_deferred()) == Some(true);
        self.has_stood_back = !self.has_stood_back && is_asked();
        self.has_stood_back
    }

    /// Writes a busy turn's output without the hub's mutex. Meanwhile, callers on other threads form the next batch.
    fn write(&self) {
        for (pipe, waker) in self.shared.with_driver(|driver| driver.unwritten()).unwrap_or_default() {
            if !pipe.write(&waker) {
                waker.wake();
            }
        }
    }

    /// Schedules the wake-up for the next turn.
    fn set_timer(&mut self, cx: &mut Context<'_>) {
        let alarm = self.bell.alarm();
        if alarm == redlock_core::Instant::MAX {
            self.timer = None;
            return;
        }
        // Keep an earlier timer: one spurious wake-up is cheaper than rescheduling for every operation.
        let _later = self.timer.take_if(|(at, _)| *at > alarm);
        loop {
            if let Some((_, timer)) = &mut self.timer {
                if timer.as_mut().poll(cx).is_pending() {
                    self.has_hurried = false;
                    return;
                }
                self.timer = None;
            }
            let span = alarm.saturating_duration_since(self.shared.now());
            self.has_hurried = span.is_zero() && !self.has_hurried;
            if self.has_hurried {
                return cx.waker().wake_by_ref();
            }
            self.timer = Some((alarm, R::sleep(if span.is_zero() { LEAST_SLEEP } else { span })));
        }
    }
}

impl<R: Runtime> Future for Drive<R> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let drive = &mut *self;
        drive.bell.listen(cx.waker());
        if drive.stands_back() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let buffer = &mut drive.buffer;
        let is_closed = drive.shared.turn(|turn| {
            take_turn(turn, buffer);
            turn.driver.is_closed()
        });
        if is_closed != Some(false) {
            return Poll::Ready(());
        }
        drive.write();
        drive.set_timer(cx);
        Poll::Pending
    }
}

/// Fires due timers and passes I/O results to the engine.
fn take_turn(turn: &mut Turn<'_, Connections>, buffer: &mut [u8]) {
    turn.driver.wake_up();
    // Fire timers first, so that a flood of input cannot delay them.
    turn.client.handle_timeout(turn.start);
    for link in 0..turn.driver.links() {
        on_signal(turn, link, buffer);
    }
}

impl<R> Drop for Drive<R> {
    /// Closes the client after a runtime shutdown or a panic. Pending operations complete without the nodes'
    /// replies, and held locks are released with their guards.
    fn drop(&mut self) {
        let closed = self.shared.with(|state, now, _| {
            state.driver.orphan();
            state.outlive_driver(now);
            state.driver.is_closed()
        });
        let mut is_closed = closed != Some(false);
        for _ in 0..MOST_LAST_TURNS {
            if is_closed {
                break;
            }
            let closed = self.shared.turn(|turn| {
                if let Some(deadline) = turn.client.poll_timeout() {
                    turn.client.handle_timeout(deadline.at);
                }
                turn.driver.is_closed()
            });
            is_closed = closed != Some(false);
        }
        self.shared.peek(|state, _| {
            if !state.is_outlived() {
                state.driver.part()
            }
        });
    }
}

/// Closes sockets on a background thread, after their peers have read all output.
///
/// Closing a socket with replies in flight resets the connection, and the node would then discard the final
/// releases.
pub(super) fn see_off(mut sockets: Vec<Pipe>) {
    let mut is_over = move || {
        sockets.retain(|socket| !socket.see_off());
        sockets.is_empty()
    };
    if is_over() {
        return;
    }
    let see_off = move || {
        for _ in 0..FAREWELL.as_millis() {
            thread::sleep(Duration::from_millis(1));
            if is_over() {
                return;
            }
        }
    };
    // If the thread cannot start, the sockets close immediately.
    let _refused = thread::Builder::new().name("redlock-farewell".into()).spawn(see_off);
}

impl<R> fmt::Debug for Drive<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Drive").field("shared", &self.shared).finish_non_exhaustive()
    }
}

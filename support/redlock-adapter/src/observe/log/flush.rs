//! Waits for the log without a runtime's timer, because the client's driver has already ended.

use super::Writer;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{io, thread};

/// Completes when a client's log is written, or after a bounded time.
pub(crate) struct Flush {
    writer: Arc<Writer>,
    /// The caller's waker, once a thread is waiting for the writer. That thread takes it when it is
    /// done.
    waiting: Option<Arc<Mutex<Option<Waker>>>>,
}

impl Flush {
    pub(super) const fn new(writer: Arc<Writer>) -> Self {
        Self {
            writer,
            waiting: None,
        }
    }

    /// If `should_block` is true, waits on this thread instead of returning `Pending`.
    pub(crate) fn poll(&mut self, cx: &Context<'_>, should_block: bool) -> Poll<()> {
        if let Some(waiting) = &self.waiting {
            return poll_thread(waiting, cx);
        }
        if self.writer.is_flushed() {
            return Poll::Ready(());
        }

        let waiting = Arc::new(Mutex::new(Some(cx.waker().clone())));
        if !should_block && self.start_thread(Arc::clone(&waiting)).is_ok() {
            self.waiting = Some(waiting);
            return Poll::Pending;
        }

        self.writer.flush();
        Poll::Ready(())
    }

    /// Starts a thread that waits for the writer, and then wakes the caller.
    fn start_thread(&self, waiting: Arc<Mutex<Option<Waker>>>) -> io::Result<()> {
        let writer = Arc::clone(&self.writer);
        let flush = move || {
            writer.flush();
            let waker = waiting
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take();
            if let Some(waker) = waker {
                waker.wake();
            }
        };

        thread::Builder::new()
            .name("redlock-flush".into())
            .spawn(flush)?;
        Ok(())
    }
}

/// Updates the caller's waker, unless the thread is done and has taken it.
fn poll_thread(waiting: &Mutex<Option<Waker>>, cx: &Context<'_>) -> Poll<()> {
    // Cloning or dropping a waker runs the executor's code, so both happen outside the mutex.
    let mut waker = cx.waker().clone();
    let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(old) = &mut *waiting else {
        return Poll::Ready(());
    };

    std::mem::swap(old, &mut waker);
    Poll::Pending
}

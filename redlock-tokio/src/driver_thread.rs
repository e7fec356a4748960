//! Runs a client's driver on a dedicated thread.
//!
//! One blocking task can stall a multi-thread runtime's sockets and timers even while other workers are idle.
//! A driver on that runtime would miss renewals, so it gets a private current-thread runtime instead.

use alloc::sync::Arc;
use core::future::poll_fn;
use core::task::Poll;
use redlock_adapter::task::BoxFuture;
use std::sync::{Mutex, PoisonError, mpsc};
use std::{io, thread};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// Runs `driver` on a new thread until it completes or `application` shuts down.
pub(crate) fn spawn(driver: BoxFuture<()>, application: &Handle) -> io::Result<()> {
    // Start the thread first. If that failed later, dropping the runtime in an async context would panic.
    let (sender, receiver) = mpsc::channel::<(Runtime, JoinHandle<()>)>();
    thread::Builder::new().name("redlock".into()).spawn(move || {
        if let Ok((runtime, owner)) = receiver.recv() {
            let _completed_or_cancelled = runtime.block_on(owner);
        }
    })?;
    let runtime = Builder::new_current_thread().enable_all().build()?;

    let driver = Arc::new(Mutex::new(Some(driver)));
    let stop = StopOnDrop(Arc::clone(&driver));
    let task = runtime.spawn(poll_fn(move |cx| {
        let mut driver = driver.lock().unwrap_or_else(PoisonError::into_inner);
        driver.as_mut().map_or(Poll::Ready(()), |driver| driver.as_mut().poll(cx))
    }));
    // The application's runtime drops this task at shutdown, which closes the client. `spawn_blocking` work
    // that loops on `Guard::is_held` relies on that to stop, and the shutdown waits for such work.
    let owner = application.spawn(async move {
        let _completed_or_panicked = task.await;
        drop(stop);
    });
    let _thread_is_waiting = sender.send((runtime, owner));
    Ok(())
}

/// Drops the driver synchronously, so that the client is closed before the shutdown returns.
struct StopOnDrop(Arc<Mutex<Option<BoxFuture<()>>>>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let driver = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        drop(driver);
    }
}

#[cfg(test)]
mod tests;

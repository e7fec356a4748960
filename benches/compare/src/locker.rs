//! Common traits for the lock libraries under test and the executors that run them.

use std::future::Future;
use std::pin::Pin;
use std::thread;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Params {
    pub(crate) ttl: Duration,
    pub(crate) wait: Duration,
}

pub(crate) trait Locker: Clone + Send + Sync + 'static {
    type Held: Send + Sync + 'static;
    fn connect(urls: &[String]) -> impl Future<Output = Result<Self, String>> + Send;
    fn acquire(
        &self,
        resource: &str,
        params: Params,
    ) -> impl Future<Output = Result<Self::Held, String>> + Send;
    fn release(&self, held: Self::Held) -> impl Future<Output = Result<(), String>> + Send;
    /// Releases the lock without waiting for replies, if the library supports that.
    fn drop_guard(&self, held: Self::Held) -> impl Future<Output = ()> + Send {
        async { drop(held) }
    }
    /// Runs empty work under the lock, if the library supports that.
    fn hold(
        &self,
        _resource: &str,
        _params: Params,
    ) -> impl Future<Output = Result<(), String>> + Send {
        async { Err("this client has no `hold`".to_owned()) }
    }
}

pub(crate) type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

pub(crate) trait Tasks: Copy + Send + Sync + 'static {
    fn spawn<T: Send + 'static>(self, task: impl Future<Output = T> + Send + 'static) -> Boxed<T>;

    /// Uses smol's timer. Tokio's fires up to 1 ms late, which would double a critical section of
    /// 1 ms.
    fn sleep(self, span: Duration) -> Boxed<()> {
        Box::pin(async move {
            smol::Timer::after(span).await;
        })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Tokio;

impl Tasks for Tokio {
    fn spawn<T: Send + 'static>(self, task: impl Future<Output = T> + Send + 'static) -> Boxed<T> {
        let task = tokio::spawn(task);
        Box::pin(async { task.await.expect("a task panicked") })
    }
}

/// Like Tokio's multi-thread runtime, async-std has one executor thread per core.
#[derive(Clone, Copy)]
pub(crate) struct AsyncStd;

impl Tasks for AsyncStd {
    fn spawn<T: Send + 'static>(self, task: impl Future<Output = T> + Send + 'static) -> Boxed<T> {
        Box::pin(async_std::task::spawn(task))
    }
}

/// smol's global executor, which has one thread.
#[derive(Clone, Copy)]
pub(crate) struct Smol;

impl Tasks for Smol {
    fn spawn<T: Send + 'static>(self, task: impl Future<Output = T> + Send + 'static) -> Boxed<T> {
        Box::pin(smol::spawn(task))
    }
}

/// Runs each task on its own thread. The returned futures block when polled.
#[derive(Clone, Copy)]
pub(crate) struct Threads;

impl Tasks for Threads {
    fn spawn<T: Send + 'static>(self, task: impl Future<Output = T> + Send + 'static) -> Boxed<T> {
        let thread = thread::Builder::new()
            .stack_size(256 * 1024)
            .spawn(|| smol::block_on(task));
        let thread = thread.expect("cannot start a thread");
        Box::pin(async { thread.join().expect("a thread panicked") })
    }

    fn sleep(self, span: Duration) -> Boxed<()> {
        Box::pin(async move { thread::sleep(span) })
    }
}

pub(crate) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

macro_rules! adapter {
    ($library:ident) => {
        impl Locker for $library::Redlock {
            type Held = $library::Guard;

            async fn connect(urls: &[String]) -> Result<Self, String> {
                Self::connect(urls.iter().map(String::as_str))
                    .await
                    .map_err(text)
            }

            async fn acquire(&self, resource: &str, params: Params) -> Result<Self::Held, String> {
                let acquire = Self::acquire(self, resource)
                    .ttl(params.ttl)
                    .wait(params.wait);
                acquire.await.map_err(text)
            }

            async fn release(&self, held: Self::Held) -> Result<(), String> {
                held.release().await.map(|_| ()).map_err(text)
            }

            async fn hold(&self, resource: &str, params: Params) -> Result<(), String> {
                let acquire = Self::acquire(self, resource)
                    .ttl(params.ttl)
                    .wait(params.wait);
                acquire.hold(|_| async {}).await.map_err(text)
            }
        }
    };
}

adapter!(redlock_tokio);
adapter!(redlock_async_std);

impl Locker for redlock_blocking::Redlock {
    type Held = redlock_blocking::Guard;

    async fn connect(urls: &[String]) -> Result<Self, String> {
        Self::connect(urls.iter().map(String::as_str)).map_err(text)
    }

    async fn acquire(&self, resource: &str, params: Params) -> Result<Self::Held, String> {
        let acquire = Self::acquire(self, resource)
            .ttl(params.ttl)
            .wait(params.wait);
        acquire.lock().map_err(text)
    }

    async fn release(&self, held: Self::Held) -> Result<(), String> {
        held.release().map(|_| ()).map_err(text)
    }
}

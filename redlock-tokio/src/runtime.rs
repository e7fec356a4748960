//! Tokio, as a client sees it.

use crate::pulse::Pulse;
use crate::socket::Sockets;
use alloc::sync::Arc;
use core::time::Duration;
use redlock_adapter::Clock;
use redlock_adapter::names::Instant;
#[cfg(feature = "tls-no-provider")]
use redlock_adapter::task::Secure;
use redlock_adapter::task::{BoxFuture, Runtime, Transport};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Tokio: the runtime of the types of this crate.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Tokio;

/// Tokio's time, since then.
struct Timers(tokio::time::Instant);

impl Clock for Timers {
    fn now(&self) -> Instant {
        Instant::ZERO.saturating_add(self.0.elapsed())
    }
}

impl Runtime for Tokio {
    fn spawn(driver: BoxFuture<()>) -> Result<(), String> {
        let Ok(runtime) = Handle::try_current() else {
            return Err(
                "no Tokio runtime is running on this thread; create the client inside a runtime, or use \
                 `Builder::spawn_with`"
                    .into(),
            );
        };
        // Nobody waits for its end: a client that is closed needs it no more.
        drop(runtime.spawn(driver));
        Ok(())
    }

    fn sleep(span: Duration) -> BoxFuture<()> {
        let (timer, pulse) = (tokio::time::sleep(span), Pulse::start());
        Box::pin(async move {
            timer.await;
            drop(pulse);
        })
    }

    /// What a worker thread has woken last it runs next, and no other thread does: if a handler drops a guard and then blocks, all that
    /// its client does would stand still meanwhile. So something else is woken behind it.
    fn make_way() {
        if let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        {
            drop(runtime.spawn(core::future::ready(())));
        }
    }

    fn timers() -> Arc<dyn Clock> {
        Arc::new(Timers(tokio::time::Instant::now()))
    }

    fn transport() -> Arc<dyn Transport> {
        Arc::new(Sockets)
    }

    #[cfg(feature = "tls-no-provider")]
    fn secure() -> Result<Option<Arc<dyn Secure>>, String> {
        let tls = redlock_tls::Tls::system().map_err(|error| error.to_string())?;
        Ok(Some(Arc::new(tls)))
    }
}

//! Replacements, in virtual time, for what the examples use besides the lock.
//!
//! `build/faults.rs` puts them into the examples' text.

use super::witness::Work;
use anyhow::Result;
use futures_lite::future::Boxed;
use redlock_tokio::Redlock;
use std::cell::Cell;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

tokio::task_local! {
    /// The client of the current process, for a `main` function.
    pub(super) static CLIENT: Redlock;
    /// Its work, for an example that has no parameter for it.
    pub(super) static WORK: Work;
}

thread_local! {
    static BLOCKED_FOR: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(super) trait ConnectCurrent {
    async fn connect_current(_urls: [&str; 1]) -> std::io::Result<Redlock> {
        Ok(CLIENT.get())
    }
}

impl ConnectCurrent for Redlock {}

/// Replaces the `println!` that stands for a program's work.
pub(super) async fn work() {
    // These programs have no result for their work.
    let _ = WORK.get().run(None).await;
}

/// Makes the next or the running [`spawn_blocking`] take this long.
pub(super) fn block_for(duration: Duration) {
    BLOCKED_FOR.set(duration);
}

pub(super) fn spawn_blocking<T: Send + 'static>(closure: impl FnOnce() -> T) -> JoinHandle<T> {
    tokio::spawn(run_blocking(closure))
}

pub(super) fn spawn_blocking_on<T: Send + 'static>(
    tasks: &TaskTracker,
    closure: impl FnOnce() -> T,
) -> JoinHandle<T> {
    tasks.spawn(run_blocking(closure))
}

/// Runs the closure at once, and keeps its output for as long as its work takes. A real thread would
/// stop Tokio's paused clock.
fn run_blocking<T: Send + 'static>(closure: impl FnOnce() -> T) -> Boxed<T> {
    let output = closure();
    let duration = BLOCKED_FOR.take();
    Box::pin(async move {
        tokio::time::sleep(duration).await;
        output
    })
}

/// A child process whose work continues until its group is killed.
#[cfg(unix)]
pub(super) mod process {
    use super::WORK;

    #[derive(Clone, Copy)]
    pub(crate) struct Pid;

    impl Pid {
        pub(crate) fn from_child(_child: &std::process::Child) -> Self {
            let _ = WORK.get().block(None);
            Self
        }
    }

    #[expect(clippy::upper_case_acronyms, reason = "as in `rustix`")]
    pub(crate) enum Signal {
        KILL,
    }

    pub(crate) fn kill_process_group(_group: Pid, _signal: Signal) -> Option<()> {
        WORK.try_with(|work| work.witness.stop(work.process)).ok()
    }
}

/// A database whose transaction is the work. `tests/fencing.rs` runs the SQL itself.
pub(super) struct Connection(pub(super) Work);

#[expect(
    clippy::needless_pass_by_ref_mut,
    clippy::unnecessary_wraps,
    clippy::unused_self,
    reason = "as in `rusqlite`"
)]
impl Connection {
    pub(super) const fn transaction(&mut self) -> Result<&Self> {
        Ok(self)
    }

    pub(super) fn execute<T>(&self, sql: &str, (_, value): (T, i64)) -> Result<usize> {
        if sql.contains("INSERT INTO fences") {
            self.0.block(Some(value.try_into()?))?;
        }
        Ok(1)
    }

    pub(super) fn query_row(
        &self,
        _sql: &str,
        _parameters: [i64; 1],
        read: impl FnOnce(&Self) -> Result<i64>,
    ) -> Result<i64> {
        read(self)
    }

    pub(super) const fn get(&self, _column: usize) -> Result<i64> {
        Ok(i64::MAX)
    }

    pub(super) const fn commit(&self) -> Result<()> {
        Ok(())
    }
}

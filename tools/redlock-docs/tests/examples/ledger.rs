//! A store that finishes a commit after its caller is dropped, as a database server does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;

#[derive(Clone, Default)]
pub(crate) struct Ledger {
    commit_time: Duration,
    /// The row with the highest fencing token. A transaction locks it until its commit has ended.
    highest_fence: Arc<Mutex<u64>>,
    payments: Arc<AtomicU64>,
}

impl Ledger {
    pub(crate) fn new(commit_time: Duration) -> Self {
        Self {
            commit_time,
            ..Self::default()
        }
    }

    /// Pays unless a payment has committed. Stores the token first, if there is one.
    pub(crate) async fn pay(self, fence: Option<u64>) -> anyhow::Result<()> {
        let mut locked_row = None;
        if let Some(fence) = fence {
            let mut highest = self.highest_fence.lock_owned().await;
            anyhow::ensure!(*highest <= fence, "a newer holder has written");
            *highest = fence;
            locked_row = Some(highest);
        }

        if self.payments.load(Ordering::SeqCst) > 0 {
            return Ok(());
        }

        let commit = tokio::spawn(async move {
            sleep(self.commit_time).await;
            self.payments.fetch_add(1, Ordering::SeqCst);
            drop(locked_row);
        });
        Ok(commit.await?)
    }

    /// Returns the number of payments, once every commit in flight has ended.
    pub(crate) async fn payments(&self) -> u64 {
        sleep(2 * self.commit_time).await;
        self.payments.load(Ordering::SeqCst)
    }
}

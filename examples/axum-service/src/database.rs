//! An in-memory stand-in for the database that all instances share.

use redlock_tokio::Fence;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinError;

const COMMIT_TIME: Duration = Duration::from_secs(3);

/// An invoice's highest fencing token. A transaction locks this row until it ends.
type FenceRow = Arc<tokio::sync::Mutex<Option<Fence>>>;

/// The shared state. Clones refer to the same records.
#[derive(Clone, Debug, Default)]
pub struct Database(Arc<Mutex<Records>>);

/// What the service has done.
#[derive(Clone, Debug, Default)]
pub struct Records {
    /// The invoice of each charge.
    pub charges: Vec<u64>,
    /// The leader's epoch for each batch of reminders.
    pub reminders: Vec<Option<Fence>>,
    fences: BTreeMap<u64, FenceRow>,
}

impl Database {
    /// Returns the records.
    pub fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a transaction by storing its fencing token, which waits for an unfinished commit.
    /// Returns `None` if a later holder has already stored its token.
    pub(crate) async fn begin(&self, invoice: u64, fence: Option<Fence>) -> Option<Transaction> {
        let row = self.records().fences.entry(invoice).or_default().clone();
        let mut highest = row.lock_owned().await;
        if fence < *highest {
            return None;
        }

        *highest = fence;
        Some(Transaction {
            database: self.clone(),
            invoice,
            locked_row: highest,
        })
    }

    /// Sends the reminders that are due, unless a later leader has already written.
    pub(crate) fn send_reminders(&self, epoch: Option<Fence>) {
        let reminders = &mut self.records().reminders;
        if reminders.last().is_none_or(|newest| *newest <= epoch) {
            reminders.push(epoch);
        }
    }
}

/// A transaction on one invoice.
pub(crate) struct Transaction {
    database: Database,
    invoice: u64,
    locked_row: OwnedMutexGuard<Option<Fence>>,
}

impl Transaction {
    pub(crate) fn is_paid(&self) -> bool {
        self.database.records().charges.contains(&self.invoice)
    }

    /// Charges the invoice and commits. As on a real server, dropping this future does not stop the
    /// commit. A request to a payment provider would need an idempotency key too.
    pub(crate) async fn charge(self) -> Result<(), JoinError> {
        let commit = tokio::spawn(async move {
            tokio::time::sleep(COMMIT_TIME).await;
            self.database.records().charges.push(self.invoice);
            drop(self.locked_row);
        });
        commit.await
    }
}

//! An in-memory stand-in for the database and the payment provider that all instances share.

use redlock_tokio::Fence;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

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
}

impl Database {
    /// Returns the records.
    pub fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_paid(&self, invoice: u64) -> bool {
        self.records().charges.contains(&invoice)
    }

    /// Charges an invoice, which takes 3 s. A real request needs an idempotency key too, because a
    /// lock cannot prevent a repeat after a crash.
    pub(crate) async fn charge(&self, invoice: u64) {
        tokio::time::sleep(Duration::from_secs(3)).await;
        self.records().charges.push(invoice);
    }

    /// Sends the reminders that are due, unless a later leader has already written.
    pub(crate) fn send_reminders(&self, epoch: Option<Fence>) {
        let reminders = &mut self.records().reminders;
        if reminders.last().is_none_or(|newest| *newest <= epoch) {
            reminders.push(epoch);
        }
    }
}

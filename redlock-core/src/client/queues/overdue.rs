//! The acquires whose wait has ended in a local queue before its cause was known (R35).

use crate::ids::OperationId;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;

#[derive(Debug, Default)]
pub(in crate::client) struct Overdue(BTreeSet<(Bytes, OperationId)>);

impl Overdue {
    pub(in crate::client) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::client) fn insert(&mut self, key: &Bytes, acquire: OperationId) {
        self.0.insert((key.clone(), acquire));
    }

    pub(in crate::client) fn remove(&mut self, key: &Bytes, acquire: OperationId) {
        self.0.remove(&(key.clone(), acquire));
    }

    /// Returns those that wait for `key`, in arrival order.
    pub(in crate::client) fn of(&self, key: &Bytes) -> Vec<OperationId> {
        let range = (key.clone(), OperationId(0))..=(key.clone(), OperationId(u64::MAX));
        self.0.range(range).map(|(_, acquire)| *acquire).collect()
    }
}

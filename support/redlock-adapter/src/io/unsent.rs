//! A connection's write buffer.

use bytes::{Buf, BytesMut};

/// Maximum capacity that an empty buffer retains.
const MAX_IDLE_CAPACITY: usize = 64 * 1024;

/// A contiguous write buffer. Copying small payloads is cheaper than a system call for each.
#[derive(Debug, Default)]
pub struct Unsent {
    bytes: BytesMut,
}

impl Unsent {
    /// Returns whether the buffer is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the unwritten bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Appends `payload`.
    pub fn push(&mut self, payload: &[u8]) {
        self.bytes.extend_from_slice(payload);
    }

    /// Removes the first `written` bytes.
    pub fn advance(&mut self, written: usize) {
        self.bytes.advance(written.min(self.bytes.len()));
        // `capacity` leaves out the written bytes, which are still allocated.
        if self.bytes.is_empty() && self.bytes.try_reclaim(MAX_IDLE_CAPACITY + 1) {
            self.bytes = BytesMut::new();
        }
    }

    /// Discards the unwritten bytes.
    pub fn clear(&mut self) {
        self.bytes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_buffer_is_freed_once_it_is_written() {
        let mut unsent = Unsent::default();
        unsent.push(&std::vec![0; 10 * MAX_IDLE_CAPACITY]);
        unsent.advance(10 * MAX_IDLE_CAPACITY);
        unsent.push(b"PING");
        assert!(unsent.bytes.capacity() <= MAX_IDLE_CAPACITY);
    }
}

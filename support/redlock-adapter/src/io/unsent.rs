//! A connection's write buffer.

use bytes::{Buf, BytesMut};

/// Maximum capacity that an empty buffer retains.
const KEPT: usize = 64 * 1024;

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
        if self.bytes.is_empty() && self.bytes.capacity() > KEPT {
            self.bytes = BytesMut::new();
        }
    }

    /// Discards the unwritten bytes.
    pub fn clear(&mut self) {
        self.bytes.clear();
    }
}

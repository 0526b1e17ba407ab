//! A connection's input buffer (Redis' query buffer).
//!
//! As in Redis, a grown buffer shrinks [`SHRINK_DELAY`] after its last large use, and an idle one is freed after
//! [`RELEASE_DELAY`].

use std::time::{Duration, Instant};

use bytes::BytesMut;

/// Read size, the same as in Redis.
const READ_BYTES: usize = 16 * 1024;
/// With less spare capacity, the buffer grows before a read.
const SPARE_BYTES_MIN: usize = 8 * 1024;
/// A buffer above this size counts as large.
const LARGE_BYTES: usize = 32 * 1024;
const SHRINK_DELAY: Duration = Duration::from_millis(500);
const RELEASE_DELAY: Duration = Duration::from_secs(2);

/// The input buffer of a connection.
#[derive(Debug)]
pub(super) struct Input {
    pub(super) bytes: BytesMut,
    /// Allocated bytes, including those shared with decoded requests.
    allocated: usize,
    /// When the buffer was last read into, and last needed its size.
    used: Instant,
    large_use: Instant,
}

impl Input {
    pub(super) fn new() -> Input {
        let now = Instant::now();
        Input { bytes: BytesMut::new(), allocated: 0, used: now, large_use: now }
    }

    /// Returns the buffer, with spare capacity for a read.
    pub(super) fn for_read(&mut self) -> &mut BytesMut {
        if self.bytes.capacity() - self.bytes.len() < SPARE_BYTES_MIN {
            self.bytes.reserve(READ_BYTES);
        }
        self.allocated = self.allocated.max(self.bytes.capacity());
        &mut self.bytes
    }

    pub(super) fn record_read(&mut self, now: Instant) {
        self.used = now;
        self.allocated = self.allocated.max(self.bytes.capacity());
        if self.bytes.len() > LARGE_BYTES {
            self.large_use = now;
        }
    }

    /// Shrinks or frees the buffer if it is empty and its delay has passed.
    pub(super) fn shrink(&mut self, now: Instant) {
        // The decoder may have grown the buffer.
        self.allocated = self.allocated.max(self.bytes.capacity());
        if !self.bytes.is_empty() || self.allocated == 0 {
            return;
        }
        if now.saturating_duration_since(self.used) >= RELEASE_DELAY {
            self.release();
        } else if self.is_large() && now.saturating_duration_since(self.large_use) >= SHRINK_DELAY {
            self.bytes = BytesMut::with_capacity(READ_BYTES);
            self.allocated = READ_BYTES;
        }
    }

    /// Frees the buffer if it is empty.
    pub(super) fn release(&mut self) {
        if self.bytes.is_empty() && (self.allocated > 0 || self.bytes.capacity() > 0) {
            self.bytes = BytesMut::new();
            self.allocated = 0;
        }
    }

    pub(super) fn is_large(&self) -> bool {
        self.allocated > LARGE_BYTES
    }

    pub(super) fn is_released(&self) -> bool {
        self.allocated == 0
    }

    /// Returns the used and the spare bytes.
    pub(super) fn sizes(&self) -> (usize, usize) {
        let len = self.bytes.len();
        (len, self.allocated.max(self.bytes.capacity()).saturating_sub(len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_shrinks_and_is_released() {
        let start = Instant::now();
        let after = |millis| start + Duration::from_millis(millis);
        let mut input = Input::new();
        assert_eq!(input.sizes(), (0, 0));
        input.for_read();
        assert_eq!(input.sizes(), (0, READ_BYTES));
        input.bytes.extend_from_slice(&vec![0; 100_000]);
        input.record_read(after(0));
        drop(input.bytes.split());
        input.shrink(after(100));
        assert!(input.sizes().1 >= 100_000);
        input.record_read(after(400));
        input.bytes.extend_from_slice(b"part");
        input.shrink(after(600));
        assert!(input.sizes().1 >= 90_000, "part of a request is in it");
        input.bytes.clear();
        input.shrink(after(600));
        assert_eq!(input.sizes(), (0, READ_BYTES));
        input.shrink(after(2300));
        assert_eq!(input.sizes(), (0, READ_BYTES));
        input.shrink(after(2400));
        assert_eq!((input.sizes(), input.is_released()), ((0, 0), true));
    }
}

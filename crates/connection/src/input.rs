//! A connection's input buffer (Redis' query buffer).
//!
//! As in Redis, a grown buffer shrinks [`SHRINK_DELAY`] after its last large use, and an idle one is freed after
//! [`RELEASE_DELAY`]. A freed buffer is allocated again only when data has arrived.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures_util::FutureExt;
use quorate_engine::session::{ConnectedClient, Tunables};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::time::Instant;

use crate::meter::Meter;

/// Input that is read ahead while requests execute. For a blocked client the limit is the maximum request size instead,
/// so that a disconnect behind pipelined requests is noticed.
pub const READ_AHEAD_BYTES_MAX: usize = 64 * 1024;

/// Read size, the same as in Redis.
const READ_BYTES: usize = 16 * 1024;
/// With less spare capacity, the buffer grows before a read.
const SPARE_BYTES_MIN: usize = 8 * 1024;
/// A buffer above this size counts as large.
const LARGE_BYTES: usize = 32 * 1024;
/// The most bytes per read while memory is short.
const FRUGAL_READ_BYTES_MAX: usize = 128 * 1024;
const SHRINK_DELAY: Duration = Duration::from_millis(500);
const RELEASE_DELAY: Duration = Duration::from_secs(2);

/// The input buffer of a connection.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) bytes: BytesMut,
    /// Allocated bytes, including those shared with decoded requests.
    allocated: usize,
    /// The bytes received since the buffer was last replaced. Capacity beyond them has never been touched.
    received: usize,
    /// When the buffer was last read into, and last needed its size.
    used: Instant,
    large_use: Instant,
    /// The input has ended with a reset. The socket reports that only once.
    was_reset: bool,
}

impl Input {
    pub(crate) fn new() -> Input {
        let now = Instant::now();
        Input {
            bytes: BytesMut::new(),
            allocated: 0,
            received: 0,
            used: now,
            large_use: now,
            was_reset: false,
        }
    }

    /// Reads into the buffer. If `is_frugal`, the buffer grows only by what has arrived.
    pub(crate) fn poll_read(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        is_frugal: bool,
    ) -> Poll<io::Result<usize>> {
        let read = if self.is_released() || is_frugal && self.needs_growth() {
            ready!(self.poll_read_through_stack(reader, context, is_frugal))
        } else {
            let bytes_max = if is_frugal { FRUGAL_READ_BYTES_MAX } else { usize::MAX };
            ready!(pin!(reader.read_buf(&mut self.for_read().limit(bytes_max))).poll(context))
        };
        let read = match read {
            // A TLS client has closed without `close_notify`. That can truncate only a request, which then does not run.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
            // The client has aborted, or has closed with an unread reply. The rule for late writes decides on its requests.
            Err(error) if is_reset(&error) || error.kind() == io::ErrorKind::BrokenPipe => {
                self.was_reset |= is_reset(&error);
                0
            }
            read => read?,
        };
        self.received = self.received.saturating_add(read);
        self.allocated = self.allocated.max(self.bytes.capacity());
        Poll::Ready(Ok(read))
    }

    /// Reads what has already arrived behind `decoded_bytes` of requests, so that a pipeline of large requests does not
    /// take a log entry for each. Returns `None` if there is nothing, or the input has reached `bytes_max`. The next
    /// ordinary read reports an error or the end of the input, after the requests have started.
    pub(crate) fn read_more(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        decoded_bytes: usize,
        bytes_max: impl FnOnce() -> usize,
    ) -> Option<usize> {
        let input_bytes = decoded_bytes + self.bytes.len();
        // A read that returned less had room for more.
        if decoded_bytes == 0 || input_bytes < SPARE_BYTES_MIN || input_bytes >= bytes_max() {
            return None;
        }
        let read = poll_fn(|context| self.poll_read(reader, context, false)).now_or_never();
        read?.ok().filter(|read| *read > 0)
    }

    /// Tells the client's entry how its input has ended.
    pub(crate) fn report_end(&self, client: &ConnectedClient) {
        client.note_input_ended();
        if self.was_reset {
            client.presence.note_reset();
        }
    }

    /// Not inlined, so that other reads do not pay for its stack frame.
    #[inline(never)]
    fn poll_read_through_stack(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        is_frugal: bool,
    ) -> Poll<io::Result<usize>> {
        let mut some = [MaybeUninit::uninit(); READ_BYTES];
        let mut some = ReadBuf::uninit(&mut some);
        ready!(Pin::new(reader).poll_read(context, &mut some))?;
        let buffer = if is_frugal { &mut self.bytes } else { self.for_read() };
        buffer.extend_from_slice(some.filled());
        Poll::Ready(Ok(some.filled().len()))
    }

    /// Growth doubles the buffer, so a large request first fills what the decoder has reserved for it.
    fn needs_growth(&self) -> bool {
        let spare_min = if self.bytes.len() > LARGE_BYTES { 1 } else { SPARE_BYTES_MIN };
        self.bytes.capacity() - self.bytes.len() < spare_min
    }

    /// Returns the buffer, with spare capacity for a read.
    fn for_read(&mut self) -> &mut BytesMut {
        if self.needs_growth() {
            self.bytes.reserve(READ_BYTES);
        }
        self.allocated = self.allocated.max(self.bytes.capacity());
        &mut self.bytes
    }

    #[inline]
    pub(crate) fn record_read(&mut self, now: Instant) {
        self.used = now;
        self.allocated = self.allocated.max(self.bytes.capacity());
        if self.bytes.len() > LARGE_BYTES {
            self.large_use = now;
        }
    }

    /// Shrinks or frees the buffer if it is empty and its delay has passed.
    pub(crate) fn shrink(&mut self, now: Instant) {
        // The decoder may have grown the buffer.
        self.allocated = self.allocated.max(self.bytes.capacity());
        if !self.bytes.is_empty() || self.allocated == 0 {
            return;
        }
        if now.saturating_duration_since(self.used) >= RELEASE_DELAY {
            self.release();
        } else if self.is_large() && now.saturating_duration_since(self.large_use) >= SHRINK_DELAY {
            self.bytes = BytesMut::with_capacity(READ_BYTES);
            (self.allocated, self.received) = (READ_BYTES, 0);
        }
    }

    /// Frees the buffer if it is empty.
    pub(crate) fn release(&mut self) {
        if self.bytes.is_empty() && (self.allocated > 0 || self.bytes.capacity() > 0) {
            self.bytes = BytesMut::new();
            (self.allocated, self.received) = (0, 0);
        }
    }

    /// Frees the buffer if it is empty, and replaces it if it is mostly unused. No decoded request may share it.
    pub(crate) fn compact(&mut self) {
        self.release();
        if self.held_bytes() > LARGE_BYTES + 2 * self.bytes.len() {
            self.bytes = BytesMut::from(&self.bytes[..]);
            (self.allocated, self.received) = (self.bytes.capacity(), self.bytes.len());
        }
    }

    /// Returns the memory that the buffer occupies.
    pub(crate) fn held_bytes(&self) -> usize {
        self.allocated.max(self.bytes.capacity()).min(self.received.saturating_add(READ_BYTES))
    }

    pub(crate) fn is_large(&self) -> bool {
        self.allocated > LARGE_BYTES
    }

    pub(crate) fn is_released(&self) -> bool {
        self.allocated == 0
    }

    /// Returns the used and the spare bytes.
    pub(crate) fn sizes(&self) -> (usize, usize) {
        let len = self.bytes.len();
        (len, self.allocated.max(self.bytes.capacity()).saturating_sub(len))
    }
}

/// Whether the client has reset the connection. After an orderly close, the reset that a reply provokes is a broken pipe.
pub(crate) fn is_reset(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionReset
}

/// Reads ahead while requests execute, up to the limit. Returns `None` after it has freed the buffer of a blocked client.
/// The `partial_bytes` of an incomplete request do not count, so that it too can be submitted while writes commit.
/// Only this task changes whether the client is blocked, and it does so before polling this future.
pub(crate) async fn read_ahead(
    reader: &mut (impl AsyncRead + Unpin),
    input: &mut Input,
    client: &ConnectedClient,
    tunables: &Tunables,
    meter: &Meter,
    partial_bytes: usize,
) -> Option<io::Result<usize>> {
    let is_short = meter.is_short();
    poll_fn(|context| {
        let is_blocked = client.is_between_replies();
        let bytes_max = match (is_blocked, is_short) {
            (true, _) => tunables.request_bytes_max,
            (false, true) => 1,
            // Far enough to see whether the client has closed behind a long pipeline of small writes.
            (false, false) if client.is_backlogged() => READ_AHEAD_BYTES_MAX + meter.group_bytes_max(),
            (false, false) if partial_bytes == 0 => READ_AHEAD_BYTES_MAX,
            (false, false) => READ_AHEAD_BYTES_MAX + partial_bytes.min(meter.group_bytes_max()),
        };
        if input.bytes.len() >= bytes_max {
            return Poll::Pending;
        }
        // A client may block for days, so hold no input buffer until data arrives.
        if is_blocked && input.bytes.is_empty() && !input.is_released() {
            input.release();
            return Poll::Ready(None);
        }
        input.poll_read(reader, context, is_blocked || is_short).map(Some)
    })
    .await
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

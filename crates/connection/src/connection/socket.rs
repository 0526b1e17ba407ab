//! The results of a connection's reads and writes: progress, the end of the input, and a client that has left.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::FutureExt;
use quorate_engine::session::{Backend, ConnectedClient, OUTPUT_BYTES_PAUSE};
use tokio::io::AsyncRead;

use super::{Connection, End, Event, ack_deliveries, server_context};
use crate::input::{READ_AHEAD_BYTES_MAX, is_reset};
use crate::output::{Output, Writer};

impl<B: Backend, R: AsyncRead + Unpin, W: Writer> Connection<B, R, W> {
    /// Writes what the socket accepts without blocking. As in Redis, an unauthenticated client gets replies only after
    /// all of its input is processed, so that its output limit does not depend on the size of the socket buffers.
    pub(super) fn write_ready(&mut self) -> Result<(), End> {
        if !self.input.bytes.is_empty() && self.session.must_authenticate() {
            return Ok(());
        }
        if self.client.has_waited_for_unwritten() && self.writer.is_closed() {
            return Err(End::Disconnected);
        }
        while !self.output.is_empty() {
            match self.output.write_some(&mut self.writer).now_or_never() {
                Some(written) => self.on_write(written)?,
                None => break,
            }
        }
        // Even with replies switched off, pending deliveries are complete once nothing is left to write.
        ack_deliveries(&self.client, &**self.session.backend(), &self.output, &self.writer)
    }

    /// Drops the replies to a client that has closed, so that the rest of its requests can run. Ends the connection if
    /// that rest exceeds what is read ahead, the replies are large, or they hold a popped element, which must be put back.
    /// It also ends at the error of an outage, because the rest must not run without the rejected request.
    fn on_failed_write(&mut self) -> Result<(), End> {
        let has_large_replies = self.unfinished || self.output.bytes() >= OUTPUT_BYTES_PAUSE;
        if has_large_replies || self.client.has_unwritten() || self.has_unavailable_error {
            return Err(End::Disconnected);
        }
        let bytes_max = READ_AHEAD_BYTES_MAX + self.meter.group_bytes_max();
        while !self.input_ended && self.input.bytes.len() < bytes_max {
            let read = poll_fn(|context| self.input.poll_read(&mut self.reader, context, false));
            // Nothing more can arrive.
            let read = read.now_or_never().and_then(Result::ok).unwrap_or(0);
            self.on_read(Ok(read));
        }
        if !self.input_ended || self.input.bytes.is_empty() {
            return Err(End::Disconnected);
        }
        self.output = Output::default();
        self.publish_output_size();
        Ok(())
    }

    /// Returns whether the client has sent more than the requests that are decoded.
    pub(super) fn has_undecoded_input(&mut self) -> bool {
        if self.input.bytes.is_empty() && !self.input_ended {
            let read = poll_fn(|context| self.input.poll_read(&mut self.reader, context, true));
            if let Some(read) = read.now_or_never() {
                self.on_read(read.or(Ok(0)));
            }
        }
        !self.input.bytes.is_empty()
    }

    pub(super) fn on_read(&mut self, read: io::Result<usize>) -> Event {
        let Ok(read) = read else { return Event::End(End::Disconnected) };
        if read == 0 {
            self.input_ended = true;
            self.input.report_end(&self.client);
        }
        self.active = self.now();
        self.input.record_read(self.active);
        let stats = &server_context(&self.session).stats;
        stats.reads.fetch_add(1, Relaxed);
        stats.input_bytes.fetch_add(read as u64, Relaxed);
        Event::Progress
    }

    pub(super) fn on_write(&mut self, written: io::Result<usize>) -> Result<(), End> {
        let Ok(written) = written.inspect_err(|error| note_failed_write(&self.client, error)) else {
            return self.on_failed_write();
        };
        if written > 0 {
            self.active = self.now();
            self.meter.note_written();
        }
        self.publish_output_size();
        let stats = &server_context(&self.session).stats;
        stats.writes.fetch_add(u64::from(written > 0), Relaxed);
        stats.output_bytes.fetch_add(written as u64, Relaxed);
        ack_deliveries(&self.client, &**self.session.backend(), &self.output, &self.writer)
    }
}

/// Tells the client's entry that it has left. The write has consumed a reset, so no read will report it.
pub(super) fn note_failed_write(client: &ConnectedClient, error: &io::Error) {
    if is_reset(error) { client.presence.note_reset() } else { client.presence.note_left() }
}

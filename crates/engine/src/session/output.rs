//! The replies and pushes that the connection has not taken yet, and `CLIENT REPLY`.

use bytes::Bytes;
use quorate_commands::{Args, Error};
use quorate_resp::{Protocol, ProtocolError, Reply};

use super::{COUNTED_CHUNK_BYTES_MIN, ConnectedClient, OUTPUT_BYTES_PAUSE, ServerContext};

/// The largest reply buffer that a session keeps between requests.
const REPLY_CAPACITY_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct Output {
    /// The buffer to which commands append their replies.
    pub(super) reply: Reply,
    /// Output that precedes `reply`.
    chunks: Vec<Bytes>,
    allowance_bytes: usize,
    /// It must be taken before more requests run, whatever its size.
    is_urgent: bool,
    /// It reports a request that the node could not serve.
    pub(super) has_unavailable_error: bool,
    /// That request is a write, which an outage has kept from running.
    pub(super) has_dropped_write: bool,
    mode: ReplyMode,
}

/// `CLIENT REPLY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplyMode {
    /// Every request has its reply.
    On,
    /// The next request gets no reply.
    Skip,
    /// No request gets a reply.
    Off,
}

impl Output {
    pub(super) fn new() -> Output {
        Output {
            reply: Reply::new(Protocol::Resp2),
            chunks: Vec::new(),
            allowance_bytes: OUTPUT_BYTES_PAUSE,
            is_urgent: false,
            has_unavailable_error: false,
            has_dropped_write: false,
            mode: ReplyMode::On,
        }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum::<usize>() + self.reply.len()
    }

    /// The output that may gather before the connection must take it.
    #[inline]
    pub(super) fn allowance_bytes(&self) -> usize {
        self.allowance_bytes
    }

    #[inline]
    pub(super) fn renew_allowance(&mut self, client: &ConnectedClient) {
        self.allowance_bytes = client.memory.node.reply_allowance_bytes().min(OUTPUT_BYTES_PAUSE);
    }

    /// Whether the output must be written before more requests run.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.is_urgent || self.bytes() >= self.allowance_bytes
    }

    /// Makes the output count as full until it is taken.
    pub(super) fn set_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// Moves the buffer's content to a chunk, which counts against the clients' memory.
    #[inline]
    pub(super) fn finish_chunk(&mut self, client: &ConnectedClient, context: &ServerContext) {
        if self.reply.is_empty() {
            return;
        }
        let is_last = self.reply.len() > REPLY_CAPACITY_MAX;
        let chunk = client.take_chunk(&mut self.reply, is_last);
        self.chunks.push(context.memory.count_replies(chunk));
    }

    /// Appends encoded replies. Large ones are not copied.
    #[inline]
    pub(super) fn append(&mut self, replies: Bytes, client: &ConnectedClient, context: &ServerContext) {
        if replies.len() >= COUNTED_CHUNK_BYTES_MIN {
            self.finish_chunk(client, context);
            self.chunks.push(replies);
        } else {
            self.reply.raw(&replies);
        }
    }

    pub(super) fn append_pushes(
        &mut self,
        pushes: Vec<Bytes>,
        client: &ConnectedClient,
        context: &ServerContext,
    ) {
        for chunk in pushes {
            if chunk.len() >= COUNTED_CHUNK_BYTES_MIN {
                client.note_arriving(chunk.len());
            }
            self.append(chunk, client, context);
            if self.reply.len() >= REPLY_CAPACITY_MAX / 2 {
                self.finish_chunk(client, context);
            }
        }
    }

    /// Removes and returns the buffer's content from `start` on.
    pub(super) fn split_off(&mut self, start: usize) -> Bytes {
        let tail = Bytes::copy_from_slice(&self.reply.as_bytes()[start..]);
        self.reply.truncate(start);
        tail
    }

    #[inline]
    pub(super) fn take(&mut self, client: &ConnectedClient, context: &ServerContext) -> Vec<Bytes> {
        self.finish_chunk(client, context);
        (self.is_urgent, self.has_unavailable_error, self.has_dropped_write) = (false, false, false);
        std::mem::take(&mut self.chunks)
    }

    /// Returns the output if all of it is in the buffer.
    #[inline]
    pub(super) fn buffered(&self) -> Option<&[u8]> {
        self.chunks.is_empty().then(|| self.reply.as_bytes())
    }

    /// Removes the start of the [buffered](Output::buffered) output.
    #[inline]
    pub(super) fn discard(&mut self, bytes: usize) {
        let rest = (bytes < self.reply.len()).then(|| self.split_off(bytes));
        self.reply.truncate(0);
        if self.reply.capacity() > REPLY_CAPACITY_MAX {
            self.release();
        }
        rest.into_iter().for_each(|rest| self.reply.raw(&rest));
    }

    /// Frees spare capacity.
    pub(super) fn release(&mut self) {
        if self.reply.is_empty() {
            self.reply = Reply::new(self.reply.protocol());
        }
        self.chunks.shrink_to_fit();
    }

    pub(super) fn protocol_error(&mut self, error: &ProtocolError) {
        if self.mode != ReplyMode::Off {
            self.reply.protocol_error(error);
        }
    }

    /// `CLIENT REPLY ON|OFF|SKIP`
    pub(super) fn client_reply(&mut self, args: Args<'_>) -> Result<(), Error> {
        if args.is(2, "ON") {
            self.mode = ReplyMode::On;
            self.reply.ok();
        } else if args.is(2, "OFF") {
            self.mode = ReplyMode::Off;
        } else if args.is(2, "SKIP") {
            if self.mode != ReplyMode::Off {
                self.mode = ReplyMode::Skip;
            }
        } else {
            return Err(Error::Syntax);
        }
        Ok(())
    }

    pub(super) fn enable_replies(&mut self) {
        self.mode = ReplyMode::On;
    }

    /// Returns whether `CLIENT REPLY` suppresses the next reply.
    #[inline]
    pub(super) fn is_silent(&self) -> bool {
        self.mode != ReplyMode::On
    }

    /// Returns whether `CLIENT REPLY` suppresses the current request's reply, and consumes a `SKIP`.
    #[inline]
    pub(super) fn take_silent(&mut self) -> bool {
        let is_silent = self.is_silent();
        if self.mode == ReplyMode::Skip {
            self.mode = ReplyMode::On;
        }
        is_silent
    }
}

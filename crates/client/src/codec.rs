//! The I/O-free core of a connection: its two buffers, the encoding of requests and the decoding of replies.

use bytes::{Buf, BytesMut};
use quorate_resp::{Value, ValueDecoder, ValueLimits, encode_request};

use crate::Error;
use crate::frame::{Frame, Scanner};

/// The commands that set up a new connection. The default sends none.
#[derive(Clone, Copy, Default)]
pub struct Handshake<'a> {
    /// The ACL user; `None` is the default user. Ignored without a password.
    pub user: Option<&'a [u8]>,
    /// The password to authenticate with.
    pub password: Option<&'a [u8]>,
    /// Whether to switch to RESP3.
    pub resp3: bool,
    /// The database to select.
    pub db: Option<i64>,
}

/// Buffers outgoing requests and incoming replies. Each reply is either decoded into a [`Value`] or borrowed as a
/// [`Frame`].
#[derive(Debug)]
pub struct Codec {
    output: BytesMut,
    input: BytesMut,
    limits: ValueLimits,
    reply_bytes_max: usize,
    scanner: Scanner,
    /// Bytes at the start of `input` that were returned as frames, and that the last frame may still borrow.
    framed_bytes: usize,
    /// The length of the next frame, once it is complete.
    frame_bytes: Option<usize>,
}

impl Default for Codec {
    fn default() -> Self {
        Self::with_limits(ValueLimits::default(), usize::MAX)
    }
}

impl Codec {
    /// Creates a codec that enforces `limits`, and rejects a reply that is still incomplete after `reply_bytes_max`.
    pub fn with_limits(limits: ValueLimits, reply_bytes_max: usize) -> Self {
        Self {
            output: BytesMut::new(),
            input: BytesMut::new(),
            limits,
            reply_bytes_max,
            scanner: Scanner::default(),
            framed_bytes: 0,
            frame_bytes: None,
        }
    }

    /// Appends a request to the output.
    pub fn queue<A: AsRef<[u8]>>(&mut self, args: &[A]) {
        encode_request(args, &mut self.output);
    }

    /// Queues `HELLO` or `AUTH`, and `SELECT`, as far as they are needed. Returns the number of replies to expect.
    pub fn queue_handshake(&mut self, handshake: &Handshake<'_>) -> usize {
        let Handshake { user, password, resp3, db } = *handshake;
        match (resp3, user, password) {
            (true, _, None) => self.queue(&["HELLO", "3"]),
            (true, _, Some(password)) => {
                self.queue(&[b"HELLO", &b"3"[..], b"AUTH", user.unwrap_or(b"default"), password]);
            }
            (false, Some(user), Some(password)) => self.queue(&[b"AUTH", user, password]),
            // Redis before 6.0 knows only this form.
            (false, None, Some(password)) => self.queue(&[b"AUTH", password]),
            (false, _, None) => {}
        }
        if let Some(db) = db {
            self.queue(&["SELECT", &db.to_string()]);
        }
        usize::from(resp3 || password.is_some()) + usize::from(db.is_some())
    }

    /// The bytes to send. A caller may append requests that it has encoded itself.
    #[inline]
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    /// The received bytes that have not been decoded yet. Append new ones here; remove some only between replies.
    #[inline]
    pub fn input(&mut self) -> &mut BytesMut {
        self.input.advance(std::mem::take(&mut self.framed_bytes));
        &mut self.input
    }

    /// Decodes the next reply or push message. Returns `None` if it is incomplete.
    pub fn next_value(&mut self) -> Result<Option<Value>, Error> {
        self.peek_frame()?;
        let Some(_complete) = self.frame_bytes.take() else { return Ok(None) };
        Ok(ValueDecoder::new(self.limits).decode(self.input())?)
    }

    /// Borrows the next reply or push message without consuming it. Returns `None` if it is incomplete.
    #[inline]
    pub fn peek_frame(&mut self) -> Result<Option<Frame<'_>>, Error> {
        let rest = &self.input[self.framed_bytes..];
        if self.frame_bytes.is_none() {
            self.frame_bytes = self.scanner.scan(rest, &self.limits)?;
        }
        match self.frame_bytes {
            None if rest.len() > self.reply_bytes_max => Err(Error::TooLong(self.reply_bytes_max)),
            length => Ok(length.map(|length| Frame(&rest[..length]))),
        }
    }

    /// Like [`peek_frame`](Self::peek_frame), but consumes the frame. Neither copies nor allocates.
    #[inline]
    pub fn next_frame(&mut self) -> Result<Option<Frame<'_>>, Error> {
        self.peek_frame()?;
        let Some(length) = self.frame_bytes.take() else { return Ok(None) };
        self.framed_bytes += length;
        Ok(Some(Frame(&self.input[self.framed_bytes - length..self.framed_bytes])))
    }
}

//! The framing of all messages between peers after the handshake.
//!
//! ```text
//! 0   4  length of the body in bytes, bounded by the receiver
//! 4   1  class: 0 request, 1 response, 2 error (the body is text), 3 keepalive (no body)
//! 5   1  kind of the request; 0 in responses, except for receipts
//! 6   2  zero
//! 8   8  id: a response carries its request's
//! 16  4  CRC-32C of bytes 0..16 and the body
//! 20  …  body
//! ```
//!
//! A body is sent with a vectored write, so its parts are never concatenated.

use std::{collections::VecDeque, io, pin::Pin, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use quorate_storage::Crc;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::{Instant, Sleep, sleep_until},
};

pub(crate) const HEADER_BYTES: usize = 20;

/// The step by which a receive buffer grows.
const READ_BYTES: usize = 64 << 10;
/// The buffer grows only below this spare capacity. Bodies in use keep it from being reclaimed, so reserving
/// [`READ_BYTES`] for each read would allocate for each message.
const SPARE_BYTES_MIN: usize = 4 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Class {
    Request = 0,
    Response = 1,
    Error = 2,
    Keepalive = 3,
}

impl Class {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            0 => Self::Request,
            1 => Self::Response,
            2 => Self::Error,
            3 => Self::Keepalive,
            _ => return None,
        })
    }
}

/// An outgoing frame.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) class: Class,
    pub(crate) kind: u8,
    pub(crate) id: u64,
    pub(crate) body: Vec<Bytes>,
}

impl Frame {
    pub(crate) fn new(class: Class, kind: u8, id: u64, body: Bytes) -> Self {
        Self { class, kind, id, body: vec![body] }
    }

    pub(crate) fn keepalive() -> Self {
        Self { class: Class::Keepalive, kind: 0, id: 0, body: Vec::new() }
    }

    pub(crate) fn body_bytes(&self) -> usize {
        self.body.iter().map(Bytes::len).sum()
    }

    pub(crate) fn header(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        // Senders check the length against their limit, which is far below 4 GiB.
        let length = u32::try_from(self.body_bytes()).expect("bodies are bounded below 4 GiB");
        header[0..4].copy_from_slice(&length.to_le_bytes());
        header[4] = self.class as u8;
        header[5] = self.kind;
        header[8..16].copy_from_slice(&self.id.to_le_bytes());
        let crc = checksum(&header[..16], self.body.iter().map(|part| &part[..]));
        header[16..20].copy_from_slice(&crc.to_le_bytes());
        header
    }
}

/// An incoming frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) class: Class,
    pub(crate) kind: u8,
    pub(crate) id: u64,
    pub(crate) body: BytesMut,
}

fn checksum<'a>(header: &[u8], body: impl Iterator<Item = &'a [u8]>) -> u32 {
    let mut crc = Crc::new();
    crc.update(header);
    for part in body {
        crc.update(part);
    }
    crc.finish()
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Takes a whole frame from the front of `buffer`, or returns the least number of missing bytes.
pub(crate) fn decode(buffer: &mut BytesMut, body_bytes_max: usize) -> io::Result<Result<Received, usize>> {
    let Some(header) = buffer.first_chunk::<HEADER_BYTES>() else {
        return Ok(Err(HEADER_BYTES - buffer.len()));
    };
    let [l0, l1, l2, l3, class, kind, _, _, i0, i1, i2, i3, i4, i5, i6, i7, c0, c1, c2, c3] = *header;
    let length = u32::from_le_bytes([l0, l1, l2, l3]);
    let id = u64::from_le_bytes([i0, i1, i2, i3, i4, i5, i6, i7]);
    let crc = u32::from_le_bytes([c0, c1, c2, c3]);
    let body_bytes = usize::try_from(length).map_err(|_| invalid("frame too long".into()))?;
    if body_bytes > body_bytes_max {
        return Err(invalid(format!(
            "a frame of {body_bytes} bytes exceeds the limit of {body_bytes_max} bytes"
        )));
    }
    let class = Class::from_byte(class).ok_or_else(|| invalid(format!("unknown frame class {class}")))?;
    let missing = (HEADER_BYTES + body_bytes).saturating_sub(buffer.len());
    if missing > 0 {
        return Ok(Err(missing));
    }
    let header = buffer.split_to(HEADER_BYTES);
    let body = buffer.split_to(body_bytes);
    if checksum(&header[..16], std::iter::once(&body[..])) != crc {
        return Err(invalid(format!("frame {id} is corrupt: checksum mismatch")));
    }
    Ok(Ok(Received { class, kind, id, body }))
}

/// Reads frames from a connection.
pub(crate) struct FrameReader<R> {
    reader: R,
    buffer: BytesMut,
    /// The buffer was allocated for one large frame.
    is_dedicated: bool,
    body_bytes_max: usize,
    idle_timeout: Duration,
    last_read: Option<Instant>,
    /// Re-armed only when it fires, which is cheaper than resetting it for each read.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(reader: R, body_bytes_max: usize, idle_timeout: Duration) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            is_dedicated: false,
            body_bytes_max,
            idle_timeout,
            last_read: None,
            timer: None,
        }
    }

    /// Returns the next frame; `None` if the peer closed the connection between frames. Cancel-safe.
    ///
    /// Fails with [`io::ErrorKind::TimedOut`] if no byte arrives for `idle_timeout`. A large frame on a slow link may
    /// take longer.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Received>> {
        loop {
            match decode(&mut self.buffer, self.body_bytes_max)? {
                Ok(received) => return Ok(Some(received)),
                Err(missing) => self.reserve(missing),
            }
            if self.read().await? == 0 {
                if self.buffer.is_empty() {
                    return Ok(None);
                }
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Makes room for the missing bytes of a frame. A large frame gets a buffer of exactly its size. That buffer is not
    /// reused, because the connection and later small frames would keep it alive.
    fn reserve(&mut self, missing: usize) {
        let (held, spare) = (self.buffer.len(), self.buffer.capacity() - self.buffer.len());
        if spare >= missing && (spare >= SPARE_BYTES_MIN || self.is_dedicated) {
            return;
        }
        let is_large = held + missing > READ_BYTES;
        if std::mem::replace(&mut self.is_dedicated, is_large) || is_large {
            let mut buffer = BytesMut::with_capacity((held + missing).max(READ_BYTES));
            buffer.extend_from_slice(&self.buffer);
            self.buffer = buffer;
        } else {
            self.buffer.reserve(READ_BYTES);
        }
    }

    /// Reads the available bytes, or fails after the idle timeout.
    async fn read(&mut self) -> io::Result<usize> {
        let heard = *self.last_read.get_or_insert_with(Instant::now);
        let alarm = self.timer.get_or_insert_with(|| Box::pin(sleep_until(heard + self.idle_timeout)));
        loop {
            tokio::select! {
                biased;
                read = self.reader.read_buf(&mut self.buffer) => {
                    self.last_read = Some(Instant::now());
                    return read;
                }
                () = alarm.as_mut() => {
                    let until = heard + self.idle_timeout;
                    if Instant::now() >= until {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    alarm.as_mut().reset(until);
                }
            }
        }
    }
}

/// A queue of byte slices, as one buffer.
#[derive(Default)]
pub(crate) struct Parts {
    parts: VecDeque<Bytes>,
    remaining: usize,
}

impl Parts {
    pub(crate) fn push_frame(&mut self, frame: Frame) {
        self.push(Bytes::copy_from_slice(&frame.header()));
        frame.body.into_iter().for_each(|part| self.push(part));
    }

    fn push(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.remaining += part.len();
            self.parts.push_back(part);
        }
    }
}

impl Buf for Parts {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| &part[..])
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [io::IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slice, part) in slices.iter_mut().zip(&self.parts) {
            *slice = io::IoSlice::new(part);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining, "advance stays within the remaining bytes");
        self.remaining -= count;
        while count > 0 {
            let front = self.parts.front_mut().expect("`remaining` is the sum of the parts");
            if count < front.len() {
                front.advance(count);
                return;
            }
            count -= front.len();
            self.parts.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::wire::kept;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

    fn sent(frame: &Frame) -> BytesMut {
        let mut bytes = BytesMut::from(&frame.header()[..]);
        frame.body.iter().for_each(|part| bytes.extend_from_slice(part));
        bytes
    }

    #[tokio::test]
    async fn frames_survive_any_split_of_the_stream() {
        let body = vec![Bytes::from_static(b"head"), Bytes::new(), Bytes::from(vec![7; 100_000])];
        let frame = Frame { class: Class::Request, kind: 9, id: 42, body };
        for step in [1, 19, 20, 21, 4096] {
            let (mut near, far) = tokio::io::duplex(step);
            let mut parts = Parts::default();
            for frame in [frame.clone(), Frame::keepalive(), frame.clone()] {
                parts.push_frame(frame);
            }
            let writing = tokio::spawn(async move { near.write_all_buf(&mut parts).await });
            let mut reader = FrameReader::new(far, 1 << 20, IDLE_TIMEOUT);
            let first = reader.next().await.expect("a whole frame").expect("not the end");
            assert_eq!(
                (first.class, first.kind, first.id, first.body.len()),
                (Class::Request, 9, 42, 100_004)
            );
            assert_eq!(reader.next().await.expect("valid").expect("not the end").class, Class::Keepalive);
            assert_eq!(reader.next().await.expect("valid").expect("not the end"), first);
            assert!(reader.next().await.expect("a clean end").is_none());
            writing.await.expect("no panic").expect("all is written");
        }
    }

    #[tokio::test]
    async fn the_buffer_of_a_large_frame_is_not_kept() {
        let mut bytes = sent(&Frame::new(Class::Request, 1, 1, Bytes::from(vec![7; 64 * READ_BYTES])));
        bytes.extend_from_slice(&sent(&Frame::keepalive()));
        let mut reader = FrameReader::new(&bytes[..], usize::MAX, IDLE_TIMEOUT);
        for expected in [64 * READ_BYTES, 0] {
            assert_eq!(reader.next().await.expect("valid").expect("not the end").body.len(), expected);
        }
        assert!(reader.buffer.capacity() <= READ_BYTES, "{}", reader.buffer.capacity());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_frame_may_take_longer_than_the_idle_timeout() {
        let (mut near, far) = tokio::io::duplex(64);
        let frame = Frame::new(Class::Request, 1, 7, Bytes::from(vec![7; 100]));
        let bytes = sent(&frame);
        let writing = tokio::spawn(async move {
            for byte in bytes {
                tokio::time::sleep(IDLE_TIMEOUT / 2).await;
                near.write_all(&[byte]).await.expect("the other end reads");
            }
            near
        });
        let mut reader = FrameReader::new(far, 1 << 20, IDLE_TIMEOUT);
        let received = reader.next().await.expect("it was never silent").expect("not the end");
        assert_eq!((received.id, received.body.len()), (7, 100));

        // The connection stays open, but idle.
        let _writer = writing.await.expect("no panic");
        let silent = reader.next().await.expect_err("nothing comes");
        assert_eq!(silent.kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn frames_are_those_of_the_released_version() {
        let body = vec![Bytes::from_static(b"the "), Bytes::from_static(b"body")];
        let frames = [
            ("request", Frame { class: Class::Request, kind: 9, id: 0x0102_0304_0506_0708, body }),
            ("answer", Frame::new(Class::Response, 0, 7, Bytes::from_static(b"the body"))),
            ("error", Frame::new(Class::Error, 0, 8, Bytes::from_static(b"it failed"))),
            ("keepalive", Frame::keepalive()),
        ];
        let written = frames.each_ref().map(|(name, frame)| (name, sent(frame).to_vec()));
        let kept = kept::check("fixtures/v1/frames.txt", &written);
        for ((_, frame), bytes) in frames.iter().zip(kept) {
            let read = decode(&mut BytesMut::from(&bytes[..]), 100).expect("a frame").expect("a whole one");
            let expected = (frame.class, frame.kind, frame.id, &frame.body.concat()[..]);
            assert_eq!((read.class, read.kind, read.id, &read.body[..]), expected);
        }
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = sent(&Frame::new(Class::Response, 0, 7, Bytes::from_static(b"the body")));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            // A longer length waits for bytes that do not come; all else is an error.
            assert!(!matches!(decode(&mut damaged, 1 << 20), Ok(Ok(_))), "bit {bit}");
        }
    }

    #[test]
    fn an_oversized_frame_is_rejected_before_its_body_is_read() {
        let frame = Frame::new(Class::Request, 1, 1, Bytes::from(vec![0; 101]));
        assert!(decode(&mut sent(&frame), 100).is_err());
        assert_matches!(decode(&mut sent(&frame), 101), Ok(Ok(_)));
    }
}

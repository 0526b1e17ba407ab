//! The replies that wait to be written, in order.
//!
//! For: writing them with few system calls and without copies. Leaves to others: the bound on them.
//! Invariant: no piece is empty; `bytes` is the sum of what is left of the pieces.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;

use bytes::{Buf, Bytes};
use quorate_tls::Stream;
use socket2::SockRef;
use tokio::io::{AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::net::{TcpStream, tcp, unix};

/// Pieces that go into one system call.
const CHUNKS_MAX: usize = 16;

/// Where replies go.
pub(super) trait Writer: AsyncWrite + Unpin {
    /// Whether what it has taken may stay with it until a flush. Sockets pass everything on at once, and their
    /// connections pay nothing for those that do not.
    const NEEDS_FLUSH: bool;

    /// Whether the client is known to have closed its end, whatever has been read by now.
    fn is_closed(&self) -> bool {
        false
    }

    /// Whether what was written last has met nobody.
    fn has_failed(&self) -> bool {
        false
    }
}

impl Writer for tcp::WriteHalf<'_> {
    const NEEDS_FLUSH: bool = false;

    fn is_closed(&self) -> bool {
        is_closed(&SockRef::from(self.as_ref()))
    }

    fn has_failed(&self) -> bool {
        !matches!(self.as_ref().take_error(), Ok(None))
    }
}

impl Writer for unix::WriteHalf<'_> {
    const NEEDS_FLUSH: bool = false;

    fn is_closed(&self) -> bool {
        is_closed(&SockRef::from(self.as_ref()))
    }
}

/// Asks the system itself: the runtime may not have heard of the end yet.
fn is_closed(socket: &SockRef<'_>) -> bool {
    match socket.peek(&mut [MaybeUninit::uninit()]) {
        Ok(read) => read == 0,
        Err(error) => error.kind() != io::ErrorKind::WouldBlock,
    }
}

/// A record that the socket does not take as a whole is kept.
impl Writer for WriteHalf<Stream<TcpStream>> {
    const NEEDS_FLUSH: bool = true;
}

/// The output queue of a connection.
#[derive(Debug, Default)]
pub(super) struct Output {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// The writer may hold back some of what it has taken.
    needs_flush: bool,
}

impl Output {
    pub(super) fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0 && !self.needs_flush
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// Writes some of it, or makes the writer do so; gives the bytes that the writer took. May be dropped at any point
    /// without losing its place.
    pub(super) async fn write_some<W: Writer>(&mut self, writer: &mut W) -> io::Result<usize> {
        let written = match self.chunks.len() {
            0 if self.needs_flush => {
                writer.flush().await?;
                self.needs_flush = false;
                return Ok(0);
            }
            0 => return Ok(0),
            1 => writer.write(&self.chunks[0]).await?,
            _ => {
                let mut slices = [IoSlice::new(&[]); CHUNKS_MAX];
                for (slice, piece) in slices.iter_mut().zip(&self.chunks) {
                    *slice = IoSlice::new(piece);
                }
                writer.write_vectored(&slices[..self.chunks.len().min(CHUNKS_MAX)]).await?
            }
        };
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.advance(written);
        self.needs_flush = W::NEEDS_FLUSH;
        Ok(written)
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        while let Some(piece) = self.chunks.front_mut() {
            if piece.len() > written {
                piece.advance(written);
                return;
            }
            written -= piece.len();
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    impl Writer for tokio::io::DuplexStream {
        const NEEDS_FLUSH: bool = true;
    }

    #[tokio::test]
    async fn chunks_are_written_in_order_despite_short_writes() {
        let (mut near, mut far) = tokio::io::duplex(7);
        let reader = tokio::spawn(async move {
            let mut all = Vec::new();
            far.read_to_end(&mut all).await.map(|_| all)
        });
        let mut output = Output::default();
        let mut expected = Vec::new();
        for i in 0..40_u8 {
            let piece = vec![i; usize::from(i)];
            expected.extend_from_slice(&piece);
            output.push(piece.into());
        }
        assert_eq!(output.bytes(), expected.len());
        while !output.is_empty() {
            output.write_some(&mut near).await.expect("the other end reads");
        }
        drop(near);
        assert_eq!(reader.await.expect("it ends").expect("it reads"), expected);
    }
}

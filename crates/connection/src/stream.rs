//! Serves clients over arbitrary streams, for embedding and simulation.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_engine::session::{Backend, ClientOrigin, Session};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::connection::{self, Stop};
use crate::output::Writer;

/// Serves a client over any stream until one side closes. After `drain` it finishes the received requests and closes.
/// The writer must not buffer. Admission control is up to the caller.
pub async fn serve_stream<B: Backend>(
    backend: Arc<B>,
    origin: ClientOrigin,
    reader: impl AsyncRead + Unpin,
    writer: impl AsyncWrite + Unpin,
    drain: CancellationToken,
) {
    serve_session(Session::new(backend, origin), reader, writer, drain).await;
}

/// Like [`serve_stream`], with a session that the caller has prepared.
pub async fn serve_session<B: Backend>(
    session: Session<B>,
    reader: impl AsyncRead + Unpin,
    writer: impl AsyncWrite + Unpin,
    drain: CancellationToken,
) {
    let stop = Stop { drain, now: CancellationToken::new() };
    connection::serve(session, reader, Unbuffered(writer), stop).await;
}

/// A writer that needs no flush.
struct Unbuffered<W>(W);

impl<W: AsyncWrite + Unpin> Writer for Unbuffered<W> {
    const NEEDS_FLUSH: bool = false;
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Unbuffered<W> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

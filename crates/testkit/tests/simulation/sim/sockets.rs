//! Sockets on the simulated network.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::here;
use super::network::with;

/// An end of a connection.
pub(crate) struct Stream {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) peer: SocketAddr,
}

pub(crate) struct Reader(Arc<End>);

/// Dropping it shuts down the write direction.
pub(crate) struct Writer(Arc<End>);

/// Closed when both halves are gone.
struct End(usize);

pub(crate) struct Listener {
    computer: u32,
    port: u16,
}

pub(crate) fn address(computer: u32, port: u16) -> SocketAddr {
    ([192, 0, 2, 1 + computer as u8], port).into()
}

/// Returns the computer that has this address.
pub(crate) fn computer_at(address: SocketAddr) -> Option<u32> {
    let SocketAddr::V4(address) = address else { return None };
    let [192, 0, 2, last] = address.ip().octets() else { return None };
    u32::from(last).checked_sub(1)
}

impl Stream {
    pub(crate) async fn connect(to: u32, port: u16) -> io::Result<Stream> {
        let end = with(|network| network.connect(here(), to, port));
        let stream = Stream::new(end, address(to, port));
        poll_fn(|cx| with(|network| network.poll_connected(end, cx.waker()))).await?;
        Ok(stream)
    }

    /// Records what the other end writes from now on, and returns that end's number.
    pub(crate) fn record_peer(&self) -> usize {
        with(|network| network.record_opposite(self.reader.0.0))
    }

    fn new(end: usize, peer: SocketAddr) -> Stream {
        let end = Arc::new(End(end));
        Stream { reader: Reader(Arc::clone(&end)), writer: Writer(end), peer }
    }
}

impl Listener {
    pub(crate) fn bind(port: u16) -> Listener {
        let computer = here();
        with(|network| network.listen(computer, port));
        Listener { computer, port }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        address(self.computer, self.port)
    }

    pub(crate) async fn next(&self) -> Stream {
        let accepted =
            poll_fn(|cx| with(|network| network.poll_accept(self.computer, self.port, cx.waker())));
        let (end, from) = accepted.await;
        Stream::new(end, address(from, 0x8000 | end as u16))
    }
}

impl AsyncRead for Reader {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        with(|network| network.poll_read(self.0.0, to, cx.waker()))
    }
}

impl AsyncWrite for Writer {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(from)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with(|network| network.poll_write(self.0.0, from, cx.waker()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        with(|network| network.shut(self.0.0));
        Poll::Ready(Ok(()))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        with(|network| network.shut(self.0.0));
    }
}

impl Drop for End {
    fn drop(&mut self) {
        with(|network| network.close(self.0));
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        with(|network| network.stop_listening(self.computer, self.port));
    }
}

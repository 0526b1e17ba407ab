//! The write side of one connection. Any thread writes its own frames directly to the socket.
//!
//! Waking a writer task would cost more than the write, and each client write crosses several connections. Only bytes
//! that the socket does not accept are left to the connection's task (`run`), and later frames queue behind them.
//!
//! Invariants: frames are sent whole and in call order; at most `frames_max` are queued.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Buf;
use parking_lot::Mutex;
use tokio::{io::AsyncWrite, sync::Notify};
use tokio_util::sync::CancellationToken;

use crate::{
    AlignedTicker,
    wire::frame::{Frame, Parts},
};

type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// The most slices in one vectored write.
const SLICES_MAX: usize = 64;
/// The same limit for a direct write.
const DIRECT_SLICES_MAX: usize = 8;

/// The sending side of a connection. Clones share it.
#[derive(Clone)]
pub(super) struct FrameWriter(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    frames_max: usize,
    /// Wakes the task when bytes are left for it.
    has_unsent: Notify,
    /// Notified when the queue is empty again.
    drained: Notify,
    broken: CancellationToken,
}

struct State {
    /// `None` once the connection is closed.
    writer: Option<Writer>,
    unsent: Parts,
    /// Frames pushed since the queue was last empty, not counting a deferred response.
    frames: usize,
}

impl std::fmt::Debug for FrameWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outlet").finish_non_exhaustive()
    }
}

impl FrameWriter {
    pub(super) fn new(writer: Writer, frames_max: usize, broken: CancellationToken) -> Self {
        let state = State { writer: Some(writer), unsent: Parts::default(), frames: 0 };
        let (left, room) = (Notify::new(), Notify::new());
        Self(Arc::new(Shared {
            state: Mutex::new(state),
            frames_max,
            has_unsent: left,
            drained: room,
            broken,
        }))
    }

    /// Sends or queues a frame, or returns it if the queue is full. On a broken connection it is dropped; pending calls
    /// fail anyway.
    pub(super) fn push(&self, frame: Frame) -> Result<(), Frame> {
        let shared = &*self.0;
        let mut state = shared.state.lock();
        if state.frames >= shared.frames_max {
            return Err(frame);
        }
        state.frames += 1;
        if state.frames > 1 {
            state.unsent.push_frame(frame);
            return Ok(());
        }
        // If this is pending, the task polls again with a real waker.
        let written = state.poll_frame(&mut Context::from_waker(Waker::noop()), frame);
        drop(state);
        match written {
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(_)) => shared.broken.cancel(),
            Poll::Pending => shared.has_unsent.notify_one(),
        }
        Ok(())
    }

    /// Sends a response. If the queue is full it closes the connection, since the peer would otherwise wait forever.
    pub(super) fn respond(&self, frame: Frame) {
        if self.push(frame).is_err() {
            self.0.broken.cancel();
        }
    }

    /// Defers a response until the next frame or [`Self::flush`]. At most one is deferred.
    pub(super) fn respond_later(&self, frame: Frame) {
        let mut state = self.0.state.lock();
        if state.frames == 0 && !state.unsent.has_remaining() {
            return state.unsent.push_frame(frame);
        }
        drop(state);
        self.respond(frame);
    }

    /// Sends the deferred response, if there is one.
    pub(super) fn flush(&self) {
        let mut state = self.0.state.lock();
        if state.frames == 0 && state.unsent.has_remaining() {
            state.frames = 1;
            self.0.has_unsent.notify_one();
        }
    }

    /// Sends a frame, and waits if the queue is full.
    pub(super) async fn send(&self, mut frame: Frame) {
        loop {
            let room = self.0.drained.notified();
            match self.push(frame) {
                Ok(()) => return,
                Err(back) => frame = back,
            }
            tokio::select! {
                () = self.0.broken.cancelled() => return,
                () = room => {}
            }
        }
    }

    /// Writes queued bytes, and a keepalive three times per idle timeout, until the connection breaks.
    pub(super) async fn run(self, ticker: AlignedTicker, idle_timeout: Duration) {
        let shared = &*self.0;
        let _guard = CloseOnDrop(shared);
        let mut keepalive = ticker.every(idle_timeout / 3);
        let running = async {
            loop {
                tokio::select! {
                    biased;
                    // With a full queue no keepalive is needed.
                    _ = keepalive.tick() => drop(self.push(Frame::keepalive())),
                    () = shared.has_unsent.notified() => {
                        if poll_fn(|context| shared.state.lock().poll_unsent(context)).await.is_err() {
                            return;
                        }
                        shared.drained.notify_waiters();
                    }
                }
            }
        };
        shared.broken.run_until_cancelled(running).await;
    }
}

/// Closes the connection, however its task ends.
struct CloseOnDrop<'a>(&'a Shared);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.broken.cancel();
        let mut state = self.0.state.lock();
        *state = State { writer: None, unsent: Parts::default(), frames: 0 };
    }
}

impl State {
    /// Writes a frame directly, while the task is idle.
    fn poll_frame(&mut self, context: &mut Context<'_>, frame: Frame) -> Poll<io::Result<()>> {
        let Some(writer) = &mut self.writer else {
            self.frames = 0;
            return Poll::Ready(Ok(()));
        };
        let header = frame.header();
        let mut written = 0;
        if frame.body.len() < DIRECT_SLICES_MAX && !self.unsent.has_remaining() {
            let mut slices = [IoSlice::new(&[]); DIRECT_SLICES_MAX];
            let pieces = std::iter::once(&header[..]).chain(frame.body.iter().map(|part| &part[..]));
            slices.iter_mut().zip(pieces).for_each(|(slice, piece)| *slice = IoSlice::new(piece));
            let slices = &slices[..=frame.body.len()];
            if let Poll::Ready(count) = Pin::new(writer).poll_write_vectored(context, slices) {
                written = count?;
            }
        }
        if written < header.len() + frame.body_bytes() {
            self.unsent.push_frame(frame);
            self.unsent.advance(written);
        }
        self.poll_unsent(context)
    }

    fn poll_unsent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(writer) = &mut self.writer else { return Poll::Ready(Ok(())) };
        while self.unsent.has_remaining() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let pieces = self.unsent.chunks_vectored(&mut slices);
            let written = ready!(Pin::new(&mut *writer).poll_write_vectored(context, &slices[..pieces]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(written);
        }
        // TLS may buffer bytes until it is flushed.
        ready!(Pin::new(writer).poll_flush(context))?;
        self.frames = 0;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::wire::frame::{Class, FrameReader};

    const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

    fn frame(id: u64, bytes: usize) -> Frame {
        Frame::new(Class::Request, 1, id, vec![id as u8; bytes].into())
    }

    #[tokio::test]
    async fn messages_of_all_callers_go_out_whole_and_in_order() {
        // The pipe takes less than a message, so most of them wait for the task.
        let (near, far) = tokio::io::duplex(100);
        let outlet = FrameWriter::new(Box::new(near), 4, CancellationToken::new());
        tokio::spawn(outlet.clone().run(AlignedTicker::start(), IDLE_TIMEOUT));
        let sending = tokio::spawn(async move {
            for id in 0..200 {
                outlet.send(frame(id, id as usize * 7 % 500)).await;
            }
            outlet
        });
        let mut reader = FrameReader::new(far, 1 << 20, IDLE_TIMEOUT);
        let mut expected = 0;
        while expected < 200 {
            let received = reader.next().await.expect("valid").expect("not the end");
            if received.class == Class::Request {
                assert_eq!((received.id, received.body.len()), (expected, expected as usize * 7 % 500));
                expected += 1;
            }
        }
        sending.await.expect("all are sent");
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_response_is_sent_with_the_next_frame() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let outlet = FrameWriter::new(Box::new(near), 4, CancellationToken::new());
        let mut reader = FrameReader::new(far, 1 << 20, IDLE_TIMEOUT);
        let mut arrived = async || {
            let mut ids = Vec::new();
            while let Ok(received) = tokio::time::timeout(Duration::from_millis(1), reader.next()).await {
                let received = received.expect("valid").expect("not the end");
                ids.extend((received.class == Class::Request).then_some(received.id));
            }
            ids
        };
        tokio::spawn(outlet.clone().run(AlignedTicker::start(), IDLE_TIMEOUT));
        assert!(arrived().await.is_empty());
        outlet.respond_later(frame(1, 10));
        assert!(arrived().await.is_empty());
        outlet.respond(frame(2, 10));
        outlet.respond_later(frame(3, 10));
        assert_eq!(arrived().await, [1, 2]);
        outlet.respond_later(frame(4, 10));
        assert_eq!(arrived().await, [3, 4], "one at most is left");
        outlet.respond_later(frame(5, 10));
        outlet.flush();
        assert_eq!(arrived().await, [5]);
    }

    #[tokio::test]
    async fn direct_writes_need_no_task_and_the_queue_is_bounded() {
        let (near, mut far) = tokio::io::duplex(100);
        let broken = CancellationToken::new();
        let outlet = FrameWriter::new(Box::new(near), 2, broken.clone());
        assert!(outlet.push(frame(1, 10)).is_ok());
        let mut first = [0; 30];
        far.read_exact(&mut first).await.expect("it is there without a task");
        assert!(outlet.push(frame(2, 200)).is_ok());
        assert!(outlet.push(frame(3, 1)).is_ok());
        assert_eq!(outlet.push(frame(4, 1)).expect_err("two wait").id, 4);
        // The task's end closes the connection, although a handle remains.
        let task = tokio::spawn(outlet.clone().run(AlignedTicker::start(), IDLE_TIMEOUT));
        broken.cancel();
        task.await.expect("it ends");
        let mut rest = Vec::new();
        far.read_to_end(&mut rest).await.expect("an end");
        assert!(outlet.push(frame(5, 1)).is_ok(), "it is lost, as the connection is");
    }
}

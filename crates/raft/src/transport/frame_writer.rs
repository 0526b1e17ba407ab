//! The sending side of one connection: the thread that has a message writes it.
//!
//! To wake a task that writes would cost more than the writing, and on its way a write passes many connections. So a
//! message goes out at once if the connection takes it. What it does not take is left to the connection's own task, and
//! what comes meanwhile waits behind that.
//!
//! Invariants: messages go out whole and in the order of the calls; no more than `frames_max` wait.
//!
//! Called by: any thread; `run` is the connection's task.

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

/// Pieces that one call writes at most.
const SLICES_MAX: usize = 64;
/// The same for a message that is written where it comes from.
const DIRECT_SLICES_MAX: usize = 8;

/// The sending side of a connection. Clones share it.
#[derive(Clone)]
pub(super) struct FrameWriter(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    frames_max: usize,
    /// Something is left to the task.
    has_unsent: Notify,
    /// Everything that waited is out.
    drained: Notify,
    broken: CancellationToken,
}

struct State {
    /// Nothing once the connection has ended.
    writer: Option<Writer>,
    unsent: Parts,
    /// Messages that have come since there was nothing to send, but for one that was left for later.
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

    /// Sends a message, or queues it behind others. Gives it back if too many wait. On a broken connection it is lost,
    /// which everybody learns who waits for an answer.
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
        // Where this is pending, the task asks again and is woken.
        let written = state.poll_frame(&mut Context::from_waker(Waker::noop()), frame);
        drop(state);
        match written {
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(_)) => shared.broken.cancel(),
            Poll::Pending => shared.has_unsent.notify_one(),
        }
        Ok(())
    }

    /// Sends an answer. Whoever waits for it would wait for ever if it were left out, so the connection is closed where
    /// the other end takes none.
    pub(super) fn respond(&self, frame: Frame) {
        if self.push(frame).is_err() {
            self.0.broken.cancel();
        }
    }

    /// Leaves an answer that nobody waits for to go with the next message, or at [`Self::flush`]. One at most is left so.
    pub(super) fn respond_later(&self, frame: Frame) {
        let mut state = self.0.state.lock();
        if state.frames == 0 && !state.unsent.has_remaining() {
            return state.unsent.push_frame(frame);
        }
        drop(state);
        self.respond(frame);
    }

    /// Sends the answer that was left for later, if there is one.
    pub(super) fn flush(&self) {
        let mut state = self.0.state.lock();
        if state.frames == 0 && state.unsent.has_remaining() {
            state.frames = 1;
            self.0.has_unsent.notify_one();
        }
    }

    /// Sends a message, but waits while too many others do.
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

    /// Writes what the connection did not take at once, and a sign of life at a third of the time after which silence is
    /// death. Until the connection is broken, which closes it.
    pub(super) async fn run(self, ticker: AlignedTicker, idle_timeout: Duration) {
        let shared = &*self.0;
        let _end = CloseOnDrop(shared);
        let mut keepalive = ticker.every(idle_timeout / 3);
        let running = async {
            loop {
                tokio::select! {
                    biased;
                    // Where there is no room for one, there are signs of life enough.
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

/// Closes the connection, whatever has ended its task.
struct CloseOnDrop<'a>(&'a Shared);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.broken.cancel();
        let mut state = self.0.state.lock();
        *state = State { writer: None, unsent: Parts::default(), frames: 0 };
    }
}

impl State {
    /// Writes a message for which the task is not at work.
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
        // Encrypted connections may keep something back until they are told.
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
        // The end of the task closes the connection, though there is a handle still.
        let task = tokio::spawn(outlet.clone().run(AlignedTicker::start(), IDLE_TIMEOUT));
        broken.cancel();
        task.await.expect("it ends");
        let mut rest = Vec::new();
        far.read_to_end(&mut rest).await.expect("an end");
        assert!(outlet.push(frame(5, 1)).is_ok(), "it is lost, as the connection is");
    }
}

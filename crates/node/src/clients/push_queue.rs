//! The mailbox of a connection: bytes that are not the reply to a request.
//!
//! ```text
//!  apply, `carry_messages`, another session ──► `send` ──► mailbox ──► behind the replies made so far ──► socket
//! ```
//!
//! For: handing pushes and messages to a connection at any time, from any task. Leaves to others: what is in
//! them (`crate::clients::notifications`), writing them (`quorate-server`), and replies, which never go this way.
//!
//! Invariants:
//! - Mail leaves in the order in which it came, in whole pieces, and only behind every reply that was made before
//!   the mail was taken. So a client that is told that a key has changed has read the older value before.
//! - To a client that waits mail goes at once. The place of the reply to what waits in the log is marked among it
//!   (by an empty piece), at the place of the log where the wait ends: what came before leaves before it.
//! - What waits is bounded: by `client-output-buffer-limit` of the client's class together with its unwritten
//!   replies, and by [`PUSH_BYTES_MAX`] in any case. Who exceeds it is disconnected.
//! - A connection without mail holds an empty list and costs one atomic load per round of its task.
//!
//! Called by: any task that has mail (`send`), the connection's own task (the rest).

use std::future::poll_fn;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::task::Poll;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_commands::settings::OutputLimit;

use super::registry::{Class, ConnectedClient};

/// Bytes of mail that wait for one connection at most, whatever the settings say.
pub const PUSH_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Bytes of unwritten replies that count against no client's own limit: Redis does not count what fits its
/// client's own buffer, so that no limit is too low for a status.
pub const OUTPUT_BYTES_UNCOUNTED: usize = 16 * 1024;

/// What waits for a connection besides its replies.
#[derive(Debug, Default)]
pub(crate) struct PushQueue {
    queue: Mutex<Queue>,
    bytes: AtomicUsize,
    waker: AtomicWaker,
}

#[derive(Debug, Default)]
struct Queue {
    /// An empty piece marks the place of a reply.
    chunks: Vec<Bytes>,
    /// The connection is gone, or has been told to go: nothing is kept any more.
    closed: bool,
}

impl PushQueue {
    /// Bytes that wait.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Pieces that wait.
    pub(crate) fn chunk_count(&self) -> usize {
        self.queue.lock().chunks.len()
    }

    /// Whether nothing is kept any more.
    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Throws away what waits, and whatever still comes.
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        let pieces = std::mem::take(&mut queue.chunks);
        self.bytes.store(0, Relaxed);
        drop(queue);
        drop(pieces);
    }

    /// Adds a piece; gives the bytes that wait then, or nothing if nobody will take them.
    fn push(&self, chunk: Bytes) -> Option<usize> {
        let mut queue = self.queue.lock();
        if queue.closed {
            return None;
        }
        let bytes = self.bytes.load(Relaxed) + chunk.len();
        queue.chunks.push(chunk);
        self.bytes.store(bytes, Release);
        Some(bytes)
    }

    /// Marks the place of a reply.
    fn push_mark(&self) {
        let mut queue = self.queue.lock();
        if !queue.closed {
            queue.chunks.push(Bytes::new());
        }
    }

    pub(crate) fn take(&self) -> Vec<Bytes> {
        let mut queue = self.queue.lock();
        self.bytes.store(0, Relaxed);
        std::mem::take(&mut queue.chunks)
    }

    /// Takes what comes before the first mark, or so many pieces if that is less.
    pub(crate) fn take_before_mark(&self, chunks_max: usize) -> Vec<Bytes> {
        let mut queue = self.queue.lock();
        let count = queue.chunks.iter().take(chunks_max).position(Bytes::is_empty);
        let count = count.unwrap_or(queue.chunks.len().min(chunks_max));
        let pieces: Vec<Bytes> = queue.chunks.drain(..count).collect();
        let taken: usize = pieces.iter().map(Bytes::len).sum();
        self.bytes.fetch_sub(taken, Relaxed);
        pieces
    }

    /// Takes the first mark, if what comes before it has been taken.
    pub(crate) fn take_mark(&self) {
        let mut queue = self.queue.lock();
        if queue.chunks.first().is_some_and(Bytes::is_empty) {
            queue.chunks.remove(0);
        }
    }

    fn has_push_before_mark(&self) -> bool {
        self.bytes() > 0 && self.queue.lock().chunks.first().is_some_and(|piece| !piece.is_empty())
    }
}

/// The limits on what a client may leave unread, by its class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputLimits([OutputLimit; 3]);

impl OutputLimits {
    pub(crate) fn new(limits: [OutputLimit; 3]) -> OutputLimits {
        OutputLimits(limits)
    }

    /// The limit for a client as it is now.
    pub fn of(&self, client: &ConnectedClient) -> OutputLimit {
        self.0[match client.class() {
            Class::Normal => 0,
            Class::Replica => 1,
            Class::Pubsub => 2,
        }]
    }

    /// Whether so many bytes are too many at once.
    pub fn are_exceeded(&self, client: &ConnectedClient, bytes: usize) -> bool {
        let hard = usize::try_from(self.of(client).hard_bytes).unwrap_or(0);
        hard > 0 && bytes.saturating_sub(OUTPUT_BYTES_UNCOUNTED) > hard
    }
}

impl ConnectedClient {
    /// Hands bytes to the connection, which writes them behind the replies that it has made so far. Never waits.
    ///
    /// A client that leaves more unread than it may is disconnected; then, and when the connection is gone, the
    /// bytes are dropped. True unless so.
    pub fn send(&self, message: Bytes, limits: &OutputLimits) -> bool {
        if message.is_empty() {
            return true;
        }
        let Some(queued) = self.push_queue.push(message) else { return false };
        let bytes = queued + self.output_bytes.load(Relaxed);
        if queued > PUSH_BYTES_MAX || limits.are_exceeded(self, bytes) {
            tracing::warn!(client = %self.origin.addr, bytes, "closing a client that exceeded client-output-buffer-limit");
            self.over_output_limit.store(true, Relaxed);
            self.push_queue.close();
            self.kill();
            return false;
        }
        self.push_queue.waker.wake();
        true
    }

    /// Marks the place of a reply among the mail: that of a client whose wait is over.
    pub(crate) fn mark_reply(&self) {
        self.push_queue.push_mark();
    }

    /// Whether a request waits and its client can be told things meanwhile. For the connection's own task.
    pub fn is_between_replies(&self) -> bool {
        self.is_between_replies.load(Relaxed)
    }

    pub(crate) fn set_between_replies(&self, between: bool) {
        self.is_between_replies.store(between, Relaxed);
    }

    /// Takes the mail that comes before the reply to the request that waits.
    pub fn take_early_pushes(&self) -> Vec<Bytes> {
        self.push_queue.take_before_mark(usize::MAX)
    }

    /// Takes no mail any more: the connection is about to end, and what comes now would be lost unnoticed.
    pub fn close_push_queue(&self) {
        self.push_queue.close();
    }

    /// Whether mail waits.
    pub fn has_pushes(&self) -> bool {
        self.push_queue.bytes.load(Acquire) > 0
    }

    /// Resolves when mail waits. To be awaited by the connection's own task alone.
    pub async fn pushes_ready(&self) {
        poll_fn(|context| {
            if self.has_pushes() {
                return Poll::Ready(());
            }
            self.push_queue.waker.register(context.waker());
            // What came before the waker was there has woken nobody.
            if self.has_pushes() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// As [`ConnectedClient::mail`] while a request waits: resolves when mail can be written before the reply to that.
    pub async fn early_pushes_ready(&self) {
        poll_fn(|context| {
            // The request is looked at by the same task, which looks here again after it.
            if !self.is_between_replies() {
                return Poll::Pending;
            }
            if self.push_queue.has_push_before_mark() {
                return Poll::Ready(());
            }
            self.push_queue.waker.register(context.waker());
            if self.push_queue.has_push_before_mark() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::registry::{ClientOrigin, ClientRegistry};
    use super::*;

    const NONE: OutputLimits =
        OutputLimits([OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 }; 3]);

    #[tokio::test]
    async fn pushes_wake_the_connection_and_keep_their_order() {
        let registry = Arc::new(ClientRegistry::default());
        let client = registry.register(ClientOrigin::default());
        let sender = client.handle();
        let sent = tokio::spawn(async move {
            (0..100_u8).all(|i| sender.send(Bytes::from(vec![i; usize::from(i)]), &NONE))
        });
        let mut got = Vec::new();
        while got.len() < 99 {
            client.pushes_ready().await;
            got.extend(client.push_queue.take());
        }
        assert!(sent.await.expect("it ends"));
        let expected: Vec<_> = (1..100_u8).map(|i| Bytes::from(vec![i; usize::from(i)])).collect();
        assert_eq!(got, expected, "an empty piece is none");
        assert!(!client.has_pushes());
    }

    #[test]
    fn exceeding_the_output_limit_disconnects_the_client() {
        let registry = Arc::new(ClientRegistry::default());
        let client = registry.register(ClientOrigin::default());
        let mut limits = NONE;
        limits.0[0].hard_bytes = 1000;
        let piece = Bytes::from(vec![b'x'; OUTPUT_BYTES_UNCOUNTED]);
        assert!(client.send(piece.clone(), &limits));
        assert!(!client.is_killed());
        client.output_bytes.store(990, Relaxed);
        assert!(client.send(Bytes::from_static(b"0123456789"), &limits), "as much as is allowed");
        assert!(!client.send(Bytes::from_static(b"x"), &limits));
        assert!(client.is_killed());
        assert!(!client.has_pushes(), "what nobody will read is not kept");
        assert!(!client.send(piece, &NONE), "nor is what comes later");
    }

    #[test]
    fn a_closed_connection_keeps_no_pushes() {
        let registry = Arc::new(ClientRegistry::default());
        let registration = registry.register(ClientOrigin::default());
        let client = registration.handle();
        assert!(client.send(Bytes::from_static(b"x"), &NONE));
        drop(registration);
        assert!(!client.send(Bytes::from_static(b"x"), &NONE));
        assert_eq!(client.push_queue.chunk_count(), 0);
    }
}

//! The push queue of a connection: Pub/Sub messages, invalidations and other output that is not a reply.
//!
//! ```text
//!  apply, `deliver_pushes`, another session ──► `send` ──► push queue ──► after the replies so far ──► socket
//! ```
//!
//! Any task may call `send`. Everything else is for the connection's own task.
//!
//! Invariants:
//! - Pushes are written whole, in arrival order, and after every reply that was produced before they were dequeued. So
//!   a client receives a value before it receives that value's invalidation.
//! - A blocked client receives pushes at once. When it is unblocked through the log, an empty chunk marks the position
//!   of its reply in the queue, so that pushes from earlier log positions precede the reply.
//! - The queue plus unwritten replies is bounded by `client-output-buffer-limit`, and the queue alone by
//!   [`PUSH_BYTES_MAX`]. A client that exceeds either is disconnected. So is one that `super::memory` evicts.
//! - An empty queue allocates nothing, and costs one atomic load per iteration of the connection's task.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::task::Poll;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_commands::settings::OutputLimit;

use super::memory::{Charge, ClientMemory, SharedPush};
use super::registry::{Class, ConnectedClient};

/// The most queued push bytes per connection, regardless of settings.
pub const PUSH_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Unwritten reply bytes that are exempt from the output buffer limit. Redis likewise exempts a client's static buffer,
/// so that a status reply fits under any limit.
pub const OUTPUT_BYTES_UNCOUNTED: usize = 16 * 1024;

/// The slots of a shorter queue are part of the connection's fixed cost.
const COUNTED_SLOTS_MIN: usize = 32;

#[derive(Debug)]
pub(crate) struct PushQueue {
    queue: Mutex<Queue>,
    bytes: AtomicUsize,
    waker: AtomicWaker,
}

#[derive(Debug)]
struct Queue {
    /// An empty chunk marks the position of a reply.
    chunks: VecDeque<Bytes>,
    /// The chunks that were ever queued.
    pushed: u64,
    /// The longest chunk since the queue was empty.
    largest_bytes: usize,
    /// The memory of the slots of `chunks`.
    slots: Charge,
    /// The connection is closed or closing, so pushes are discarded.
    closed: bool,
}

impl Queue {
    fn take(&mut self) -> VecDeque<Bytes> {
        self.largest_bytes = 0;
        self.slots.set(0);
        std::mem::take(&mut self.chunks)
    }
}

impl PushQueue {
    pub(super) fn new(memory: &ClientMemory) -> PushQueue {
        let queue = Queue {
            chunks: VecDeque::new(),
            pushed: 0,
            largest_bytes: 0,
            slots: memory.charge_buffers(0),
            closed: false,
        };
        PushQueue { queue: Mutex::new(queue), bytes: AtomicUsize::new(0), waker: AtomicWaker::new() }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Returns an upper bound of the longest queued chunk.
    pub(super) fn largest_bytes(&self) -> usize {
        if self.bytes() == 0 { 0 } else { self.queue.lock().largest_bytes.min(self.bytes()) }
    }

    pub(crate) fn chunk_count(&self) -> usize {
        self.queue.lock().chunks.len()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Wakes the connection's task if it waits for pushes.
    pub(super) fn wake(&self) {
        self.waker.wake();
    }

    /// Discards queued and future pushes.
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        let pieces = queue.take();
        self.bytes.store(0, Relaxed);
        drop(queue);
        drop(pieces);
    }

    /// Appends a chunk. Returns the queued bytes, or `None` if the queue is closed.
    fn push(&self, chunk: Bytes) -> Option<usize> {
        let mut queue = self.queue.lock();
        if queue.closed {
            return None;
        }
        let bytes = self.bytes.load(Relaxed) + chunk.len();
        queue.largest_bytes = queue.largest_bytes.max(chunk.len());
        queue.chunks.push_back(chunk);
        queue.pushed += 1;
        let slots = queue.chunks.capacity();
        if slots >= COUNTED_SLOTS_MIN {
            queue.slots.set(slots * size_of::<Bytes>());
        }
        self.bytes.store(bytes, Release);
        Some(bytes)
    }

    /// Marks the position of a reply.
    fn push_mark(&self) {
        let mut queue = self.queue.lock();
        if !queue.closed {
            queue.chunks.push_back(Bytes::new());
            queue.pushed += 1;
        }
    }

    /// Takes chunks until they reach `bytes_max`.
    pub(crate) fn take(&self, bytes_max: usize) -> Vec<Bytes> {
        let mut queue = self.queue.lock();
        if self.bytes() <= bytes_max {
            self.bytes.store(0, Relaxed);
            return queue.take().into();
        }
        let mut bytes = 0;
        let is_within = |chunk: &&Bytes| {
            let before = bytes;
            bytes += chunk.len();
            before < bytes_max
        };
        let count = queue.chunks.iter().take_while(is_within).count();
        self.take_first(&mut queue, count)
    }

    /// Takes the chunks before the first mark, up to `chunks_max`.
    pub(crate) fn take_before_mark(&self, chunks_max: usize) -> Vec<Bytes> {
        let mut queue = self.queue.lock();
        let count = queue.chunks.iter().take(chunks_max).position(Bytes::is_empty);
        let count = count.unwrap_or(queue.chunks.len().min(chunks_max));
        self.take_first(&mut queue, count)
    }

    /// Returns the position behind the pushes so far.
    pub(crate) fn end(&self) -> u64 {
        self.queue.lock().pushed
    }

    /// Takes the chunks before an earlier [`PushQueue::end`].
    pub(crate) fn take_until(&self, end: u64) -> Vec<Bytes> {
        let mut queue = self.queue.lock();
        let count = (queue.chunks.len() as u64).saturating_sub(queue.pushed - end);
        self.take_first(&mut queue, count as usize)
    }

    fn take_first(&self, queue: &mut Queue, count: usize) -> Vec<Bytes> {
        let pieces: Vec<Bytes> = if count == queue.chunks.len() {
            queue.take().into()
        } else {
            queue.chunks.drain(..count).collect()
        };
        let taken: usize = pieces.iter().map(Bytes::len).sum();
        self.bytes.fetch_sub(taken, Relaxed);
        pieces
    }

    /// Removes the mark at the head of the queue, if there is one.
    pub(crate) fn take_mark(&self) {
        let mut queue = self.queue.lock();
        if queue.chunks.front().is_some_and(Bytes::is_empty) {
            queue.chunks.pop_front();
        }
    }

    fn has_push_before_mark(&self) -> bool {
        self.bytes() > 0 && self.queue.lock().chunks.front().is_some_and(|piece| !piece.is_empty())
    }
}

/// `client-output-buffer-limit`, by client class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputLimits([OutputLimit; 3]);

impl OutputLimits {
    pub(crate) fn new(limits: [OutputLimit; 3]) -> OutputLimits {
        OutputLimits(limits)
    }

    /// Returns the limit for the client's current class.
    pub fn of(&self, client: &ConnectedClient) -> OutputLimit {
        self.0[match client.class() {
            Class::Normal => 0,
            Class::Replica => 1,
            Class::Pubsub => 2,
        }]
    }

    /// Returns whether `bytes` exceeds the client's hard limit.
    pub fn are_exceeded(&self, client: &ConnectedClient, bytes: usize) -> bool {
        let hard = usize::try_from(self.of(client).hard_bytes).unwrap_or(0);
        hard > 0 && bytes.saturating_sub(OUTPUT_BYTES_UNCOUNTED) > hard
    }
}

impl ConnectedClient {
    /// Queues a push message, to be written after the replies produced so far. Never blocks.
    ///
    /// Returns false and drops the message if the connection is closed, or if it exceeds its output buffer limit, which
    /// disconnects it.
    pub fn send(&self, message: Bytes, limits: &OutputLimits) -> bool {
        self.send_shared(self.memory.node.share_push(message), limits)
    }

    /// Like [`ConnectedClient::send`], for a message with several recipients.
    pub(crate) fn send_shared(&self, SharedPush(message): SharedPush, limits: &OutputLimits) -> bool {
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
        self.push_queue.wake();
        self.memory.node.check();
        !self.is_evicted()
    }

    /// Marks the position of an unblocked client's reply among its pushes.
    pub(crate) fn mark_reply(&self) {
        self.push_queue.push_mark();
    }

    /// Returns whether the client is blocked and can receive pushes meanwhile. For the connection's own task.
    pub fn is_between_replies(&self) -> bool {
        self.blocking.is_between_replies()
    }

    /// Takes the pushes that precede the blocked request's reply.
    pub fn take_early_pushes(&self) -> Vec<Bytes> {
        self.push_queue.take_before_mark(usize::MAX)
    }

    /// Rejects further pushes. Call it just before closing, when an accepted push would be lost silently.
    pub fn close_push_queue(&self) {
        self.push_queue.close();
    }

    /// Returns whether pushes are queued.
    pub fn has_pushes(&self) -> bool {
        self.push_queue.bytes.load(Acquire) > 0
    }

    /// Resolves when pushes are queued. Only the connection's own task may await it.
    pub async fn pushes_ready(&self) {
        poll_fn(|context| {
            if self.has_pushes() {
                return Poll::Ready(());
            }
            self.push_queue.waker.register(context.waker());
            // Check again: a push that arrived before the waker was registered woke nobody.
            if self.has_pushes() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Like [`ConnectedClient::pushes_ready`], for a blocked client: resolves when a push can precede its reply.
    pub async fn early_pushes_ready(&self) {
        poll_fn(|context| {
            // No waker is needed: the task that polls the request polls this future again afterwards.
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
            got.extend(client.push_queue.take(1000));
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
        assert!(!client.has_pushes(), "queued pushes are discarded");
        assert!(!client.send(piece, &NONE), "so are later pushes");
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

//! The memory of one client: what its connection reports, and what the node's total and `tot-mem` make of it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::Poll;

use bytes::Bytes;
use quorate_resp::Reply;

use super::{COUNTED_CHUNK_BYTES_MIN, Charge, ClientMemory, Gauge};
use crate::clients::context::ServerContext;
use crate::clients::registry::ConnectedClient;

/// A charge is rounded up to this, and is lowered only by more than [`CHARGE_SLACK_BYTES`] or to zero.
const CHARGE_STEP_BYTES: usize = 512;
const CHARGE_SLACK_BYTES: usize = 4096;
/// What a queued command or a watched key takes beyond the size that the transaction counts for it.
const TRANSACTION_ENTRY_BYTES: usize = 96;
/// A subscription's entries in the session's set and in the node's two tables.
const SUBSCRIPTION_BYTES: usize = 384;

/// A connection's buffers at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub struct BufferUsage {
    /// The memory of all buffers, except for `chunk_bytes`.
    pub held_bytes: usize,
    /// The output chunks that count themselves.
    pub chunk_bytes: usize,
    /// The length of the requests and replies in the buffers.
    pub used_bytes: usize,
    /// The memory of the largest single request or reply.
    pub single_bytes: usize,
    /// The connection waits for a request, and can free all buffers.
    pub is_idle: bool,
}

/// A connection's entry in the total. Only a client that has one can be evicted; an in-process client has none.
#[derive(Debug)]
pub struct ClientAccount {
    client: Arc<ConnectedClient>,
    buffers: Charge,
    /// The fixed cost, and the connection itself.
    fixed: Option<Box<[Charge; 2]>>,
}

/// The memory use of one client, for any task to read.
#[derive(Debug)]
pub(crate) struct ClientUsage {
    pub(crate) node: Arc<ClientMemory>,
    /// 0 without an account.
    pub(super) fixed_bytes: AtomicUsize,
    /// The memory of its buffers, with the chunks that count themselves.
    pub(super) held_bytes: AtomicUsize,
    pub(super) used_bytes: AtomicUsize,
    pub(super) single_bytes: AtomicUsize,
    /// Chunks that were counted since its connection last took the session's output.
    new_chunk_bytes: AtomicUsize,
    /// Its counted chunks of replies, wherever they are.
    replies: Gauge,
    /// The names of its subscriptions.
    pub(crate) subscription_bytes: AtomicUsize,
    /// Its tracking prefixes.
    pub(crate) prefix_bytes: AtomicUsize,
    pub(super) is_idle: AtomicBool,
    /// An eviction pass has requested that it free its unused buffers.
    pub(super) must_release: AtomicBool,
    pub(super) is_evicted: AtomicBool,
}

impl ClientUsage {
    pub(crate) fn new(node: Arc<ClientMemory>) -> ClientUsage {
        ClientUsage {
            node,
            fixed_bytes: AtomicUsize::new(0),
            held_bytes: AtomicUsize::new(0),
            used_bytes: AtomicUsize::new(0),
            single_bytes: AtomicUsize::new(0),
            new_chunk_bytes: AtomicUsize::new(0),
            replies: Gauge::default(),
            subscription_bytes: AtomicUsize::new(0),
            prefix_bytes: AtomicUsize::new(0),
            is_idle: AtomicBool::new(false),
            must_release: AtomicBool::new(false),
            is_evicted: AtomicBool::new(false),
        }
    }

    /// Counted chunks that have not yet reached its connection. A paused one leaves replies with its submitted groups.
    pub(super) fn arriving_bytes(&self) -> usize {
        self.new_chunk_bytes
            .load(Relaxed)
            .max(self.replies.get().saturating_sub(self.held_bytes.load(Relaxed)))
    }
}

impl ClientAccount {
    /// Opens the account of a connection that costs `fixed_bytes` without any buffer.
    pub fn open(client: Arc<ConnectedClient>, fixed_bytes: usize) -> ClientAccount {
        let node = &client.memory.node;
        client.memory.fixed_bytes.store(fixed_bytes, Relaxed);
        let fixed = Some(Box::new([node.connections.charge(fixed_bytes), node.connection_count.charge(1)]));
        ClientAccount { buffers: node.buffers.charge(0), fixed, client }
    }

    /// Records the connection's buffers, and its session's transaction and subscriptions.
    pub fn record(&mut self, usage: BufferUsage) {
        let own = &self.client.memory;
        own.held_bytes.store(usage.held_bytes + usage.chunk_bytes, Relaxed);
        own.used_bytes.store(usage.used_bytes, Relaxed);
        own.single_bytes.store(usage.single_bytes, Relaxed);
        own.is_idle.store(usage.is_idle, Relaxed);
        let bytes = (usage.held_bytes + self.client.session_bytes()).next_multiple_of(CHARGE_STEP_BYTES);
        let charged = self.buffers.get();
        if bytes > charged || bytes + CHARGE_SLACK_BYTES < charged || usage.held_bytes == 0 {
            self.buffers.set(bytes);
        }
    }

    /// Notes that the last record includes all output of the session.
    pub fn note_output_taken(&self) {
        self.client.memory.new_chunk_bytes.store(0, Relaxed);
    }

    /// Evicts clients if a limit is exceeded. Returns false if this client has been evicted.
    #[must_use]
    pub fn enforce(&self, context: &ServerContext) -> bool {
        context.limit_client_memory();
        !self.client.is_evicted()
    }

    /// Whether memory is so short that connections with unwritten output must pause, and idle ones free their buffers.
    pub fn is_short(&self) -> bool {
        let node = &self.client.memory.node;
        node.buffers.get() >= node.buffer_bytes_max() / 2
    }

    /// Whether a paused connection may still buffer input.
    pub fn may_buffer_input(&self) -> bool {
        let node = &self.client.memory.node;
        node.buffers.get() < node.buffer_bytes_max() / 8 * 5
    }

    /// The memory for the requests that the connection decodes at a time. They stay while it is paused, so those of all
    /// connections leave three eighths of the limit to replies.
    pub fn request_allowance_bytes(&self) -> usize {
        let node = &self.client.memory.node;
        let taken = node.buffers.get() + node.expected_replies.get();
        (node.buffer_bytes_max() / 8 * 5).saturating_sub(taken) / 32
    }

    /// Ready once after an eviction pass has flagged the idle connection to free its buffers. The pass wakes the task that
    /// waits in [`ConnectedClient::pushes_ready`].
    pub fn poll_release(&self) -> Poll<()> {
        let flag = &self.client.memory.must_release;
        if flag.load(Relaxed) && flag.swap(false, Relaxed) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for ClientAccount {
    fn drop(&mut self) {
        self.fixed = None;
        self.buffers.set(0);
        let own = &self.client.memory;
        own.fixed_bytes.store(0, Relaxed);
        if self.client.is_evicted() {
            // Other clients may share the chunks that this eviction was expected to free.
            own.node.next_pass_bytes.store(0, Relaxed);
            own.node.check();
        }
    }
}

impl ConnectedClient {
    /// Returns `tot-mem`. Unlike the node's total, it includes the whole of every shared message.
    pub(crate) fn memory_bytes(&self) -> usize {
        let fixed = self.memory.fixed_bytes.load(Relaxed).max(size_of::<ConnectedClient>());
        fixed + self.connection_bytes() + self.push_queue.bytes()
    }

    /// Takes the replies out of a buffer as one output chunk, which counts itself if it is large. With `is_last`, the
    /// buffer is given up, so that the chunk need not keep its spare capacity.
    pub(crate) fn take_chunk(&self, reply: &mut Reply, is_last: bool) -> Bytes {
        let spare = reply.capacity() - reply.len();
        let mut chunk = reply.take();
        if is_last {
            *reply = Reply::new(reply.protocol());
        }
        if chunk.len() < COUNTED_CHUNK_BYTES_MIN || self.memory.fixed_bytes.load(Relaxed) == 0 {
            return chunk;
        }
        if is_last && spare > chunk.len() / 8 {
            let mut exact = Vec::from(chunk);
            exact.shrink_to_fit();
            chunk = exact.into();
        }
        self.note_arriving(chunk.len());
        self.memory.node.count_chunk(self.memory.replies.count(chunk.len(), chunk))
    }

    /// Attributes a counted chunk to the client until its connection has taken it.
    pub(crate) fn note_arriving(&self, bytes: usize) {
        self.memory.new_chunk_bytes.fetch_add(bytes, Relaxed);
    }

    /// The memory that is freed when the connection ends: all but its fixed cost and its push queue.
    pub(super) fn connection_bytes(&self) -> usize {
        self.memory.held_bytes.load(Relaxed) + self.memory.arriving_bytes() + self.session_bytes()
    }

    /// The memory of its transaction, subscriptions and tracking prefixes.
    pub(super) fn session_bytes(&self) -> usize {
        let subscriptions: usize = self.subscriptions.iter().map(|count| count.load(Relaxed)).sum();
        self.transaction_bytes()
            + subscriptions * SUBSCRIPTION_BYTES
            + self.memory.subscription_bytes.load(Relaxed)
            + self.memory.prefix_bytes.load(Relaxed)
    }

    pub(super) fn transaction_bytes(&self) -> usize {
        let commands = usize::try_from(self.queued.load(Relaxed)).unwrap_or(0);
        self.queued_bytes.load(Relaxed)
            + (commands + self.watched_keys.load(Relaxed)) * TRANSACTION_ENTRY_BYTES
    }
}

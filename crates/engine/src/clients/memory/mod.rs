//! The clients' share of the node's memory budget: a running total of all client memory, and the reactions to it.
//!
//! | part | holds | reaction |
//! |---|---|---|
//! | connections | a fixed cost each | new ones are refused once this part fills both the share and its own reserve |
//! | common | queues and tables of no single client | each is bounded by [`ClientMemory::common_bytes_max`] |
//! | buffers | requests, replies, pushes, transactions, subscriptions | see below |
//!
//! The *buffer limit* is what the first two parts leave of the share, and at least half of it. From half of that limit
//! on, a connection with unwritten output pauses, and idle connections hold no buffers. Above it, the largest clients
//! are evicted (`eviction`). `maxmemory-clients` uses the same eviction.
//!
//! Invariants:
//! - Every push, and every output chunk of at least [`COUNTED_CHUNK_BYTES_MIN`], counts itself until it is freed. So a
//!   message counts once, however many subscribers hold it. A connection reports all else to its [`ClientAccount`].
//! - A small request on a busy connection writes to no shared counter.

mod account;
mod eviction;

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;

pub(crate) use self::account::ClientUsage;
pub use self::account::{BufferUsage, ClientAccount};
use super::registry::ClientRegistry;

/// An output chunk of at least this size counts itself.
pub const COUNTED_CHUNK_BYTES_MIN: usize = 16 * 1024;

/// The allocations that make a chunk shareable and counted.
const CHUNK_OVERHEAD_BYTES: usize = 128;
/// The replies that a connection may always gather before it writes them.
const REPLY_ALLOWANCE_BYTES_MIN: usize = 4096;
/// Redis treats a lower `maxmemory-clients` as this.
const MAXMEMORY_CLIENTS_BYTES_MIN: usize = 128 * 1024;

/// The memory of all clients of a node.
#[derive(Debug)]
pub(crate) struct ClientMemory {
    connections: Gauge,
    common: Gauge,
    buffers: Gauge,
    connection_count: Gauge,
    /// An estimate of the replies to groups in flight. It lowers the allowances, but evicts nobody.
    expected_replies: Gauge,
    /// A copy of the share, which changes only in steps so that its cache line stays shared.
    share_bytes: AtomicUsize,
    /// An upper bound of the share.
    share_bytes_max: AtomicUsize,
    /// `maxmemory-clients`; `usize::MAX` if it is off.
    setting_bytes: AtomicUsize,
    /// While the buffers stay above a limit, the next eviction pass runs once they reach this size.
    next_pass_bytes: AtomicUsize,
    /// Held during an eviction pass.
    eviction_log: Mutex<EvictionLog>,
    registry: OnceLock<Weak<ClientRegistry>>,
}

/// Rate limiting of the log line about evictions.
#[derive(Debug, Default)]
struct EvictionLog {
    /// When the last line was written.
    at: Option<Instant>,
    /// Evictions since then.
    suppressed: u64,
}

/// A sum of amounts that are held.
#[derive(Debug, Default)]
pub(crate) struct Gauge(Arc<AtomicUsize>);

/// An amount that counts in a [`Gauge`] until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    gauge: Arc<AtomicUsize>,
    amount: usize,
}

/// A push message that counts once, however many push queues hold it.
#[derive(Debug, Clone)]
pub(crate) struct SharedPush(pub(super) Bytes);

/// A value that counts in a [`Gauge`] until it has been dropped.
#[derive(Debug)]
pub(crate) struct Counted<T> {
    pub(crate) value: T,
    _charge: Charge,
}

impl Default for ClientMemory {
    fn default() -> ClientMemory {
        ClientMemory {
            connections: Gauge::default(),
            common: Gauge::default(),
            buffers: Gauge::default(),
            connection_count: Gauge::default(),
            expected_replies: Gauge::default(),
            share_bytes: AtomicUsize::new(usize::MAX),
            share_bytes_max: AtomicUsize::new(usize::MAX),
            setting_bytes: AtomicUsize::new(usize::MAX),
            next_pass_bytes: AtomicUsize::new(0),
            eviction_log: Mutex::default(),
            registry: OnceLock::new(),
        }
    }
}

impl ClientMemory {
    /// Names the registry whose clients may be evicted.
    pub(super) fn attach(&self, registry: &Arc<ClientRegistry>) {
        self.registry.get_or_init(|| Arc::downgrade(registry));
    }

    pub(crate) fn total_bytes(&self) -> usize {
        self.connections.get() + self.common.get() + self.buffers.get()
    }

    /// Adopts the current share. Cheap if it has hardly changed.
    pub(super) fn set_share(&self, bytes: usize) {
        let bytes = bytes.min(self.share_bytes_max.load(Relaxed));
        if bytes.abs_diff(self.share()) > bytes / 64 {
            self.share_bytes.store(bytes, Relaxed);
        }
    }

    /// Bounds the share, whatever the node's headroom.
    pub(crate) fn cap_share(&self, bytes: usize) {
        self.share_bytes_max.store(bytes, Relaxed);
        self.share_bytes.fetch_min(bytes, Relaxed);
    }

    /// Adopts `maxmemory-clients`, where 0 means no limit.
    pub(super) fn set_maxmemory_clients(&self, bytes: usize) {
        let bytes = if bytes == 0 { usize::MAX } else { bytes.max(MAXMEMORY_CLIENTS_BYTES_MIN) };
        self.setting_bytes.store(bytes, Relaxed);
    }

    /// The fixed cost of all connections. Unlike buffers, it lasts, so it reduces the memory for data.
    pub(crate) fn connections_bytes(&self) -> usize {
        self.connections.get()
    }

    /// Whether the fixed cost of another connection fits into the share, or into what is reserved for connections.
    pub(super) fn fits_connection(&self, fixed_bytes: usize, reserved_bytes: usize) -> bool {
        let bytes_max = self.share().max(reserved_bytes).min(self.share_bytes_max.load(Relaxed));
        self.connections.get() + fixed_bytes <= bytes_max
    }

    /// The bound of each queue or table in the common part.
    pub(crate) fn common_bytes_max(&self) -> usize {
        self.share() / 4
    }

    /// Whether the common part takes memory that the buffers are entitled to.
    pub(super) fn is_common_excessive(&self) -> bool {
        self.common.get() > self.share() / 2
    }

    /// Counts memory that belongs to no single client.
    pub(crate) fn charge_common(&self, bytes: usize) -> Charge {
        self.common.charge(bytes)
    }

    /// Counts memory that evicting a client frees.
    pub(super) fn charge_buffers(&self, bytes: usize) -> Charge {
        self.buffers.charge(bytes)
    }

    /// Counts a push message until its last recipient has dropped it.
    pub(crate) fn share_push(&self, message: Bytes) -> SharedPush {
        SharedPush(self.count_chunk(message))
    }

    /// The replies that one connection may gather before it reports them. All connections can do so at once.
    pub(crate) fn reply_allowance_bytes(&self) -> usize {
        let free = self.free_bytes().saturating_sub(self.expected_replies.get());
        (free / 2 / self.connection_count.get().max(1)).max(REPLY_ALLOWANCE_BYTES_MIN)
    }

    /// Keeps this much out of the allowances, for replies that apply is going to produce.
    pub(crate) fn expect_replies(&self, bytes: usize) -> Charge {
        self.expected_replies.charge(bytes)
    }

    fn count_chunk(&self, chunk: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(self.buffers.count(chunk.as_ref().len() + CHUNK_OVERHEAD_BYTES, chunk))
    }

    fn share(&self) -> usize {
        self.share_bytes.load(Relaxed)
    }

    /// The buffer limit. It has a floor because eviction cannot shrink the other parts when the share shrinks.
    fn buffer_bytes_max(&self) -> usize {
        let share = self.share();
        share.saturating_sub(self.connections.get() + self.common.get()).max(share / 2)
    }

    fn free_bytes(&self) -> usize {
        self.buffer_bytes_max().saturating_sub(self.buffers.get())
    }
}

impl Gauge {
    pub(crate) fn count<T>(&self, amount: usize, value: T) -> Counted<T> {
        Counted { value, _charge: self.charge(amount) }
    }

    pub(crate) fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    fn charge(&self, amount: usize) -> Charge {
        let mut charge = Charge { gauge: Arc::clone(&self.0), amount: 0 };
        charge.set(amount);
        charge
    }
}

impl Charge {
    pub(crate) fn get(&self) -> usize {
        self.amount
    }

    pub(crate) fn set(&mut self, amount: usize) {
        if amount > self.amount {
            self.gauge.fetch_add(amount - self.amount, Relaxed);
        } else if amount < self.amount {
            self.gauge.fetch_sub(self.amount - amount, Relaxed);
        }
        self.amount = amount;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Counted<T> {
    fn as_ref(&self) -> &[u8] {
        self.value.as_ref()
    }
}

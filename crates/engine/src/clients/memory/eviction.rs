//! Client eviction: disconnects the largest clients until the rest fit into the node's share and `maxmemory-clients`.
//!
//! The task that passes a limit runs the pass itself, so a fast publisher cannot outrun it. Idle connections give up
//! their unused buffers before any client is evicted.
//!
//! | | `maxmemory-clients` | the node's share |
//! |---|---|---|
//! | compared with | the sum of `tot-mem` without replicas, as in Redis | the memory that is held |
//! | replicas, `CLIENT NO-EVICT on` | exempt | evicted last |
//! | small clients | evicted last | exempt |
//! | one large request or reply | counts | may exceed the limit while all else stays well below it |

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::{COUNTED_CHUNK_BYTES_MIN, ClientMemory, EvictionLog};
use crate::clients::registry::{Class, ClientRegistry, ConnectedClient};

/// A small client has at most this much content, in buffers of at most [`SMALL_HELD_BYTES_MAX`].
const SMALL_USED_BYTES_MAX: usize = 4096;
const SMALL_HELD_BYTES_MAX: usize = 64 * 1024;
/// The least growth between two passes while the buffers stay above a limit.
const PASS_STEP_BYTES_MIN: usize = 16 * 1024;
/// Minimum time between two log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

const SETTING: &str = "maxmemory-clients";
const SHARE: &str = "the clients' share of the memory limit";

/// A client's memory use at the start of a pass.
struct Consumer {
    client: Arc<ConnectedClient>,
    /// `tot-mem` without `spare_bytes`.
    bytes: usize,
    /// The buffers of an idle connection.
    spare_bytes: usize,
    /// What its connection frees when it ends, without `spare_bytes`.
    connection_bytes: usize,
    single_bytes: usize,
    is_replica: bool,
    is_protected: bool,
    is_small: bool,
}

impl Consumer {
    fn of(client: Arc<ConnectedClient>) -> Consumer {
        let own = &client.memory;
        let held = own.held_bytes.load(Relaxed);
        let arriving = own.arriving_bytes();
        let spare_bytes = if own.is_idle.load(Relaxed) { held } else { 0 };
        let used =
            own.used_bytes.load(Relaxed) + arriving + client.session_bytes() + client.push_queue.bytes();
        let single = own.single_bytes.load(Relaxed).max(arriving).max(client.push_queue.largest_bytes());
        let is_replica = client.class() == Class::Replica;
        Consumer {
            bytes: client.memory_bytes().saturating_sub(spare_bytes),
            spare_bytes,
            connection_bytes: client.connection_bytes().saturating_sub(spare_bytes),
            single_bytes: single.max(client.transaction_bytes()),
            is_replica,
            is_protected: is_replica || client.no_evict.load(Relaxed),
            is_small: used <= SMALL_USED_BYTES_MAX && held - spare_bytes <= SMALL_HELD_BYTES_MAX,
            client,
        }
    }
}

impl ClientMemory {
    /// Evicts clients if the total has passed a limit. A few loads if it has not.
    pub(crate) fn check(&self) {
        let (bytes, next_pass) = (self.buffers.get(), self.next_pass_bytes.load(Relaxed));
        if bytes <= self.lower_limit() {
            if next_pass != 0 {
                self.next_pass_bytes.store(0, Relaxed);
            }
        } else if bytes >= next_pass {
            self.evict();
        }
    }

    /// Like [`ClientMemory::check`], but also notices what the total does not show: a changed limit or exemption, and
    /// shared messages, which `maxmemory-clients` counts for every recipient.
    pub(crate) fn check_all(&self) {
        if self.setting_bytes.load(Relaxed) != usize::MAX || self.buffers.get() > self.buffer_bytes_max() {
            self.evict();
        }
    }

    /// The size of the buffers at which the first limit is reached.
    fn lower_limit(&self) -> usize {
        self.buffer_bytes_max().min(self.setting_bytes.load(Relaxed).saturating_sub(self.connections.get()))
    }

    fn evict(&self) {
        let Some(mut log) = self.eviction_log.try_lock() else { return };
        let Some(registry) = self.registry.get().and_then(|registry| registry.upgrade()) else { return };
        self.run_pass(&registry, &mut log);
        let (bytes, limit) = (self.buffers.get(), self.lower_limit());
        let next_pass = if bytes > limit { bytes + (limit / 64).max(PASS_STEP_BYTES_MIN) } else { 0 };
        self.next_pass_bytes.store(next_pass, Relaxed);
    }

    fn run_pass(&self, registry: &ClientRegistry, log: &mut EvictionLog) {
        let (setting, limit) = (self.setting_bytes.load(Relaxed), self.buffer_bytes_max());
        // Memory that is allocated later may belong to a client whose usage this pass has already read.
        let bytes_at_start = self.buffers.get();
        let buffers = || self.buffers.get().min(bytes_at_start);
        // Memory in the total that is no reason to evict, mostly because it is about to be freed.
        let mut excused = 0;
        let mut consumers = Vec::new();
        for client in registry.all() {
            if client.memory.fixed_bytes.load(Relaxed) == 0 {
                continue;
            }
            if client.is_killed() {
                client.push_queue.close();
                excused += client.connection_bytes();
            } else {
                consumers.push(Consumer::of(client));
            }
        }
        let sum_of = |bytes: fn(&Consumer) -> usize| consumers.iter().map(bytes).sum::<usize>();
        let mut sum = sum_of(|each| if each.is_replica { 0 } else { each.bytes });
        let spare = sum_of(|each| each.spare_bytes);
        if sum + spare <= setting && buffers().saturating_sub(excused) <= limit {
            return;
        }
        // However many small clients there are, they leave half of the limit to the others.
        let small = sum_of(|each| if each.is_small { each.connection_bytes } else { 0 });
        excused += spare + small.saturating_sub(limit / 2);
        for idle in consumers.iter().filter(|each| each.spare_bytes > 0) {
            idle.client.memory.must_release.store(true, Relaxed);
            idle.client.push_queue.wake();
        }
        consumers.sort_unstable_by_key(|each| (each.is_protected, Reverse(each.bytes)));
        // The largest single request or reply from each position on.
        let mut singles: Vec<usize> = consumers.iter().map(|each| each.single_bytes).collect();
        (1..singles.len()).rev().for_each(|i| singles[i - 1] = singles[i - 1].max(singles[i]));
        let mut spared_single = 0;
        for (consumer, single) in consumers.iter().zip(singles) {
            let single = single.max(spared_single);
            // Read again each time: closing a push queue frees a shared message only with its last recipient.
            let bytes = buffers().saturating_sub(excused);
            let exceeded = if sum > setting && !consumer.is_protected {
                (SETTING, setting)
            } else if bytes > limit && bytes.saturating_sub(single) > limit / 4 * 3 && !consumer.is_small {
                (SHARE, self.share())
            } else {
                spared_single = spared_single.max(consumer.single_bytes);
                continue;
            };
            consumer.client.evict(registry, log, consumer.bytes, exceeded);
            excused += consumer.connection_bytes;
            sum -= if consumer.is_replica { 0 } else { consumer.bytes };
        }
    }
}

impl ConnectedClient {
    pub(crate) fn is_evicted(&self) -> bool {
        self.memory.is_evicted.load(Relaxed)
    }

    /// At apply: returns whether the client may get `bytes` of replies, and evicts it otherwise. An entry keeps all of
    /// its replies until it ends, so evicting the clients of its `earlier_bytes` would free nothing in time.
    pub(crate) fn admit_replies(&self, bytes: usize, earlier_bytes: usize) -> bool {
        let node = &self.memory.node;
        if bytes < COUNTED_CHUNK_BYTES_MIN
            || earlier_bytes <= node.buffer_bytes_max() / 2
            || node.free_bytes() > 0
            || self.memory.fixed_bytes.load(Relaxed) == 0
        {
            return true;
        }
        if let Some(registry) = node.registry.get().and_then(|registry| registry.upgrade()) {
            self.evict(&registry, &mut node.eviction_log.lock(), bytes, (SHARE, node.share()));
        }
        false
    }

    fn evict(&self, registry: &ClientRegistry, log: &mut EvictionLog, bytes: usize, exceeded: (&str, usize)) {
        if self.memory.is_evicted.swap(true, Relaxed) {
            return;
        }
        registry.limit_disconnections.evicted.fetch_add(1, Relaxed);
        registry.incidents.record(
            crate::metrics::IncidentKind::ClientDisconnected,
            exceeded.0,
            &self.source(),
        );
        self.push_queue.close();
        self.kill();
        if log.at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            log.suppressed += 1;
            return;
        }
        log.at = Some(Instant::now());
        let ((limit, limit_bytes), more) = (exceeded, std::mem::take(&mut log.suppressed));
        tracing::warn!(client = %self.origin.addr, bytes, limit_bytes, more, "evicting a client: client memory exceeds {limit}");
    }
}

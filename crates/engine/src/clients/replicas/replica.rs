//! The status of a Redis replica, for `INFO replication`, `ROLE` and `CLIENT LIST`.
//!
//! The replica's connection and its feed (`session::replica_feed`) write it; any task may read it.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The replica's `state` in `INFO replication`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum ReplicaState {
    WaitBgsave,
    SendBulk,
    Online,
}

#[derive(Debug)]
pub(crate) struct Replica {
    /// The address that it announced, or else that of its connection.
    pub(crate) host: String,
    /// The port that it announced, or 0.
    pub(crate) port: u16,
    state: AtomicU8,
    /// Its feed keeps a capture of the keyspace for as long as the replica is slow.
    pub(crate) holds_capture: AtomicBool,
    /// The replication offset: the bytes produced for its stream.
    produced_bytes: AtomicU64,
    acknowledged_bytes: AtomicU64,
    acknowledged: Mutex<Instant>,
    arrived: Notify,
}

impl Replica {
    pub(crate) fn new(host: String, port: u16) -> Replica {
        Replica {
            host,
            port,
            state: AtomicU8::new(ReplicaState::WaitBgsave as u8),
            holds_capture: AtomicBool::new(false),
            produced_bytes: AtomicU64::new(0),
            acknowledged_bytes: AtomicU64::new(0),
            acknowledged: Mutex::new(Instant::now()),
            arrived: Notify::new(),
        }
    }

    /// Returns whether `other` is another connection of the same server.
    pub(crate) fn is_same(&self, other: &Replica) -> bool {
        self.port != 0 && (self.port, &self.host) == (other.port, &other.host)
    }

    pub(crate) fn state_name(&self) -> &'static str {
        match self.state.load(Relaxed) {
            0 => "wait_bgsave",
            1 => "send_bulk",
            _ => "online",
        }
    }

    /// Returns the bytes that it has not yet acknowledged.
    pub(crate) fn lag_bytes(&self) -> u64 {
        self.produced_bytes.load(Relaxed).saturating_sub(self.acknowledged_bytes.load(Relaxed))
    }

    /// Returns the seconds since its last `REPLCONF ACK`.
    pub(crate) fn lag_seconds(&self) -> u64 {
        self.acknowledged.lock().elapsed().as_secs()
    }

    /// Records a `REPLCONF ACK`.
    pub(crate) fn acknowledge(&self, bytes: u64) {
        self.acknowledged_bytes.fetch_max(bytes, Relaxed);
        *self.acknowledged.lock() = Instant::now();
        self.arrived.notify_one();
    }

    /// Resolves when a `REPLCONF ACK` has arrived since the previous call.
    pub(crate) async fn acknowledgement(&self) {
        self.arrived.notified().await;
    }

    pub(crate) fn set_state(&self, state: ReplicaState) {
        self.state.store(state as u8, Relaxed);
    }

    pub(crate) fn set_produced_bytes(&self, bytes: u64) {
        self.produced_bytes.store(bytes, Relaxed);
    }
}

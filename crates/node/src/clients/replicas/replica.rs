//! What a node shows of a stock replica that follows it: in `INFO replication`, `ROLE` and `CLIENT LIST`.
//!
//! Leaves to others: what it is sent (`feed`). Invariant: written by its connection and its feed, read by everybody.
//! Called by: the connection that the replica has made, its feed, and clients that ask for `INFO`.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// How far a replica is, in Redis' words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum ReplicaState {
    /// Its copy has not begun.
    WaitBgsave,
    /// It is sent a copy.
    SendBulk,
    /// It is told what changes.
    Online,
}

/// A stock replica.
#[derive(Debug)]
pub(crate) struct Replica {
    /// Where it is reached, as it says, or as its connection says.
    pub(crate) host: String,
    /// The port that it serves clients on; 0 if it has not said.
    pub(crate) port: u16,
    state: AtomicU8,
    /// Bytes of its stream that were made, and those that it has.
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
            produced_bytes: AtomicU64::new(0),
            acknowledged_bytes: AtomicU64::new(0),
            acknowledged: Mutex::new(Instant::now()),
            arrived: Notify::new(),
        }
    }

    /// Whether it is the same server, over another connection.
    pub(crate) fn is_same(&self, other: &Replica) -> bool {
        self.port != 0 && (self.port, &self.host) == (other.port, &other.host)
    }

    /// As `INFO` calls its progress.
    pub(crate) fn state_name(&self) -> &'static str {
        match self.state.load(Relaxed) {
            0 => "wait_bgsave",
            1 => "send_bulk",
            _ => "online",
        }
    }

    /// Bytes that were made for it and that it has not acknowledged.
    pub(crate) fn lag_bytes(&self) -> u64 {
        self.produced_bytes.load(Relaxed).saturating_sub(self.acknowledged_bytes.load(Relaxed))
    }

    /// Seconds since it last said how far it is.
    pub(crate) fn lag_seconds(&self) -> u64 {
        self.acknowledged.lock().elapsed().as_secs()
    }

    /// Notes how far it says that it is.
    pub(crate) fn acknowledge(&self, bytes: u64) {
        self.acknowledged_bytes.fetch_max(bytes, Relaxed);
        *self.acknowledged.lock() = Instant::now();
        self.arrived.notify_one();
    }

    /// Resolves when it has said how far it is, since it was last asked.
    pub(crate) async fn acknowledgement(&self) {
        self.arrived.notified().await;
    }

    pub(crate) fn set_state(&self, state: ReplicaState) {
        self.state.store(state as u8, Relaxed);
    }

    /// Notes the bytes of its stream.
    pub(crate) fn set_produced_bytes(&self, bytes: u64) {
        self.produced_bytes.store(bytes, Relaxed);
    }
}

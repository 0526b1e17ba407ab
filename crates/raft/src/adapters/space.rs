//! The disk space state that the adapters and the policy task share.
//!
//! The adapters report appends, purges and incoming snapshots. The policy task (`tasks::policy`) measures the volume and
//! publishes whether it is full.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{lending::Lending, snapshot_transfer::Inbound};

/// The state of this node's disk space.
#[derive(Default)]
pub(crate) struct Space {
    is_full: AtomicBool,
    /// Whether everything that is not needed is being deleted.
    pub(crate) is_short: AtomicBool,
    /// Whether proposals wait until the log has space again.
    is_paused: watch::Sender<bool>,
    /// Bytes that may be appended before the policy task must measure again.
    unmeasured_bytes_max: AtomicU64,
    entry_bytes_max: Mutex<Option<u64>>,
    /// Purges that were given to the log and are not durable yet.
    pub(crate) pending_purges: AtomicU64,
    /// Wakes the policy task.
    pub(crate) wake: Notify,
    pub(crate) inbound: Inbound,
    pub(crate) lending: Lending,
}

impl Space {
    /// Whether the log is out of space and this node cannot free any. While it can, writes wait instead.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// The largest entry for which the volume can hold both the log and a snapshot; `None` before the first measurement.
    pub(crate) fn entry_bytes_max(&self) -> Option<u64> {
        *self.entry_bytes_max.lock()
    }

    /// Publishes what the policy task has measured.
    pub(crate) fn measured(&self, is_full: bool, unmeasured_bytes_max: u64, entry_bytes_max: u64) {
        self.is_full.store(is_full, Relaxed);
        self.unmeasured_bytes_max.store(unmeasured_bytes_max, Relaxed);
        *self.entry_bytes_max.lock() = Some(entry_bytes_max);
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.send_if_modified(|known| std::mem::replace(known, is_paused) != is_paused);
    }

    /// Waits while proposals are paused.
    pub(crate) async fn unpaused(&self) {
        if *self.is_paused.borrow() {
            // The sender is `self`, so the channel stays open.
            drop(self.is_paused.subscribe().wait_for(|is_paused| !is_paused).await);
        }
    }

    /// Counts appended bytes, so that the policy follows the write rate and not only the clock.
    pub(crate) fn appended(&self, bytes: u64) {
        let left = self.unmeasured_bytes_max.load(Relaxed).saturating_sub(bytes);
        self.unmeasured_bytes_max.store(left, Relaxed);
        if left == 0 {
            self.wake.notify_one();
        }
    }
}

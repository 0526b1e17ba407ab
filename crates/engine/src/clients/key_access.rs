//! Collects the keys that reads access, so that LRU and LFU eviction can take them into account.
//!
//! Eviction is decided at apply, identically on every node, so it sees only accesses that are in the log. Reads are
//! not. The node that serves a read therefore records its keys here, and a background task submits them as `TOUCH`
//! requests a few times per second. See `docs/decisions/0010-eviction-at-apply.md`.
//!
//! Unless the policy needs accesses ([`quorate_commands::tracks_reads`]), a read costs one atomic load. A key is
//! reported at most once per round. Keys beyond the bounds are dropped, which only costs precision.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{Args, Command, KeyFlag, Read, Settings};
use quorate_keyspace::DbIndex;
use tokio::sync::Notify;

/// Bounds on the keys that wait to be reported.
const KEYS_MAX: usize = 8192;
const BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct KeyAccesses {
    is_enabled: AtomicBool,
    /// Ordered, so that simulations are deterministic.
    pending: Mutex<PendingKeys>,
    /// Signals that `pending` has become non-empty.
    non_empty: Notify,
}

#[derive(Debug, Default)]
struct PendingKeys {
    keys: BTreeSet<(DbIndex, Bytes)>,
    bytes: usize,
}

impl KeyAccesses {
    pub(crate) fn refresh(&self, settings: &Settings) {
        self.is_enabled.store(quorate_commands::tracks_reads(settings), Ordering::Relaxed);
    }

    /// Records the existing keys whose data a read may have returned, unless their access is already recorded for this
    /// second.
    pub(crate) fn record(&self, read: &Read<'_>, command: &Command, args: Args<'_>) {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return;
        }
        let Some(positions) = quorate_commands::keys(command, args) else { return };
        let clock = read.state.access_clock(read.reply_time.time());
        for position in positions.iter().filter(|position| position.flags.has(KeyFlag::Access)) {
            let key = &args[position.index];
            let is_news = read.get(key).is_some_and(|entry| clock.needs_update(entry.accessed()));
            if is_news {
                self.push(read.db, key);
            }
        }
    }

    fn push(&self, db: DbIndex, key: &[u8]) {
        let mut pending = self.pending.lock();
        if pending.keys.len() < KEYS_MAX
            && pending.bytes + key.len() <= BYTES_MAX
            && pending.keys.insert((db, Bytes::copy_from_slice(key)))
        {
            pending.bytes += key.len();
            if pending.keys.len() == 1 {
                self.non_empty.notify_one();
            }
        }
    }

    /// Waits for recorded keys and takes them, ordered by database.
    pub(crate) async fn next(&self) -> Vec<(DbIndex, Bytes)> {
        self.non_empty.notified().await;
        std::mem::take(&mut *self.pending.lock()).keys.into_iter().collect()
    }
}

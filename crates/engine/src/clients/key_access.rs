//! Collects the keys that reads access, so that LRU and LFU eviction can take them into account.
//!
//! Eviction is decided at apply, identically on every node, so it sees only accesses that are in the log. Reads are
//! not. The node that serves a read therefore records its keys here, and a background task submits them as `TOUCH`
//! requests a few times per second. A key is reported at most once per round. Keys beyond the bounds are dropped, which
//! only costs precision.
//!
//! Under other policies, a read only marks its entry. When LRU or LFU is set, the same task catches up: it reports those
//! marks. See `docs/decisions/0010-eviction-at-apply.md`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{State, idle_time};
use quorate_keyspace::{DbIndex, Millis, Version};
use tokio::sync::{Notify, watch};

/// Bounds on the keys that wait to be reported.
const KEYS_MAX: usize = 8192;
const BYTES_MAX: usize = 1 << 20;
/// The longest that the client which has set the policy waits for the catch-up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of reporting the reads from before an LRU or LFU policy.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CatchUp {
    #[default]
    Done,
    /// Meanwhile a leader proposes no ticks for eviction.
    Reporting,
    /// An entry is being written, which resumes eviction.
    Resuming,
}

#[derive(Debug, Default)]
pub(crate) struct KeyAccesses {
    is_enabled: AtomicBool,
    /// Ordered, so that simulations are deterministic.
    pending: Mutex<PendingKeys>,
    /// Signals that `pending` has become non-empty.
    non_empty: Notify,
    pub(crate) catch_up: watch::Sender<CatchUp>,
    /// The newest key version and the time up to which any node may have forgotten its reads, as of the last query.
    pub(crate) forgotten: Mutex<Option<(Version, Millis)>>,
    /// Whether a stored script may ask for idle times.
    has_idle_scripts: AtomicBool,
}

#[derive(Debug, Default)]
struct PendingKeys {
    keys: BTreeSet<(DbIndex, Bytes)>,
    bytes: usize,
}

impl KeyAccesses {
    pub(crate) fn refresh(&self, state: &State) {
        let is_enabled = quorate_commands::tracks_reads(&state.settings);
        let was_enabled = self.is_enabled.swap(is_enabled, Ordering::Relaxed);
        if is_enabled && !was_enabled && state.keyspace.memory_bytes() > 0 {
            self.catch_up.send_replace(CatchUp::Reporting);
        }
    }

    pub(crate) fn note_scripts(&self, state: &State) {
        // All connections call this, so avoid writing to the shared cache line.
        let has_any = idle_time::may_be_asked_by_stored(state);
        if self.has_idle_scripts() != has_any {
            self.has_idle_scripts.store(has_any, Ordering::Relaxed);
        }
    }

    pub(crate) fn has_idle_scripts(&self) -> bool {
        self.has_idle_scripts.load(Ordering::Relaxed)
    }

    /// Returns whether the eviction policy makes nodes log their reads.
    pub(crate) fn are_logged(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// Waits briefly for a catch-up, so that a client's next request does not evict by outdated access times.
    pub(crate) async fn caught_up(&self) {
        let mut progress = self.catch_up.subscribe();
        let done = async { progress.wait_for(|progress| *progress == CatchUp::Done).await.is_ok() };
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, done).await;
    }

    pub(crate) fn push(&self, db: DbIndex, key: &[u8]) {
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

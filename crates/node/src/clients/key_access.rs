//! Reads that count as uses of keys: gathered here, and told to the log now and then.
//!
//! Eviction by time or frequency of use is decided at apply, on every node alike, so it can only go by uses
//! that the log tells of. Writes are in it anyway. A read is not: the node that answers it notes its keys here,
//! and hands them in as `TOUCH` requests of its own, a few times a second, so that a key that is read through
//! any node stays. See `docs/decisions/0010-eviction-at-apply.md`.
//!
//! What it leaves to others: which policy wants it ([`quorate_commands::tracks_reads`]), replication.
//!
//! Invariants: nothing is noted, at the price of one atomic load a read, unless the policy goes by uses; a key
//! is told of at most once a round; what exceeds the bounds is forgotten, which costs precision and nothing else.
//!
//! Called by: sessions (`note`), one task of the node (`next`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{Args, Command, KeyFlag, Read, Settings};
use quorate_keyspace::DbIndex;
use tokio::sync::Notify;

/// Keys that wait to be told of.
const KEYS_MAX: usize = 8192;
/// Bytes of keys that wait to be told of.
const BYTES_MAX: usize = 1 << 20;

/// The uses that wait to be told of.
#[derive(Debug, Default)]
pub(crate) struct KeyAccesses {
    is_enabled: AtomicBool,
    /// In an order that is the same in every simulation.
    pending: Mutex<PendingKeys>,
    /// There is a first one.
    non_empty: Notify,
}

#[derive(Debug, Default)]
struct PendingKeys {
    keys: BTreeSet<(DbIndex, Bytes)>,
    bytes: usize,
}

impl KeyAccesses {
    /// Takes over the settings.
    pub(crate) fn refresh(&self, settings: &Settings) {
        self.is_enabled.store(quorate_commands::tracks_reads(settings), Ordering::Relaxed);
    }

    /// Notes what a read has used: keys whose data it may have returned, that are there, and that were not noted
    /// in this second already.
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

    /// What was noted since the last call, by database. Waits until there is something.
    pub(crate) async fn next(&self) -> Vec<(DbIndex, Bytes)> {
        self.non_empty.notified().await;
        std::mem::take(&mut *self.pending.lock()).keys.into_iter().collect()
    }
}

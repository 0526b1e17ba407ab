//! Holds: entries whose preceding state must stay restorable. The store keeps the newest snapshot before each.
//!
//! `snapshots/holds` is a [`codec`](crate::codec) frame with magic `QRSNHOLD`. It is written only before a snapshot is
//! published: until then, a restart applies the held entries again, which renews their holds. The file may list holds
//! that were released since, so the caller checks each one against the log.

use super::{SnapshotInfo, SnapshotStore};
use crate::{
    codec::{self, Kind},
    disk::{self, Disk},
    error::Error,
};

pub(super) const NAME: &str = "holds";
const PATH: &str = "snapshots/holds";
const KIND: Kind = Kind { magic: b"QRSNHOLD", version: 1 };
/// Each hold may keep a snapshot. Beyond this number, the newest hold covers later entries too.
const HOLDS_MAX: usize = 3;

/// A hold on the state before an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hold {
    /// The first held entry.
    pub index: u64,
    /// The cluster time of the last held entry, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

impl Hold {
    /// Returns the snapshot that it keeps, given all snapshots, newest first. Without one, it needs the log from entry 0.
    #[must_use]
    pub fn base<'a>(&self, snapshots: &'a [SnapshotInfo]) -> Option<&'a SnapshotInfo> {
        snapshots.iter().find(|info| info.manifest.last_log_id.is_some_and(|last| last.index < self.index))
    }
}

impl SnapshotStore {
    /// Holds the state before the entry at `index`. Does no I/O.
    pub fn hold(&self, index: u64, time_ms: i64) {
        let (snapshots, hold) = (self.list(), Hold { index, time_ms });
        let mut holds = self.shared.holds.lock();
        let is_full = holds.len() >= HOLDS_MAX;
        match holds.last_mut() {
            Some(last)
                if is_full || index <= last.index || last.base(&snapshots) == hold.base(&snapshots) =>
            {
                last.time_ms = last.time_ms.max(time_ms);
            }
            _ => holds.push(hold),
        }
    }

    /// Returns the holds, oldest first.
    #[must_use]
    pub fn holds(&self) -> Vec<Hold> {
        self.shared.holds.lock().clone()
    }

    /// Releases the holds that `is_released` selects. Does no I/O.
    pub fn release_holds(&self, mut is_released: impl FnMut(&Hold) -> bool) {
        self.shared.holds.lock().retain(|hold| !is_released(hold));
    }

    /// Makes the holds durable. A failure is only logged: the snapshot that follows may be what frees the disk.
    pub(super) fn save_holds(&self) {
        let mut saved = self.shared.saved_holds.lock();
        let holds = self.holds();
        if *saved == holds {
            return;
        }
        let stored: Vec<(u64, i64)> = holds.iter().map(|hold| (hold.index, hold.time_ms)).collect();
        let written = codec::encode(KIND, &stored).and_then(|frame| {
            disk::replace(self.shared.disk.as_ref(), PATH, &frame)
                .map_err(|error| Error::io("write", PATH, error))
        });
        match written {
            Ok(()) => *saved = holds,
            Err(error) => tracing::warn!(%error, "cannot save the flush holds; a restart releases them"),
        }
    }
}

/// Reads the holds. No data depends on them, so an unreadable file does not stop the node.
pub(super) fn load(disk: &dyn Disk) -> Vec<Hold> {
    let stored = disk::read(disk, PATH)
        .map_err(|error| Error::io("read", PATH, error))
        .and_then(|bytes| codec::decode::<Vec<(u64, i64)>>(KIND, &bytes, PATH));
    match stored {
        Ok(stored) => {
            stored.into_iter().take(HOLDS_MAX).map(|(index, time_ms)| Hold { index, time_ms }).collect()
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the flush holds; releasing them");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::{LogId, disk::sim::SimDisk};

    fn open(disk: &SimDisk) -> SnapshotStore {
        SnapshotStore::open(Arc::new(disk.clone())).unwrap()
    }

    /// Writes a snapshot, deletes the unneeded ones, and returns the positions of the rest.
    fn snapshot(store: &SnapshotStore, index: u64) -> Vec<u64> {
        store.create().unwrap().finish(Some(LogId::new(1, 1, index)), Bytes::new(), 0).unwrap();
        store.delete_older(1).unwrap();
        store.list().iter().map(|info| info.manifest.last_log_id.unwrap().index).collect()
    }

    #[test]
    fn a_hold_keeps_the_snapshot_before_it_across_a_power_cut() {
        let disk = SimDisk::new(1);
        let store = open(&disk);
        snapshot(&store, 10);
        store.hold(15, -2);
        assert_eq!(snapshot(&store, 15), [15, 10]);
        let stored = disk.content(PATH).unwrap();
        let body = [1, 15, -2].map(i64::to_le_bytes).concat();
        assert_eq!((&stored[..12], &stored[20..]), (&b"QRSNHOLD\x01\0\0\0"[..], &body[..]));

        disk.cut_power();
        disk.restart();
        let store = open(&disk);
        assert_eq!(snapshot(&store, 20), [20, 10]);
        store.release_holds(|_| true);
        assert_eq!(snapshot(&store, 30), [30]);
        assert_eq!(open(&disk).holds(), []);
    }

    #[test]
    fn holds_share_a_snapshot_and_keep_a_bounded_number() {
        let store = open(&SimDisk::new(1));
        for index in [10, 20, 30, 40] {
            snapshot(&store, index);
            store.hold(index + 1, index as i64);
            store.hold(index + 2, index as i64 + 5);
        }
        let holds: Vec<_> = store.holds().iter().map(|hold| (hold.index, hold.time_ms)).collect();
        assert_eq!(holds, [(11, 15), (21, 25), (31, 45)]);
        assert_eq!(snapshot(&store, 50), [50, 30, 20, 10]);
    }

    #[test]
    fn a_corrupt_file_holds_nothing() {
        let disk = SimDisk::new(1);
        disk::replace(&disk, PATH, b"QRSNHOLD and then no frame").unwrap();
        assert_eq!(open(&disk).holds(), []);
    }
}

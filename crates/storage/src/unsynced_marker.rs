//! The file `log/unsynced`, which exists while this node may have acknowledged entries that it has not fsynced.
//!
//! A node that finds it at startup may have lost such entries. The file is empty, or names the candidate of a forced
//! election in a [`codec`](crate::codec) frame with magic `QRFORCED`. Consensus decides when it is written and removed.
//! All calls block.

use std::{io, sync::Arc};

use crate::{
    codec::{self, Kind},
    disk::{self, Disk, parent_dir},
    error::Error,
    id::LeaderId,
};

const KIND: Kind = Kind { magic: b"QRFORCED", version: 1 };

/// The marker file of one data directory.
#[derive(Clone)]
pub struct UnsyncedMarker {
    disk: Arc<dyn Disk>,
    was_found: bool,
    forced_election: Option<LeaderId>,
}

impl UnsyncedMarker {
    /// The path within the data directory.
    pub const PATH: &str = "log/unsynced";

    /// Looks for the marker of an earlier run.
    ///
    /// # Errors
    /// It is unknown whether the file exists, or it is corrupt.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Self, Error> {
        let content = disk::read_if_exists(disk.as_ref(), Self::PATH)?;
        let frame = content.as_deref().filter(|content| !content.is_empty());
        let stored = frame.map(|frame| codec::decode(KIND, frame, Self::PATH)).transpose()?;
        let forced_election = stored.map(|(term, node)| LeaderId { term, node });
        Ok(Self { disk, was_found: content.is_some(), forced_election })
    }

    /// Returns whether the file existed when it was opened.
    #[must_use]
    pub fn was_found(&self) -> bool {
        self.was_found
    }

    /// Returns the candidate that the file named when it was opened.
    #[must_use]
    pub fn forced_election(&self) -> Option<LeaderId> {
        self.forced_election
    }

    /// Replaces the file's content, atomically and durably.
    ///
    /// # Errors
    /// An I/O error. The file has its old or its new content.
    pub fn set_forced_election(&self, candidate: Option<LeaderId>) -> Result<(), Error> {
        let frame = candidate.map(|id| codec::encode(KIND, &(id.term, id.node))).transpose()?;
        disk::replace(self.disk.as_ref(), Self::PATH, &frame.unwrap_or_default())
            .map_err(|error| Error::io("write", Self::PATH, error))
    }

    /// Creates the empty file durably.
    ///
    /// # Errors
    /// An I/O error. The file may exist, but may not survive a crash.
    pub fn create(&self) -> Result<(), Error> {
        let created = self.disk.create(Self::PATH).and_then(|file| file.sync_data());
        created.and_then(|()| self.sync_dir()).map_err(|error| Error::io("create", Self::PATH, error))
    }

    /// Removes the file durably.
    ///
    /// # Errors
    /// An I/O error. The file may remain.
    pub fn remove(&self) -> Result<(), Error> {
        let removed = disk::remove_if_exists(self.disk.as_ref(), Self::PATH);
        removed.and_then(|()| self.sync_dir()).map_err(|error| Error::io("remove", Self::PATH, error))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir(parent_dir(Self::PATH))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DataDir, DataDirOptions, LogOptions, NodeId, disk::sim::SimDisk};

    #[test]
    fn the_marker_and_its_removal_survive_a_power_failure() {
        for seed in 0..20 {
            let disk = SimDisk::new(seed);
            let restart = || {
                disk.cut_power();
                disk.restart();
                let log = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
                let options = DataDirOptions { log, ..DataDirOptions::new(NodeId(1)) };
                DataDir::open(Arc::new(disk.clone()), options).expect("the directory opens").marker
            };
            let marker = restart();
            assert!(!marker.was_found());
            marker.create().expect("the disk works");
            assert!(restart().was_found());
            let marker = restart();
            assert!(marker.was_found(), "recovery of the log keeps it");
            for candidate in [Some(LeaderId { term: 7, node: 2 }), None] {
                marker.set_forced_election(candidate).expect("the disk works");
                let marker = restart();
                assert_eq!((marker.was_found(), marker.forced_election()), (true, candidate));
            }
            marker.remove().expect("the disk works");
            assert!(!restart().was_found());
        }
    }

    #[test]
    fn the_stored_format_is_pinned_and_checked() {
        let disk = SimDisk::new(1);
        let open = || UnsyncedMarker::open(Arc::new(disk.clone()));
        open().unwrap().set_forced_election(Some(LeaderId { term: 7, node: 2 })).unwrap();
        let mut stored = disk.content(UnsyncedMarker::PATH).unwrap();
        let body = [7, 2].map(u64::to_le_bytes).concat();
        assert_eq!((&stored[..12], &stored[20..]), (&b"QRFORCED\x01\0\0\0"[..], &body[..]));

        stored[20] ^= 1;
        disk::replace(&disk, UnsyncedMarker::PATH, &stored).unwrap();
        let error = open().err().expect("the file is corrupt").to_string();
        assert!(error.contains("log/unsynced") && error.contains("checksum"), "{error}");
    }
}

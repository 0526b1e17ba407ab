//! The file `log/unsynced`, which exists while this node may have acknowledged entries that it has not fsynced.
//!
//! The file is empty. A node that finds it at startup may have lost such entries. Consensus decides when it is created
//! and removed. All calls block.

use std::{io, sync::Arc};

use crate::{
    disk::{Disk, parent_dir},
    error::Error,
};

/// The marker file of one data directory.
#[derive(Clone)]
pub struct UnsyncedMarker {
    disk: Arc<dyn Disk>,
    was_found: bool,
}

impl UnsyncedMarker {
    /// The path within the data directory.
    pub const PATH: &str = "log/unsynced";

    /// Looks for the marker of an earlier run.
    ///
    /// # Errors
    /// It is unknown whether the file exists.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Self, Error> {
        match disk.open(Self::PATH) {
            Ok(_) => Ok(Self { disk, was_found: true }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self { disk, was_found: false }),
            Err(error) => Err(Error::io("read", Self::PATH, error)),
        }
    }

    /// Returns whether the file existed when it was opened.
    #[must_use]
    pub fn was_found(&self) -> bool {
        self.was_found
    }

    /// Creates the file durably.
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
        let removed = self.disk.remove(Self::PATH);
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
            marker.remove().expect("the disk works");
            assert!(!restart().was_found());
        }
    }
}

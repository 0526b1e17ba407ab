//! Quarantine: moves a rolled-back or corrupt data directory to `aside-N/`, so that the node can rejoin from scratch
//! without deleting data.
//!
//! Invariants: the log moves first and the identity last, so a crash never leaves a log that looks like a new node's. A
//! marker file exists until the move is complete: a partly moved log cannot be opened, so the next start must finish
//! the move first. The data directory must not be open.

use std::{io, io::IoSlice};

use crate::{
    DataDir, Error, LedgerCheck,
    disk::{self, Disk},
    identity::IDENTITY_PATH,
    log::SLED_DIR,
};

/// Directories whose files are moved one by one, in this order.
const DIRS: [&str; 2] = ["log", "snapshots"];
/// Database directories, which are moved whole, right after `log`.
const DATABASES: [&str; 2] = [SLED_DIR, "ledger"];
/// Upper bound on `N` in `aside-N`, never reached in practice.
const QUARANTINES_MAX: u32 = 1000;
/// The file that holds the reason for the quarantine.
pub(crate) const REASON: &str = "reason";
/// The name of that file until the move is complete.
const MOVING: &str = "moving";
/// The reason of the only quarantines that are ever deleted automatically.
const RETIRED: &str = "the node was removed from its cluster";
/// A node needs this much free space for three snapshots, plus [`SPARE_BYTES`].
const SNAPSHOTS_NEEDED: u64 = 3;
const SPARE_BYTES: u64 = 256 << 20;

impl LedgerCheck {
    /// Returns the reason if the node has lost state and must not vote.
    #[must_use]
    pub fn rolled_back(&self) -> Option<String> {
        match self {
            Self::Consistent | Self::Rebuilt(_) => None,
            Self::SnapshotLost { purged, snapshot } => Some(format!(
                "the log begins after entry {}, but the newest snapshot ends at {}",
                purged.index,
                snapshot.map_or_else(|| "nothing".to_owned(), |snapshot| format!("entry {}", snapshot.index))
            )),
            Self::LogRolledBack { ledger, log } => {
                Some(format!("the log holds {log:?}, which is older than {ledger:?} recorded in the ledger"))
            }
        }
    }
}

impl DataDir {
    /// Returns the reason if the log is missing or was rolled back, in which case the node must not vote.
    #[must_use]
    pub fn data_loss(&self) -> Option<String> {
        if self.recovered.is_new && self.identity.incarnation > 1 {
            return Some("the log is missing".to_owned());
        }
        self.verdict.rolled_back()
    }

    /// Returns whether quarantined data exists. If so, the node had a cluster, and must not help to form a new one.
    #[must_use]
    pub fn has_quarantine(disk: &dyn Disk) -> bool {
        (1..=QUARANTINES_MAX).any(|n| quarantine_exists(disk, n))
    }

    /// Moves the contents of a data directory to its subdirectory `aside-N`, with a file that holds `reason`. The
    /// directory must not be open.
    ///
    /// # Errors
    /// A file cannot be moved. [`DataDir::finish_quarantine`] resumes the move.
    pub fn quarantine(disk: &dyn Disk, reason: &str) -> Result<(), Error> {
        if unfinished(disk).is_none() {
            let aside = next_quarantine(disk);
            let note = format!("{aside}/{MOVING}");
            // The marker must be durable first: after a crash, nothing else shows that files are missing on purpose.
            disk.create(&note)
                .and_then(|file| {
                    file.write_at(0, &[IoSlice::new(reason.as_bytes())])?;
                    file.sync_data()
                })
                .and_then(|()| disk.sync_dir(&aside))
                .and_then(|()| disk.sync_dir(""))
                .map_err(failed(&note))?;
        }
        Self::finish_quarantine(disk)
    }

    /// Quarantines the data of a node that was removed. Its cluster has newer data, so it is deleted if the node would
    /// otherwise lack the space to rejoin.
    ///
    /// # Errors
    /// A file cannot be moved or deleted.
    pub fn retire(disk: &dyn Disk) -> Result<(), Error> {
        let names = disk.list("snapshots").map_err(failed("snapshots"))?;
        let sizes = names.iter().filter_map(|name| disk.open(&format!("snapshots/{name}")).ok()?.len().ok());
        let needed = sizes.max().unwrap_or(0).saturating_mul(SNAPSHOTS_NEEDED).saturating_add(SPARE_BYTES);
        Self::quarantine(disk, RETIRED)?;
        if disk.free_bytes().is_ok_and(|free| free < needed) { Self::free_retired(disk) } else { Ok(()) }
    }

    /// Deletes the data that [`DataDir::retire`] has kept, and no other quarantine. The reasons stay, so the node still
    /// forms no new cluster.
    ///
    /// # Errors
    /// A file cannot be deleted.
    pub fn free_retired(disk: &dyn Disk) -> Result<(), Error> {
        for aside in (1..=QUARANTINES_MAX).map(|n| format!("aside-{n}")) {
            let reason = disk::read(disk, &format!("{aside}/{REASON}"));
            if !reason.is_ok_and(|reason| reason == RETIRED.as_bytes()) {
                continue;
            }
            let mut names = disk.list(&aside).map_err(failed(&aside))?;
            names.retain(|name| name != REASON);
            if !names.is_empty() {
                tracing::warn!(
                    directory = aside,
                    "disk space is short; deleting the data from before this node's removal"
                );
            }
            for name in names {
                disk.remove(&format!("{aside}/{name}")).map_err(failed(&aside))?;
            }
            for database in DATABASES {
                disk::remove_tree(disk, &format!("{aside}/{database}")).map_err(failed(&aside))?;
            }
        }
        Ok(())
    }

    /// Completes a [`DataDir::quarantine`] that a crash interrupted, if any. Call it first at startup.
    ///
    /// # Errors
    /// A file cannot be moved. Calling it again resumes the move.
    pub fn finish_quarantine(disk: &dyn Disk) -> Result<(), Error> {
        let Some(aside) = unfinished(disk) else { return Ok(()) };
        for dir in DIRS {
            for name in disk.list(dir).map_err(failed(dir))? {
                let (from, to) = (format!("{dir}/{name}"), format!("{aside}/{dir}-{name}"));
                disk.rename(&from, &to).map_err(failed(&from))?;
            }
            disk.sync_dir(dir).map_err(failed(dir))?;
            let exists = |database: &&str| disk.folder().is_some_and(|root| root.join(database).exists());
            for database in DATABASES.into_iter().filter(|_| dir == "log").filter(exists) {
                disk.rename(database, &format!("{aside}/{database}")).map_err(failed(database))?;
            }
        }
        match disk.rename(IDENTITY_PATH, &format!("{aside}/{IDENTITY_PATH}")) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(failed(IDENTITY_PATH)(error));
            }
            _ => {}
        }
        disk.sync_dir("")
            .and_then(|()| disk.rename(&format!("{aside}/{MOVING}"), &format!("{aside}/{REASON}")))
            .and_then(|()| disk.sync_dir(&aside))
            .map_err(failed(&aside))
    }
}

fn failed(path: &str) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |error| Error::io("quarantine", path, error)
}

/// Returns the target directory of an interrupted quarantine.
fn unfinished(disk: &dyn Disk) -> Option<String> {
    (1..=QUARANTINES_MAX)
        .map(|n| format!("aside-{n}"))
        .find(|aside| disk.open(&format!("{aside}/{MOVING}")).is_ok())
}

fn next_quarantine(disk: &dyn Disk) -> String {
    let free = (1..QUARANTINES_MAX).find(|n| !quarantine_exists(disk, *n));
    format!("aside-{}", free.unwrap_or(QUARANTINES_MAX))
}

fn quarantine_exists(disk: &dyn Disk, n: u32) -> bool {
    disk.open(&format!("aside-{n}/{REASON}")).is_ok()
}

#[cfg(test)]
mod tests {
    use quorate_settings::ClusterId;
    use std::assert_matches;
    use std::sync::Arc;

    use super::*;
    use crate::{
        DataDirOptions, Identity,
        LogEngineKind::{Segments, Sled},
        NodeId, RealDisk,
    };

    #[test]
    fn a_quarantined_directory_opens_as_new() {
        let root = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.path()).unwrap());
        assert_eq!(Identity::load(disk.as_ref()).unwrap(), None);
        let mut old = DataDir::open(disk.clone(), DataDirOptions::new(NodeId(3))).unwrap();
        old.set_cluster_id(ClusterId(7)).unwrap();
        assert_eq!(old.data_loss(), None);
        let identity = old.identity;
        old.log.close().unwrap();
        drop(old);
        assert_eq!(Identity::load(disk.as_ref()).unwrap(), Some(identity));
        assert!(!DataDir::has_quarantine(disk.as_ref()));

        DataDir::quarantine(disk.as_ref(), "for the test").unwrap();
        assert_eq!(Identity::load(disk.as_ref()).unwrap(), None);
        assert_eq!(std::fs::read_to_string(root.path().join("aside-1/reason")).unwrap(), "for the test");
        let new = DataDir::open(disk.clone(), DataDirOptions::new(NodeId(1003))).unwrap();
        assert_eq!((new.data_loss(), new.recovered.is_new, new.identity.cluster_id), (None, true, None));
        assert!(DataDir::has_quarantine(disk.as_ref()));
    }

    #[test]
    fn only_the_data_of_a_removed_node_is_freed() {
        let root = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.path()).unwrap());
        for reason in ["rolled back", RETIRED] {
            drop(DataDir::open(disk.clone(), DataDirOptions::new(NodeId(3))).unwrap());
            DataDir::quarantine(disk.as_ref(), reason).unwrap();
        }
        DataDir::free_retired(disk.as_ref()).unwrap();
        let files = |aside| std::fs::read_dir(root.path().join(aside)).unwrap().count();
        assert!(files("aside-1") > 1 && files("aside-2") == 1);
        assert!(quarantine_exists(disk.as_ref(), 2) && Identity::load(disk.as_ref()).unwrap().is_none());
    }

    #[test]
    fn the_data_of_a_removed_node_is_kept_if_the_node_has_the_space_to_rejoin() {
        for (free_bytes, is_kept) in [(SPARE_BYTES + 8_000, true), (SPARE_BYTES + 2_000, false)] {
            let disk = crate::disk::sim::SimDisk::new(1);
            disk.put("snapshots/1.snap", &[1; 1_000]);
            disk.set_capacity(Some(disk.used_bytes() + free_bytes));
            DataDir::retire(&disk).unwrap();
            assert_eq!(disk.content("aside-1/snapshots-1.snap").is_some(), is_kept);
            assert!(DataDir::has_quarantine(&disk));
        }
    }

    #[test]
    fn the_log_engine_can_change_only_after_quarantine() {
        for (first, other) in [(Segments, Sled), (Sled, Segments)] {
            let root = tempfile::tempdir().unwrap();
            let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.path()).unwrap());
            let open = |engine| {
                DataDir::open(disk.clone(), DataDirOptions { engine, ..DataDirOptions::new(NodeId(3)) })
            };
            drop(open(first).unwrap());
            assert_matches!(open(other), Err(Error::OtherEngine { .. }));
            assert_eq!(open(first).unwrap().data_loss(), None);
            DataDir::quarantine(disk.as_ref(), "for the test").unwrap();
            assert!(open(other).unwrap().recovered.is_new);
        }
    }

    #[test]
    fn an_identity_without_its_log_must_not_vote() {
        let root = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.path()).unwrap());
        let open = || {
            DataDir::open(disk.clone(), DataDirOptions { ledger: false, ..DataDirOptions::new(NodeId(3)) })
        };
        let first = open().unwrap();
        first.log.close().unwrap();
        drop(first);
        let second = open().unwrap();
        assert_eq!(second.data_loss(), None, "a log without entries is still there");
        second.log.close().unwrap();
        drop(second);
        std::fs::remove_dir_all(root.path().join("log")).unwrap();
        assert!(open().unwrap().data_loss().is_some());
    }
}

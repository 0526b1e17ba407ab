//! The file `applying`, which records the step that the state machine was running when the process died.
//!
//! The file exists while a node runs, and a graceful shutdown removes it. A node that finds it at startup has crashed,
//! and may record each step before taking it. Nothing is fsynced: the file must outlive the process, not the kernel. It
//! holds one fixed-length [`codec`](crate::codec) frame with magic `QRAPPLYI`, overwritten in place.
//!
//! Invariant: the file is only a diagnostic. No failure to read or write it stops a node.

use std::{io::IoSlice, sync::Arc};

use crate::{
    codec::{self, Kind},
    disk::{self, Disk, File},
};

const PATH: &str = "applying";
const KIND: Kind = Kind { magic: b"QRAPPLYI", version: 1 };

/// Kind of step (0 none, 1 entry, 2 snapshot), its index, and the consecutive attempts at it.
type StoredV1 = (u8, u64, u32);

/// One step of the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Applying the entry with this index.
    Entry(u64),
    /// Loading the snapshot that ends at this index.
    Snapshot(u64),
}

/// A step during which the process died.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crash {
    /// The step.
    pub step: Step,
    /// How many consecutive runs are known to have died in it.
    pub count: u32,
}

/// The file of a running node.
pub struct ApplyTrace {
    disk: Arc<dyn Disk>,
    file: Option<Arc<dyn File>>,
    follows_crash: bool,
    crash: Option<Crash>,
}

impl ApplyTrace {
    /// Reads what the last run left, and marks this run as begun. The data directory must be locked.
    #[must_use]
    pub fn open(disk: Arc<dyn Disk>) -> Self {
        let (found, crash) = (disk.open(PATH).ok(), last_crash(disk.as_ref()));
        let follows_crash = found.is_some();
        let file = found.filter(|_| crash.is_some()).or_else(|| disk.create(PATH).ok());
        Self { disk, file, follows_crash, crash }
    }

    /// Whether the last run ended without a graceful shutdown.
    #[must_use]
    pub fn follows_crash(&self) -> bool {
        self.follows_crash
    }

    /// The step that the last run began and did not finish, if it recorded one.
    #[must_use]
    pub fn crash(&self) -> Option<Crash> {
        self.crash
    }

    /// Records the step that begins now, or that none is under way.
    pub fn record(&self, step: Option<Step>) {
        let before = self.crash.filter(|crash| Some(crash.step) == step).map_or(0, |crash| crash.count);
        let stored: StoredV1 = match step {
            None => (0, 0, 0),
            Some(Step::Entry(index)) => (1, index, before.saturating_add(1)),
            Some(Step::Snapshot(index)) => (2, index, before.saturating_add(1)),
        };
        if let (Some(file), Ok(frame)) = (&self.file, codec::encode(KIND, &stored)) {
            // The trace is only a diagnostic, so errors are ignored.
            let _ = file.write_at(0, &[IoSlice::new(&frame)]);
        }
    }

    /// Marks this run as ended by a graceful shutdown.
    pub fn finish(&self) {
        // The trace is only a diagnostic, so errors are ignored.
        let _ = self.disk.remove(PATH);
    }
}

pub(crate) fn last_crash(disk: &dyn Disk) -> Option<Crash> {
    let bytes = disk::read(disk, PATH).ok()?;
    match codec::decode::<StoredV1>(KIND, &bytes, PATH).ok()? {
        (1, index, count) => Some(Crash { step: Step::Entry(index), count }),
        (2, index, count) => Some(Crash { step: Step::Snapshot(index), count }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn consecutive_crashes_in_one_step_are_counted() {
        let disk = SimDisk::new(1);
        let start = || ApplyTrace::open(Arc::new(disk.clone()));
        assert!(!start().follows_crash());
        assert_eq!((start().follows_crash(), start().crash()), (true, None));
        for count in 1..=3 {
            let trace = start();
            for step in [Step::Snapshot(5), Step::Entry(6), Step::Entry(7)] {
                trace.record(Some(step));
            }
            assert_eq!(start().crash(), Some(Crash { step: Step::Entry(7), count }));
        }
        let stored = disk.content(PATH).unwrap();
        assert_eq!(&stored[..12], b"QRAPPLYI\x01\0\0\0");
        assert_eq!(stored[20..], [1, 7, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0]);
        start().record(Some(Step::Snapshot(7)));
        assert_eq!(start().crash(), Some(Crash { step: Step::Snapshot(7), count: 1 }));
        start().record(None);
        assert_eq!(start().crash(), None);
        start().finish();
        assert!(!start().follows_crash());
    }
}

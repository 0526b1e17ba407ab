//! The series of continuous backup. Followers repeat the leader's gauges, and the counters are each node's own.

use std::fmt;

use super::Writer;
use crate::archiver::{ArchiveStatus, Totals};

impl Writer<'_> {
    /// A value that is not known yet has no series. `now_ms` is cluster time.
    pub(super) fn archive(&mut self, status: &ArchiveStatus, totals: Totals, now_ms: i64) -> fmt::Result {
        let between = |from_ms: i64, to_ms: i64| u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0);
        let age = |time_ms: i64| between(time_ms, now_ms);
        for (name, help, millis) in [
            (
                "archive_lag",
                "Age of the oldest entry that is not archived yet; 0 if there is none",
                Some(status.lag_ms),
            ),
            (
                "archive_newest_entry_age",
                "Age of the newest archived entry",
                status.archived.map(|at| age(at.time_ms)),
            ),
            (
                "archive_snapshot_age",
                "Age of the newest archived snapshot",
                status.snapshot.map(|at| age(at.time_ms)),
            ),
            (
                "archive_restorable",
                "Length of the newest restorable time range",
                status.restorable.last().map(|range| between(range.first.time_ms, range.last.time_ms)),
            ),
            (
                "archive_last_gap_timestamp",
                "Unix time at which the newest gap in the archive was recorded; 0 if there is none",
                Some(status.gaps.last().map_or(0, |gap| between(0, gap.time_ms))),
            ),
        ] {
            millis.map_or(Ok(()), |millis| self.seconds(name, help, millis))?;
        }
        if let Some(archived) = status.archived {
            self.gauge("archive_index", "Index of the newest archived entry", archived.index)?;
        }
        if let Some(bytes) = status.stored_bytes {
            self.bytes("archive_stored", "Size of this cluster's files in the archive", bytes)?;
            self.gauge("archive_gaps", "Gaps in the archived log", status.gaps.len() as u64)?;
        }
        let help = "1 if the last upload or retention run failed, otherwise 0";
        self.gauge("archive_failing", help, status.error.is_some().into())?;
        let help =
            "1 if restore-from would not restore this cluster after the loss of all disks, otherwise 0";
        self.gauge("archive_restore_blocked", help, status.restore_problem.is_some().into())?;
        let help = "1 if the archive holds writes that the cluster has lost in a rollback, otherwise 0";
        self.gauge("archive_ahead", help, (!status.rolled_back.is_empty()).into())?;
        self.counter("archive_errors", "Failed uploads and retention runs of this node", totals.errors)?;
        self.counter(
            "archive_uploaded_bytes",
            "Compressed bytes that this node has uploaded",
            totals.uploaded_bytes,
        )
    }
}

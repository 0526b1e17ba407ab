//! Decides when the archive needs another snapshot. No I/O.
//!
//! A snapshot is due after an interval, which lets retention delete older files. It is also due when the log since the
//! last one outgrows it, which bounds the time of a restore.

use quorate_archive::Moment;

use crate::ServeOptions;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    interval_ms: i64,
    log_bytes_min: u64,
    /// The newest archived snapshot, and its size.
    newest: Option<(Moment, u64)>,
    /// The log that this leader has uploaded since.
    log_bytes: u64,
    /// The entry that the next snapshot must include. It stays the same across retries, so that an upload can resume.
    wanted: Option<u64>,
}

impl Schedule {
    pub(super) fn new(options: &ServeOptions) -> Schedule {
        Schedule {
            interval_ms: i64::try_from(options.archive_snapshot_interval_ms).unwrap_or(i64::MAX),
            log_bytes_min: options.snapshot_log_bytes,
            ..Schedule::default()
        }
    }

    pub(super) fn has_snapshot(&self) -> bool {
        self.newest.is_some()
    }

    /// Sets the newest archived snapshot, as uploaded or as found in the store.
    pub(super) fn set_newest(&mut self, newest: Option<(Moment, u64)>) {
        if std::mem::replace(&mut self.newest, newest) != newest {
            self.log_bytes = 0;
            self.wanted.take_if(|wanted| newest.is_some_and(|(at, _)| at.index >= *wanted));
        }
    }

    pub(super) fn add_log(&mut self, bytes: u64) {
        self.log_bytes += bytes;
    }

    /// Requires a snapshot that includes this entry, unless one is due already.
    pub(super) fn require(&mut self, index: u64) {
        self.wanted.get_or_insert(index);
    }

    /// Records an upload, even of the snapshot that was believed to be in the store.
    pub(super) fn uploaded(&mut self, at: Moment, bytes: u64) {
        self.newest = None;
        self.set_newest(Some((at, bytes)));
    }

    /// Returns the entry that a snapshot must include, if one is due.
    pub(super) fn due(&mut self, applied: Moment) -> Option<u64> {
        let due = match self.newest {
            None => Some(applied.index),
            Some((at, _)) if applied.index <= at.index => None,
            Some((at, _)) if applied.time_ms.saturating_sub(at.time_ms) >= self.interval_ms => {
                Some(applied.index)
            }
            // The node takes snapshots by the same rule, so one of those will usually do.
            Some((at, bytes)) => (self.log_bytes > bytes.max(self.log_bytes_min)).then_some(at.index + 1),
        };
        self.wanted = self.wanted.or(due);
        self.wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, time_ms: i64) -> Moment {
        Moment { index, time_ms }
    }

    fn schedule() -> Schedule {
        let mut schedule = Schedule { interval_ms: 1000, log_bytes_min: 100, ..Schedule::default() };
        assert_eq!(schedule.due(at(10, 0)), Some(10), "an archive needs a first snapshot");
        schedule.uploaded(at(10, 0), 500);
        schedule
    }

    #[test]
    fn a_snapshot_is_due_after_the_interval_and_stays_the_same_until_it_is_uploaded() {
        let mut schedule = schedule();
        assert_eq!(schedule.due(at(20, 999)), None);
        assert_eq!(schedule.due(at(21, 1000)), Some(21));
        schedule.set_newest(Some((at(10, 0), 500)));
        assert_eq!(schedule.due(at(90, 9000)), Some(21));
        schedule.uploaded(at(90, 9000), 500);
        assert_eq!(schedule.due(at(91, 9001)), None);
    }

    #[test]
    fn a_snapshot_is_due_when_the_log_outgrows_the_last_one() {
        let mut schedule = schedule();
        schedule.add_log(500);
        assert_eq!(schedule.due(at(20, 1)), None);
        schedule.add_log(1);
        assert_eq!(schedule.due(at(20, 1)), Some(11));
        schedule.uploaded(at(15, 1), 5);
        schedule.add_log(100);
        assert_eq!(schedule.due(at(30, 2)), None);
    }

    #[test]
    fn a_lost_snapshot_is_uploaded_again() {
        let mut schedule = schedule();
        schedule.require(10);
        assert_eq!(schedule.due(at(10, 0)), Some(10));
        schedule.uploaded(at(10, 0), 500);
        assert_eq!(schedule.due(at(10, 0)), None);
    }
}

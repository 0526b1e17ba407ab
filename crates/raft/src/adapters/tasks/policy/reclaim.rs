//! Decides from the free space when to snapshot, when to purge, and when the disk is full. No I/O.
//!
//! | state | condition | effect |
//! |---|---|---|
//! | short | the log could not triple | older snapshots and the log that no follower needs are deleted |
//! | exhausted | the log is below its low-water mark, or waits for space | a snapshot is taken; writes wait |
//! | full | exhausted, and nothing is left to try | writes that add data are rejected until the log is no longer exhausted |

use std::time::Duration;

use tokio::time::Instant;

/// Bounds of the wait after a snapshot that did not fit. Within them it is ten times what the attempt took, and
/// doubles with each failure in a row. More free space ends it at once.
const SNAPSHOT_BACKOFF_MIN: Duration = Duration::from_secs(1);
const SNAPSHOT_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// An exhausted log gets another snapshot once the data has shrunk by this fraction since the last attempt.
const SHRINK_DIVISOR: u64 = 64;
/// Between snapshots on a full disk while the data shrinks by less.
const FULL_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(30);
/// The disk counts as full when the log has waited this long and no snapshot is being written.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(8);
/// Failed log writes after which it is certain that one of them started after the last space was freed.
const FAILED_WRITES_MIN: u64 = 2;

/// One measurement of the volume, the log and the snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) free_bytes: u64,
    pub(super) reserved_bytes: u64,
    /// Bytes of entries that still fit.
    pub(super) writable_bytes: u64,
    /// The same without the reserve.
    pub(super) borrowable_bytes: u64,
    pub(super) low_water_bytes: u64,
    pub(super) log_bytes: u64,
    /// Bytes of the durable entries after the newest snapshot.
    pub(super) uncovered_bytes: u64,
    /// Bytes of all snapshots but the newest.
    pub(super) older_snapshot_bytes: u64,
    /// Bytes of the entries that are not written yet.
    pub(super) unsynced_bytes: u64,
    /// Entries were applied that are not written yet.
    pub(super) is_behind: bool,
    /// The size of the data in memory.
    pub(super) data_bytes: u64,
    /// The log waits for space.
    pub(super) is_waiting: bool,
    /// Log writes that found no space, since the start.
    pub(super) failed_writes: u64,
    /// Space is held by something that is about to be deleted.
    pub(super) is_freeing: bool,
    /// Entries were applied after the newest snapshot.
    pub(super) has_new_state: bool,
    pub(super) is_snapshot_running: bool,
    pub(super) snapshots_written: u64,
    /// Snapshots that found no space, since the start.
    pub(super) snapshots_failed: u64,
}

impl Usage {
    pub(super) fn is_exhausted(&self) -> bool {
        self.is_waiting || self.writable_bytes < self.low_water_bytes
    }

    pub(super) fn is_short(&self) -> bool {
        self.is_exhausted()
            || self.free_bytes < self.reserved_bytes
            || self.writable_bytes < 2 * self.log_bytes + self.older_snapshot_bytes
    }

    /// Whether a snapshot would allow a purge of a useful size.
    fn is_log_worth_purging(&self) -> bool {
        self.uncovered_bytes > self.low_water_bytes / 8
    }
}

/// The state of the free-space policy.
#[derive(Debug, Default)]
pub(super) struct Reclaimer {
    is_full: bool,
    shortage: Option<Shortage>,
    waiting_since: Option<Instant>,
    /// When the last snapshot was requested, and the free space then.
    requested: Option<(Instant, u64)>,
    /// When the last snapshot was requested, and the largest size of the data then or since, with an exhausted log.
    attempted: Option<(Instant, u64)>,
    /// After a failed snapshot: no attempt before this time, unless more than this space is free.
    backoff: Option<(Instant, u64)>,
    /// The length of the last backoff, and [`Usage::snapshots_written`] then.
    last_backoff: (Duration, u64),
    snapshots_failed: u64,
}

/// A period in which the log is exhausted.
#[derive(Debug)]
struct Shortage {
    /// Once this many snapshots are written, one of them has started in this period.
    snapshots_wanted: u64,
    /// When a snapshot was last seen running, or the start of the period.
    last_snapshot: Instant,
    /// [`Usage::failed_writes`] when nothing was left to free.
    failed_writes: Option<u64>,
}

impl Reclaimer {
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// For how long the log has been waiting for space.
    pub(super) fn waited(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// Takes a measurement and returns whether to request a snapshot. `is_due` says that one is due for other reasons.
    pub(super) fn update(&mut self, usage: &Usage, is_due: bool, now: Instant) -> bool {
        self.waiting_since = usage.is_waiting.then(|| self.waiting_since.unwrap_or(now));
        let has_shrunk = usage.is_exhausted() && self.has_shrunk(usage, now);
        let may_snapshot = self.update_backoff(usage, now) || has_shrunk;
        let is_untried = self.update_shortage(usage, now) || has_shrunk;
        // The reserve grows with the log, so each byte takes two of the writable ones: this is half of the way.
        let is_half_used = usage.is_exhausted() || usage.writable_bytes < 2 * usage.uncovered_bytes;
        let is_wanted = is_due || is_untried || is_half_used && usage.is_log_worth_purging();
        let snapshots = is_wanted && may_snapshot && usage.has_new_state && !usage.is_snapshot_running;
        if snapshots {
            self.requested = Some((now, usage.free_bytes));
            self.attempted = Some((now, usage.data_bytes));
        }
        // Entries that are not applied yet can be purged once they are.
        let has_hope = snapshots || usage.is_freeing || may_snapshot && usage.is_log_worth_purging();
        let is_reclaiming = usage.is_snapshot_running || has_hope && self.waited(now) < RECLAIM_TIMEOUT;
        self.is_full = match &mut self.shortage {
            None => false,
            Some(shortage) if is_reclaiming => {
                shortage.failed_writes = None;
                self.is_full
            }
            Some(shortage) => {
                let failed = usage.failed_writes - *shortage.failed_writes.get_or_insert(usage.failed_writes);
                self.is_full || !usage.is_waiting || failed >= FAILED_WRITES_MIN
            }
        };
        snapshots
    }

    /// Whether the data has shrunk since the last attempt, so that a snapshot may fit now, or lower the reserve.
    fn has_shrunk(&mut self, usage: &Usage, now: Instant) -> bool {
        // The newest snapshot may be that of a backup, or from before a restart.
        let (at, bytes) = self.attempted.get_or_insert((now, 0));
        *bytes = usage.data_bytes.max(*bytes);
        usage.data_bytes < *bytes - *bytes / SHRINK_DIVISOR && now - *at >= SNAPSHOT_BACKOFF_MIN
    }

    /// Whether a snapshot may be attempted.
    fn update_backoff(&mut self, usage: &Usage, now: Instant) -> bool {
        if std::mem::replace(&mut self.snapshots_failed, usage.snapshots_failed) != usage.snapshots_failed {
            let (started, free_bytes) = self.requested.take().unwrap_or((now, usage.free_bytes));
            let (last, written) = self.last_backoff;
            let doubled = if written == usage.snapshots_written { last * 2 } else { Duration::ZERO };
            let pause = ((now - started) * 10).max(doubled).clamp(SNAPSHOT_BACKOFF_MIN, SNAPSHOT_BACKOFF_MAX);
            self.last_backoff = (pause, usage.snapshots_written);
            self.backoff = Some((now + pause, free_bytes.saturating_add(usage.low_water_bytes / 8)));
        }
        self.backoff.take_if(|(until, free_bytes)| now >= *until || usage.free_bytes > *free_bytes);
        self.backoff.is_none()
    }

    /// Whether the log is exhausted and no snapshot has been tried against that.
    fn update_shortage(&mut self, usage: &Usage, now: Instant) -> bool {
        if !usage.is_exhausted() {
            self.shortage = None;
            return false;
        }
        let snapshots_wanted = usage.snapshots_written + u64::from(usage.is_snapshot_running) + 1;
        let shortage = self.shortage.get_or_insert(Shortage {
            snapshots_wanted,
            last_snapshot: now,
            failed_writes: None,
        });
        if usage.is_snapshot_running {
            shortage.last_snapshot = now;
        } else if now - shortage.last_snapshot >= FULL_SNAPSHOT_INTERVAL {
            (shortage.snapshots_wanted, shortage.last_snapshot) = (snapshots_wanted, now);
        }
        usage.snapshots_written < shortage.snapshots_wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn usage(uncovered_bytes: u64, writable_bytes: u64) -> Usage {
        Usage {
            free_bytes: writable_bytes + uncovered_bytes,
            reserved_bytes: uncovered_bytes,
            writable_bytes,
            low_water_bytes: 8 * MIB,
            log_bytes: uncovered_bytes,
            uncovered_bytes,
            has_new_state: true,
            ..Usage::default()
        }
    }

    #[test]
    fn a_snapshot_is_taken_when_half_of_the_space_is_used() {
        let (mut reclaimer, now) = (Reclaimer::default(), Instant::now());
        assert!(!reclaimer.update(&usage(60 * MIB, 130 * MIB), false, now));
        assert!(reclaimer.update(&usage(64 * MIB, 122 * MIB), false, now));
        assert!(!reclaimer.is_full());
    }

    #[test]
    fn the_disk_is_not_full_while_space_is_being_freed() {
        let (mut reclaimer, now) = (Reclaimer::default(), Instant::now());
        let waiting = Usage { is_waiting: true, ..usage(100 * MIB, 0) };
        assert!(reclaimer.update(&waiting, false, now));
        let later = now + Duration::from_secs(100);
        assert!(!reclaimer.update(
            &Usage { is_snapshot_running: true, failed_writes: 99, ..waiting },
            false,
            later
        ));
        assert!(!reclaimer.is_full());

        // The purge is done, and the writer has not tried again yet.
        let (mut reclaimer, purged) =
            (Reclaimer::default(), Usage { has_new_state: false, ..usage(0, 200 * MIB) });
        for (failed_writes, is_full) in [(7, false), (8, false), (9, true)] {
            reclaimer.update(&Usage { is_waiting: true, failed_writes, ..purged }, false, now);
            assert_eq!(reclaimer.is_full(), is_full, "after {failed_writes} failed writes");
        }
    }

    #[test]
    fn a_failed_snapshot_makes_the_disk_full_and_is_retried_when_space_returns() {
        let (mut reclaimer, now) = (Reclaimer::default(), Instant::now());
        let low = usage(100 * MIB, MIB);
        assert!(reclaimer.update(&low, false, now));
        let failed = Usage { snapshots_failed: 1, ..low };
        assert!(!reclaimer.update(&failed, true, now));
        assert!(reclaimer.is_full());
        let freed = Usage { free_bytes: failed.free_bytes + 2 * MIB, ..failed };
        assert!(reclaimer.update(&freed, false, now));
        assert!(reclaimer.is_full(), "until the log has space");
        reclaimer.update(&Usage { snapshots_failed: 1, ..usage(0, 100 * MIB) }, false, now);
        assert!(!reclaimer.is_full());
    }

    #[test]
    fn deleting_data_ends_the_backoff() {
        let (mut reclaimer, now) = (Reclaimer::default(), Instant::now());
        let low = Usage { data_bytes: 100 * MIB, ..usage(100, MIB) };
        assert!(reclaimer.update(&low, false, now));
        let (failed, later) = (Usage { snapshots_failed: 1, ..low }, now + Duration::from_secs(5));
        assert!(!reclaimer.update(&failed, false, later));
        assert!(!reclaimer.update(&Usage { data_bytes: 99 * MIB, ..failed }, false, later));
        let shrunk = Usage { data_bytes: 98 * MIB, ..failed };
        assert!(reclaimer.update(&shrunk, false, later));
        assert!(!reclaimer.update(&shrunk, false, later + SNAPSHOT_BACKOFF_MIN), "once");
    }

    #[test]
    fn deleting_data_starts_a_snapshot_after_a_restart_and_a_backup() {
        let (mut reclaimer, now) = (Reclaimer::default(), Instant::now());
        let loading = Usage { has_new_state: false, ..usage(100, MIB) };
        assert!(!reclaimer.update(&loading, false, now));
        let backed_up = Usage { data_bytes: 100 * MIB, snapshots_written: 1, ..usage(100, MIB) };
        let later = now + SNAPSHOT_BACKOFF_MIN;
        assert!(!reclaimer.update(&backed_up, false, later));
        assert!(reclaimer.update(&Usage { data_bytes: 98 * MIB, ..backed_up }, false, later));
    }

    #[test]
    fn snapshots_that_free_nothing_are_not_repeated_at_once() {
        let (mut reclaimer, now) = (Reclaimer::default(), Instant::now());
        assert!(reclaimer.update(&usage(100, MIB), false, now));
        let written = Usage { snapshots_written: 1, ..usage(100, MIB) };
        assert!(!reclaimer.update(&written, false, now));
        assert!(reclaimer.is_full());
        assert!(reclaimer.update(&written, false, now + FULL_SNAPSHOT_INTERVAL));
    }
}

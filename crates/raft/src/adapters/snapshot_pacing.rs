//! Paces a snapshot that nothing waits for, so that the log's fsyncs keep their latency.
//!
//! An fsync of the log waits behind whatever the snapshot has just sent to the device. So while the log is in use, the
//! snapshot is fsynced in small steps, and pauses after each for as long as it took.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_storage::SnapshotWriter;

use super::Storage;
use crate::Capture;

/// The bytes between two fsyncs of a paced snapshot.
const STEP_BYTES: usize = 256 << 10;
/// The log counts as in use for this long after a write.
const LOG_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A disk that stalls must not stall the snapshot twice.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// The pacing of one snapshot.
pub(super) struct Pacer<'a> {
    storage: &'a Storage,
    step_bytes: usize,
    step_began: Instant,
    /// The number of the log's writes, and when it was last seen to grow.
    log_writes: (u64, Option<Instant>),
    /// The sum of the pauses.
    pub(super) paused: Duration,
}

impl<'a> Pacer<'a> {
    pub(super) fn new(storage: &'a Storage) -> Self {
        let log_writes = (storage.log.metrics().commit_groups.load(Relaxed), None);
        Pacer { storage, step_bytes: 0, step_began: Instant::now(), log_writes, paused: Duration::ZERO }
    }

    /// Called after each block. Blocks.
    pub(super) fn pace(
        &mut self,
        writer: &mut SnapshotWriter,
        capture: &dyn Capture,
        block_bytes: usize,
    ) -> Result<(), quorate_storage::Error> {
        self.step_bytes += block_bytes;
        if self.step_bytes < STEP_BYTES {
            return Ok(());
        }
        if self.is_paced() && self.is_log_in_use() && !capture.is_urgent() {
            writer.sync()?;
            let pause = self.step_began.elapsed().min(PAUSE_MAX);
            std::thread::sleep(pause);
            self.paused += pause;
        }
        (self.step_bytes, self.step_began) = (0, Instant::now());
        Ok(())
    }

    fn is_paced(&self) -> bool {
        let Storage { executor, is_snapshot_paced, snapshot_waiters, stopped, .. } = self.storage;
        let is_urgent = snapshot_waiters.receiver_count() > 0 || stopped.is_cancelled();
        executor.has_threads() && is_snapshot_paced.load(Relaxed) && !is_urgent
    }

    fn is_log_in_use(&mut self) -> bool {
        let writes = self.storage.log.metrics().commit_groups.load(Relaxed);
        if writes != self.log_writes.0 {
            self.log_writes = (writes, Some(Instant::now()));
        }
        self.log_writes.1.is_some_and(|at| at.elapsed() < LOG_IDLE_TIMEOUT)
    }
}

//! Checkpoints of a replay, from which an interrupted restore continues.
//!
//! A checkpoint is the exact state of one cluster after a whole entry, like a snapshot in the archive. So it serves any
//! later moment of that cluster. Checkpoints only save time: one that cannot be written or read is skipped.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_recovery::replay::Replay;
use quorate_settings::ClusterId;

use crate::progress::Progress;
use crate::stage::load_file;
use crate::{Snapshot, Span, Stop};

const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);
/// The replay runs at least this many times as long as a checkpoint takes.
const REPLAY_FACTOR: u32 = 10;

/// The checkpoint of one cluster in a work directory.
pub(crate) struct Checkpoints {
    file: PathBuf,
    scratch: PathBuf,
    /// The downloaded snapshot, which the first checkpoint makes obsolete.
    download: PathBuf,
    /// The first entry that the newest checkpoint, or the replay's first state, lacks.
    next_index: u64,
    due: Instant,
}

impl Checkpoints {
    pub(crate) fn new(work: &Path, cluster: ClusterId, download: &Path) -> Self {
        Self {
            file: work.join(format!("checkpoint-{cluster}")),
            scratch: work.join("scratch"),
            download: download.to_owned(),
            next_index: 0,
            due: Instant::now(),
        }
    }

    /// Loads the checkpoint, if it precedes the stop and the span has no later snapshot to start from.
    pub(crate) fn load(&self, span: &Span, stop: Stop, progress: &mut Progress) -> Option<Replay> {
        let found = quorate_recovery::backup::verify(&self.file, true).ok()?;
        let checkpoint =
            Snapshot { id: found.id, index: found.index, time_ms: found.time_ms, bytes: found.bytes };
        if !is_useful(&checkpoint, span, stop) {
            return None;
        }
        progress.note(&format!("resuming from the checkpoint at {checkpoint}"));
        let loaded = load_file(&self.file, &checkpoint, progress);
        loaded
            .inspect_err(|failure| progress.note(&format!("warning: skipping the checkpoint: {failure}")))
            .ok()
    }

    /// Starts the interval at the state from which the replay begins.
    pub(crate) fn start_at(&mut self, state: &Replay) {
        (self.next_index, self.due) = (state.next_index(), Instant::now() + CHECKPOINT_INTERVAL);
    }

    /// Writes a checkpoint if the interval has passed, or if the replay cannot continue (`is_last`).
    pub(crate) fn save_if_due(&mut self, state: &Replay, is_last: bool, progress: &mut Progress) {
        let began = Instant::now();
        if state.next_index() == self.next_index || (began < self.due && !is_last) {
            return;
        }
        let _ = (fs::remove_file(&self.download), fs::remove_dir_all(&self.scratch));
        let saved = state.save(&self.scratch).map_err(anyhow::Error::from);
        if let Err(error) = saved.and_then(|(file, _)| Ok(fs::rename(file, &self.file)?)) {
            progress.note(&format!("warning: cannot write a checkpoint: {error}"));
        }
        self.next_index = state.next_index();
        self.due = Instant::now() + CHECKPOINT_INTERVAL.max(began.elapsed() * REPLAY_FACTOR);
    }
}

fn is_useful(checkpoint: &Snapshot, span: &Span, stop: Stop) -> bool {
    let alone = Span { snapshots: vec![checkpoint.clone()], ..span.clone() };
    let base = span.snapshots_before(stop).last().map(|snapshot| snapshot.index);
    // The span's log starts at its first snapshot, so it continues any state that is at least as new as one of them.
    let is_continued =
        base.map_or(span.from_empty, |base| base <= checkpoint.index) && checkpoint.index <= span.last;
    is_continued && !alone.snapshots_before(stop).is_empty()
}

#[cfg(test)]
mod tests {
    use quorate_recovery::replay::Position;

    use super::*;

    #[test]
    fn a_checkpoint_is_used_only_between_the_newest_snapshot_and_the_stop() {
        let at = |index: u64| Snapshot { id: String::new(), index, time_ms: index * 10, bytes: 0 };
        let span = Span {
            cluster: ClusterId(1),
            from_empty: false,
            snapshots: vec![at(10), at(20)],
            last: 30,
            end_ms: 300,
        };
        let before = |index| Stop::Before(Position { index, request: 1 });
        for (index, stop, expected) in [
            (25, Stop::After(30), true),
            (25, Stop::After(25), true),
            (25, Stop::After(24), false),
            (25, before(26), true),
            (25, before(25), false),
            (25, Stop::Time(250), true),
            (25, Stop::Time(249), false),
            (15, Stop::After(19), true),
            (15, Stop::After(30), false),
            (5, Stop::After(12), false),
        ] {
            assert_eq!(is_useful(&at(index), &span, stop), expected, "{index} for {stop}");
        }
    }
}

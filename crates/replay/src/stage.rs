//! Replays an archive to a moment, and stages the result.
//!
//! The snapshot download and the checkpoints stay in the stage's work directory, so a second attempt continues from them.

use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;

use anyhow::{Context, anyhow};
use quorate_recovery::backup::Contents;
use quorate_recovery::replay::Replay;
use quorate_recovery::{Lineage, Stage};
use quorate_settings::ClusterId;

use crate::checkpoint::Checkpoints;
use crate::failure::{Code, Failure};
use crate::progress::Progress;
use crate::{ArchiveSource, Moment, Snapshot, Span, Stop, Target, driver, format_time};

/// A staged state.
pub struct Restored {
    /// Where the state comes from.
    pub lineage: Lineage,
    /// What the state holds.
    pub contents: Contents,
    /// The cluster whose log was replayed.
    pub cluster: ClusterId,
    /// The moment as a position in that log. Its relatives have other entries at the same positions.
    pub exact: Moment,
    /// Whether the replay started from a checkpoint.
    pub is_resumed: bool,
}

/// Replays an archive to a moment, and stages the result.
pub fn stage_archive(
    source: &ArchiveSource,
    moment: &Moment,
    stage: &Stage,
    progress: &mut Progress,
) -> Result<Restored, Failure> {
    let Target { span, stop, flush } = driver::locate(source, moment, progress)?;
    if moment.stop().is_none() {
        source.note_others(progress);
    }
    if let Some(flush) = flush {
        progress.note(&format!("the last flush is {flush}"));
    }
    let work = stage.work_dir().map_err(anyhow::Error::from)?;
    let download = work.join("download");
    let mut checkpoints = Checkpoints::new(&work, span.cluster, &download);
    let resumed = checkpoints.load(span, stop, progress);
    let is_resumed = resumed.is_some();
    let mut state = resumed.map_or_else(|| load_base(source, span, stop, &download, progress), Ok)?;
    checkpoints.start_at(&state);
    let mut save = |state: &Replay, is_last: bool, progress: &mut Progress| {
        checkpoints.save_if_due(state, is_last, progress)
    };
    driver::advance_with_checkpoints(source, span, &mut state, stop, None, &mut save, progress)?;
    let index =
        state.last().map(|last| last.index).ok_or_else(|| anyhow!("{stop} precedes the first entry"))?;

    // Frees the space for the result, and for that of an attempt that ended right here.
    let result = work.join("result");
    let _ = (fs::remove_file(&download), fs::remove_dir_all(&result));
    progress.announce("writing the restored state");
    let (file, contents) = state.save(&result).context("cannot write the restored state")?;
    // Resetting the time loads the state again.
    drop(state);
    let (exact, requests) = match stop {
        Stop::Before(position) => (Moment::Before(position), Some(position.request)),
        Stop::Time(_) | Stop::After(_) => (Moment::Entry(index), None),
    };
    let lineage = stage.stage_replayed(&file, span.cluster, requests).map_err(anyhow::Error::from)?;
    progress.clear();
    Ok(Restored { lineage, contents, cluster: span.cluster, exact, is_resumed })
}

/// Describes a staged state in one line.
pub fn summary(lineage: Lineage, contents: &Contents) -> String {
    let keys = contents.state.map_or(0, |counts| counts.keys);
    let parent = lineage.parent.map(|parent| format!(" of cluster {parent}")).unwrap_or_default();
    format!("restored {keys} keys{parent} as of {}, {lineage}", format_time(lineage.time_ms))
}

/// Loads the newest intact snapshot before a stop, or the empty state.
fn load_base(
    source: &ArchiveSource,
    span: &Span,
    stop: Stop,
    download: &Path,
    progress: &mut Progress,
) -> Result<Replay, Failure> {
    let Some((newest, older)) = span.snapshots_before(stop).split_last() else {
        return driver::load(source, span, stop, progress);
    };
    let loaded = source
        .download(span, newest, download, progress)
        .and_then(|()| load_file(download, newest, progress));
    match loaded {
        Err(failure) if failure.code != Code::Unavailable && (span.from_empty || !older.is_empty()) => {
            progress.note(&format!("warning: skipping an unusable snapshot: {failure}"));
            driver::load(source, &Span { snapshots: older.to_vec(), ..span.clone() }, stop, progress)
        }
        loaded => loaded,
    }
}

/// Loads a local snapshot file.
pub(crate) fn load_file(
    file: &Path,
    snapshot: &Snapshot,
    progress: &mut Progress,
) -> Result<Replay, Failure> {
    let input = File::open(file).with_context(|| format!("cannot read {}", file.display()))?;
    driver::load_from(Box::new(BufReader::new(input)), &file.display().to_string(), snapshot, progress)
}

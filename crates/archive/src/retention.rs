//! Retention: deleting expired files and abandoned uploads.
//!
//! The *anchor* is the newest complete snapshot at or before the start of the retention period. Every moment in the
//! period needs only the anchor or later files, so everything before it has expired. Without an anchor nothing has.
//!
//! The period is measured in [uptime](crate::uptime), so a clock that jumps ahead expires nothing.
//!
//! Files with unknown names, and the files of other clusters and of closed branches, are never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::format::{Name, SNAPSHOTS, Upload};
use crate::store::{Object, is_temporary};
use crate::uptime::Uptime;
use crate::{Archive, ClusterId, Defect, Error, Timeline};

/// An upload without a new part for this long is abandoned.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The same for a temporary file, and for an upload that a complete snapshot has made useless.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(3600);

/// The result of [`Archive::prune`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Pruned {
    /// The number of deleted files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The remaining files.
    pub timeline: Timeline,
}

impl Archive {
    /// Deletes a cluster's files that no moment in its last `retention` of uptime needs, and its abandoned uploads. The
    /// newest snapshot and the log after it always remain.
    ///
    /// # Errors
    /// The store is unreachable or denies a deletion. The next call deletes the rest.
    pub async fn prune(&self, cluster: ClusterId, now_ms: i64, retention: Duration) -> Result<Pruned, Error> {
        let (timeline, objects) = self.scan(cluster).await?;
        let select = move || (select(&timeline, objects, now_ms, retention), timeline);
        let (expired, timeline) = self.store.blocking.run(select).await;
        if expired.is_empty() {
            return Ok(Pruned { files: 0, bytes: 0, timeline });
        }
        let (files, bytes) = (expired.len() as u64, expired.iter().map(|object| object.bytes).sum());
        // Manifests go first, so that an interruption leaves no snapshot without its parts or its log.
        let (manifests, others): (Vec<_>, Vec<_>) =
            expired.into_iter().partition(|object| object.key.starts_with(SNAPSHOTS));
        for objects in [manifests, others] {
            let mut keys: Vec<_> = objects.iter().map(|object| format!("{cluster}/{}", object.key)).collect();
            keys.sort_unstable();
            self.store.delete(&cluster.to_string(), keys).await?;
        }
        Ok(Pruned { files, bytes, timeline: self.timeline(cluster).await? })
    }

    /// Returns why a file does not exist. Retention deletes manifests first, so the anchor is then the oldest snapshot.
    pub(crate) async fn explain_absence(&self, cluster: ClusterId, name: Name) -> Result<Defect, Error> {
        let anchor_min = match name {
            Name::Segment { last, .. } => last.index,
            Name::Manifest { at, .. } => at.index + 1,
            Name::Part(upload, _) => upload.index + 1,
            Name::Cluster | Name::Gap(_) | Name::Seen { .. } => return Ok(Defect::Missing),
        };
        let manifests = self.list(cluster, SNAPSHOTS, None).await?;
        let indexes = manifests.iter().filter_map(|object| match Name::parse(&object.key) {
            Some(Name::Manifest { at, .. }) => Some(at.index),
            _ => None,
        });
        Ok(indexes.min().filter(|oldest| *oldest >= anchor_min).map_or(Defect::Missing, Defect::Expired))
    }
}

/// Returns the files to delete.
pub(crate) fn select(
    timeline: &Timeline,
    mut objects: Vec<Object>,
    now_ms: i64,
    retention: Duration,
) -> Vec<Object> {
    if timeline.is_closed() {
        return Vec::new();
    }
    let millis = |duration: Duration| duration.as_millis().try_into().unwrap_or(i64::MAX);
    let ago = |duration: Duration| now_ms.saturating_sub(millis(duration));
    let start_ms = Uptime::of(timeline, Some(now_ms)).start_of_last(millis(retention));
    let anchor = timeline.complete_snapshots().rfind(|snapshot| Some(snapshot.at.time_ms) <= start_ms);
    let anchor = anchor.map(|snapshot| snapshot.at.index);
    let is_before_anchor = |index: u64| anchor.is_some_and(|anchor| index < anchor);
    // The last segment and any gap after it stay, because they show the next leader where to continue.
    let log_end = timeline.log_end().map_or(0, |end| end.index);
    let is_expired_log = |last: u64| anchor.is_some_and(|anchor| last <= anchor) && last < log_end;

    let finished: BTreeSet<_> = timeline.snapshots().iter().map(Upload::from).collect();
    let newest = timeline.complete_snapshots().next_back().map(|snapshot| snapshot.at.index);
    let mut last_written = BTreeMap::new();
    for object in &objects {
        if let Some(Name::Part(upload, _)) = Name::parse(&object.key) {
            let time = last_written.entry(upload).or_insert(object.modified_ms);
            *time = object.modified_ms.max(*time);
        }
    }
    let is_abandoned = |upload: Upload| {
        let timeout = if newest >= Some(upload.index) { LEFTOVER_TIMEOUT } else { UPLOAD_TIMEOUT };
        last_written[&upload] < ago(timeout)
    };

    objects.retain(|object| match Name::parse(&object.key) {
        Some(Name::Cluster | Name::Seen { .. }) => false,
        Some(Name::Manifest { at, .. }) => is_before_anchor(at.index),
        Some(Name::Part(upload, _)) if finished.contains(&upload) => is_before_anchor(upload.index),
        Some(Name::Part(upload, _)) => is_abandoned(upload),
        Some(Name::Segment { last, .. }) => is_expired_log(last.index),
        Some(Name::Gap(gap)) => is_expired_log(gap.last),
        None => is_temporary(&object.key) && object.modified_ms < ago(LEFTOVER_TIMEOUT),
    });
    objects
}

//! The status of the archive, and the state from which a node derives it.
//!
//! The leader maintains the status, and followers copy it. Nodes exchange it as JSON: unknown fields are ignored, and
//! missing ones have defaults.

use std::collections::BTreeMap;

use quorate_archive::{Moment, Timeline};
use quorate_settings::ClusterId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Error;

/// The most ranges, and gaps, in a status.
const LISTED_MAX: usize = 100;

/// The status of continuous backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ArchiveStatus {
    /// Whether the node has the setting `archive`.
    pub enabled: bool,
    /// The directory or bucket.
    pub location: Option<String>,
    /// The id of the leader that uploads. Null if none responds; the other fields are then the last known ones.
    pub archived_by: Option<u64>,
    /// The newest archived entry.
    pub archived: Option<ArchiveMoment>,
    /// The age of the oldest entry that is not archived yet, in milliseconds; 0 if there is none.
    pub lag_ms: u64,
    /// The restorable ranges, oldest first: the last 100.
    pub restorable: Vec<ArchiveRange>,
    /// The newest archived snapshot.
    pub snapshot: Option<ArchiveMoment>,
    /// The entries that were purged before they were archived, oldest first: the last 100 gaps.
    pub gaps: Vec<ArchiveGap>,
    /// The size of the cluster's files in the archive. Null until they have been listed.
    pub stored_bytes: Option<u64>,
    /// Why uploading or retention is failing.
    pub error: Option<String>,
    /// Why the setting `restore-from` would not restore this cluster after the loss of all disks.
    pub restore_problem: Option<String>,
    /// The id under which the leader uploads. It differs from the cluster's id after a rollback of all nodes.
    #[schema(value_type = Option<String>)]
    pub cluster: Option<ClusterId>,
    /// The histories that the cluster has lost in a rollback of all nodes, and that the archive keeps.
    pub rolled_back: Vec<ArchiveBranch>,
}

/// A history that only the archive has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ArchiveBranch {
    /// Its id: the name of its directory, and the value for `quorate restore --cluster`.
    #[schema(value_type = String)]
    pub cluster: ClusterId,
    /// Its last entry.
    pub last: ArchiveMoment,
}

/// The state after an entry of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ArchiveMoment {
    /// The entry's index.
    pub index: u64,
    /// Its cluster time, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// Consecutive moments that can all be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ArchiveRange {
    /// The earliest.
    pub first: ArchiveMoment,
    /// The latest.
    pub last: ArchiveMoment,
}

/// Entries that the archive lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ArchiveGap {
    /// The index of the first.
    pub first: u64,
    /// The index of the last.
    pub last: u64,
    /// The cluster time at which it was recorded, in milliseconds since the Unix epoch. Once all nodes have restarted,
    /// this is the time at which the gap ends.
    pub time_ms: i64,
}

impl From<Moment> for ArchiveMoment {
    fn from(Moment { index, time_ms }: Moment) -> ArchiveMoment {
        ArchiveMoment { index, time_ms }
    }
}

impl ArchiveStatus {
    /// Advances the newest archived entry. A segment of entries without timestamps has the time 0.
    pub(super) fn advance(&mut self, to: Moment) {
        let before_ms = self.archived.map_or(0, |archived| archived.time_ms);
        self.archived = Some(ArchiveMoment { index: to.index, time_ms: to.time_ms.max(before_ms) });
    }

    pub(super) fn add_gap(&mut self, gap: ArchiveGap) {
        self.gaps.push(gap);
        self.gaps = newest(&self.gaps).to_vec();
    }

    /// Takes the ranges, gaps and size from a listing.
    pub(super) fn describe(&mut self, timeline: &Timeline) {
        let ranges = timeline.ranges();
        let range = |range: &quorate_archive::Range| ArchiveRange {
            first: range.first.into(),
            last: range.last.into(),
        };
        self.restorable = newest(&ranges).iter().map(range).collect();
        let gap = |gap: &quorate_archive::Gap| {
            let next = timeline.snapshots().iter().find(|snapshot| snapshot.at.index >= gap.last);
            let known = self.gaps.iter().find(|known| (known.first, known.last) == (gap.first, gap.last));
            let time_ms = known.map(|known| known.time_ms).or(next.map(|next| next.at.time_ms));
            ArchiveGap { first: gap.first, last: gap.last, time_ms: time_ms.unwrap_or(0) }
        };
        self.gaps = newest(timeline.gaps()).iter().map(gap).collect();
        self.stored_bytes = Some(timeline.stored_bytes());
    }
}

fn newest<T>(items: &[T]) -> &[T] {
    &items[items.len().saturating_sub(LISTED_MAX)..]
}

/// What one node sends to the others.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    /// The term in which it leads.
    pub(super) term: Option<u64>,
    /// The first entry of its log.
    pub(super) first_entry: u64,
    pub(super) helper: Option<u64>,
    unarchived: Option<u64>,
    branch: Option<u16>,
    status: ArchiveStatus,
}

/// How far a leader has archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) branch: u16,
    /// The entry with which the log continues.
    pub(super) next: u64,
}

/// The counters of this node since it started.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) errors: u64,
    pub(crate) uploaded_bytes: u64,
}

/// The leader's activities, which fail and recover separately. The first is the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Log,
    /// The check that this node sees the archive of the previous leader.
    Location,
    Snapshot,
    Retention,
}

impl Activity {
    fn name(self) -> &'static str {
        match self {
            Activity::Log => "log",
            Activity::Location => "location",
            Activity::Snapshot => "snapshot",
            Activity::Retention => "retention",
        }
    }
}

/// What this node knows about the archive.
#[derive(Debug, Default)]
pub(super) struct State {
    /// Without the lag.
    pub(super) status: ArchiveStatus,
    /// The entry with which the archive's log continues.
    pub(super) unarchived: Option<u64>,
    /// The branch of that log.
    pub(super) branch: Option<u16>,
    /// The cluster time of the oldest unarchived entry, at the last measurement.
    pub(super) unarchived_since_ms: Option<i64>,
    /// On the leader: the follower that is to upload the entries that the leader lacks.
    pub(super) helper: Option<u64>,
    pub(super) totals: Totals,
    /// Whether the data directory records that the archive exists.
    pub(super) is_remembered: bool,
    term: Option<u64>,
    location: String,
    failures: BTreeMap<Activity, String>,
}

impl State {
    pub(super) fn new(location: String) -> State {
        let status =
            ArchiveStatus { enabled: true, location: Some(location.clone()), ..ArchiveStatus::default() };
        State { status, location, ..State::default() }
    }

    pub(super) fn is_leading(&self) -> bool {
        self.term.is_some()
    }

    pub(super) fn lead(&mut self, node: Option<u64>, term: u64) {
        (self.term, self.status.archived_by, self.status.error) = (Some(term), node, None);
    }

    pub(super) fn step_down(&mut self) {
        (self.term, self.helper, self.status.archived_by) = (None, None, None);
        self.failures.clear();
    }

    /// Copies the leader's report. Its progress counts only if it writes to this node's archive.
    pub(super) fn adopt(&mut self, leader: Option<Report>) {
        if self.is_leading() {
            return;
        }
        match leader.filter(|report| report.status.location.as_ref() == Some(&self.location)) {
            // A leader that has not reached the store yet may know less than this node.
            Some(Report { unarchived: None, status, .. }) => {
                (self.status.archived_by, self.status.error) = (status.archived_by, status.error);
            }
            Some(Report { unarchived, branch, status, .. }) => {
                (self.unarchived, self.branch, self.status) = (unarchived, branch, status);
            }
            None => self.status.archived_by = None,
        }
    }

    /// Returns the furthest position in this node's archive that it or another node knows of.
    pub(super) fn furthest(&self, reports: impl Iterator<Item = Report>) -> Option<Position> {
        let own = reports.filter(|report| report.status.location.as_ref() == Some(&self.location));
        let known =
            own.map(|report| (report.branch, report.unarchived)).chain([(self.branch, self.unarchived)]);
        known.filter_map(|(branch, next)| Some(Position { branch: branch?, next: next? })).max()
    }

    pub(super) fn report(&self, first_entry: u64) -> Report {
        let State { term, helper, unarchived, branch, .. } = *self;
        Report { term, first_entry, helper, unarchived, branch, status: self.status.clone() }
    }

    pub(super) fn status(&self, applied: u64, now_ms: i64) -> ArchiveStatus {
        let is_behind = self.unarchived.is_none_or(|unarchived| unarchived <= applied);
        let since_ms = self.unarchived_since_ms.filter(|_| is_behind).unwrap_or(now_ms);
        ArchiveStatus {
            lag_ms: u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0),
            ..self.status.clone()
        }
    }

    /// Records the outcome of an attempt. Only the first failure in a row is logged.
    pub(super) fn record(&mut self, activity: Activity, failure: Option<&Error>) {
        let name = activity.name();
        match failure {
            Some(error) => {
                self.totals.errors += 1;
                if self.failures.insert(activity, error.to_string()).is_none() {
                    tracing::warn!(activity = name, %error, "cannot update the archive; retrying");
                }
            }
            None => {
                if self.failures.remove(&activity).is_some() {
                    tracing::info!(activity = name, "the archive is being updated again");
                }
            }
        }
        self.status.error = self.failures.values().next().cloned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(location: &str, unarchived: Option<u64>) -> Option<Report> {
        let mut leader = State { unarchived, ..State::new(location.into()) };
        leader.lead(Some(2), 7);
        Some(leader.report(0))
    }

    #[test]
    fn a_follower_releases_only_what_is_in_its_own_archive() {
        let mut follower = State::new("/a".into());
        for (report, unarchived, archived_by) in [
            (leader("/b", Some(9)), None, None),
            (leader("/a", Some(9)), Some(9), Some(2)),
            (None, Some(9), None),
            (leader("/a", None), Some(9), Some(2)),
            (leader("/a", Some(4)), Some(4), Some(2)),
        ] {
            follower.adopt(report);
            assert_eq!((follower.unarchived, follower.status.archived_by), (unarchived, archived_by));
        }
    }

    #[test]
    fn the_lag_is_zero_once_every_applied_entry_is_archived() {
        let state = State { unarchived: Some(9), unarchived_since_ms: Some(1000), ..State::default() };
        assert_eq!([8, 9].map(|applied| state.status(applied, 5000).lag_ms), [0, 4000]);
    }

    #[test]
    fn the_most_urgent_failure_is_shown_until_it_ends() {
        let mut state = State::default();
        let mut shown = |activity, id: Option<&str>| {
            state.record(activity, id.map(|id| Error::SnapshotDeleted(id.into())).as_ref());
            state.status.error.clone().unwrap_or_default()
        };
        assert!(shown(Activity::Retention, Some("first")).contains("first"));
        assert!(shown(Activity::Log, Some("second")).contains("second"));
        assert!(shown(Activity::Log, None).contains("first"));
        assert_eq!(shown(Activity::Retention, None), "");
    }
}

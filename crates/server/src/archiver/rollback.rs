//! Detection of a rollback of all disks, after which the archive holds entries that the cluster lacks.
//!
//! The leader closes that branch of the archive and continues in a new one. The status lists a closed branch until an
//! operator moves its directory away.

use std::convert::Infallible;
use std::time::Duration;

use quorate_archive::{Branches, Head, Moment};
use quorate_engine::retained::entry_time_ms;
use quorate_settings::ClusterId;
use tokio::time::sleep;

use super::status::ArchiveBranch;
use super::{ArchivedNode, Archiver, Error};

/// How many entries are read to find a timestamp. Blank and membership entries have none.
const PROBE_ENTRIES: u64 = 16;
/// How often the leader checks whether a closed branch is still there.
const CLOSED_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A running leader looks for entries beyond its log once in this many upload intervals.
const AHEAD_CHECK_INTERVALS: u32 = 30;

/// How the end of a branch relates to this node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum History {
    /// The branch is empty, or the node has purged the entries at its end.
    Unknown,
    Same,
    /// The branch has an entry that this node has not applied.
    Other,
}

impl Archiver {
    /// Compares the end of a branch with the applied entries. Fails if that needs a file which is unusable, because an
    /// upload would hide a rollback for good.
    pub(super) async fn compare(&self, Head { id, end, .. }: Head) -> Result<History, Error> {
        let last = end.last().map(|last| last.index).max(end.gap.map(|gap| gap.last));
        if last > Some(self.node.applied()) {
            return Ok(History::Other);
        }
        let mut history = History::Unknown;
        // Nodes give entry 0 different ids.
        if let Some((last, segment)) = end.log.zip(end.segment).filter(|(last, _)| last.index > 0) {
            history = self.compare_time(last).await;
            if history == History::Unknown
                && let Ok(own) =
                    self.node.blocking(move |node| node.read_log(last.index..last.index + 1, 0)).await
                && let Some(own) = own.first()
                && let Some(archived) = self.archive.last_entry(id, &segment).await?
            {
                let own = (own.id.leader.term, own.id.leader.node, entry_time_ms(own).unwrap_or(0));
                let is_same = own == (archived.term, archived.leader, archived.time_ms);
                history = if is_same { History::Same } else { History::Other };
            }
        }
        match end.last().filter(|last| Some(*last) != end.log) {
            Some(snapshot) => Ok(history.max(self.compare_time(snapshot).await)),
            None => Ok(history),
        }
    }

    /// Decides without a download: the time of an archived moment is the latest timestamp up to its entry.
    async fn compare_time(&self, archived: Moment) -> History {
        let newest = move |node: &ArchivedNode| {
            let indexes = (archived.index.saturating_sub(PROBE_ENTRIES)..=archived.index).rev();
            let mut entries = indexes.map_while(|index| node.read_log(index..index + 1, 0).ok()?.pop());
            Ok(entries.find_map(|entry| entry_time_ms(&entry)))
        };
        match self.node.blocking(newest).await.ok().flatten().filter(|_| archived.time_ms > 0) {
            Some(own_ms) if own_ms == archived.time_ms => History::Same,
            Some(own_ms) if own_ms > archived.time_ms => History::Other,
            _ => History::Unknown,
        }
    }

    /// Returns once a branch has entries beyond the applied ones. A leader that resumes from a snapshot of its virtual
    /// machine's memory has no other reason to look at the archive's end.
    pub(super) async fn until_ahead(&self, id: ClusterId) {
        loop {
            sleep(
                Duration::from_millis(self.options.archive_interval_ms).saturating_mul(AHEAD_CHECK_INTERVALS),
            )
            .await;
            // Uploads report an outage.
            let last = self.archive.end(id).await.ok().and_then(|end| end.last());
            if last.is_some_and(|last| last.index > self.node.applied()) {
                return;
            }
        }
    }

    /// Lists the branches before the head in the status.
    pub(super) async fn find_closed(&self, cluster: ClusterId, head: Head) -> Result<(), Error> {
        let branches = if head.branch == 0 { Vec::new() } else { self.archive.branches(cluster).await? };
        let mut closed = Vec::new();
        for id in branches.into_iter().filter(|number| *number < head.branch).map(|n| cluster.branch(n)) {
            let last = self.archive.end(id).await?.last();
            closed.extend(last.map(|last| ArchiveBranch { cluster: id, last: last.into() }));
        }
        let mut state = self.state.lock();
        (state.status.cluster, state.status.rolled_back) = (Some(head.id), closed);
        Ok(())
    }

    /// Removes a closed branch from the status once its directory is gone.
    pub(super) async fn watch_closed(&self, cluster: ClusterId) -> Infallible {
        loop {
            sleep(CLOSED_POLL_INTERVAL).await;
            if self.state.lock().status.rolled_back.is_empty() {
                continue;
            }
            // Uploads report an outage. And without the head, this is not the archive but an empty mount point.
            let Ok(branches) = self.archive.branches(cluster).await else { continue };
            let ids: Vec<_> = branches.into_iter().map(|number| cluster.branch(number)).collect();
            let mut state = self.state.lock();
            let status = &mut state.status;
            if status.cluster.as_ref().is_some_and(|head| ids.contains(head)) {
                status.rolled_back.retain(|branch| ids.contains(&branch.cluster));
                // The closed branch was in the way of a restore. The next check finds any other problem.
                status.restore_problem.take_if(|_| status.rolled_back.is_empty());
            }
        }
    }
}

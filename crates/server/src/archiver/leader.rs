//! The leader's part of archiving, for one term.
//!
//! The log and snapshots are uploaded side by side, so that a large snapshot does not delay the log. After any failure
//! of the log, the leader checks in the store again where the archive ends. Listing all files is slow, so it runs separately,
//! and uploads keep its result current.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_archive::{Branches, End, Gap, Head, Moment, SegmentFile, SnapshotFile, Timeline};
use quorate_engine::metrics::MissingReport;
use quorate_mutations::Mutation;
use quorate_settings::ClusterId;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};

use super::rollback::History;
use super::schedule::Schedule;
use super::status::{Activity, ArchiveGap, Position};
use super::upload::Cursor;
use super::{Archiver, Error, POLL_INTERVAL};

const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(100);
const LOG_RETRY_BACKOFF_MAX: Duration = Duration::from_secs(2);
const SNAPSHOT_RETRY_BACKOFF_MAX: Duration = Duration::from_secs(30);
const RETENTION_RETRY_BACKOFF_MAX: Duration = Duration::from_secs(600);
/// Retention runs this many times in its period, but at least once in [`RETENTION_INTERVAL_MAX`].
const RETENTION_RUNS: u32 = 20;
const RETENTION_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// How long the leader waits for another node to upload the entries that it lacks, before it records a gap.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest interval between the state checks that accompany snapshots. Each one scans all data on every node.
const STATE_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// Archives until it is dropped.
pub(super) async fn lead(archiver: &Archiver, cluster: ClusterId, term: u64) -> Infallible {
    archiver.state.lock().lead(archiver.node.id().map(|id| id.0), term);
    let progress = Progress { schedule: Schedule::new(&archiver.options), ..Progress::default() };
    let leader = Leader { archiver, cluster, progress: Mutex::new(progress), list: Notify::new() };
    let maintain = async {
        leader.list.notified().await;
        tokio::select! {
            biased;
            never = archiver.supervise(Activity::Retention, || archiver.check_restore(cluster)) => never,
            never = archiver.supervise(Activity::Retention, || leader.maintain()) => never,
            never = archiver.supervise(Activity::Retention, || archiver.watch_closed(cluster)) => never,
        }
    };
    tokio::select! {
        never = archiver.supervise(Activity::Log, || leader.upload()) => never,
        never = maintain => never,
    }
}

struct Leader<'a> {
    archiver: &'a Archiver,
    cluster: ClusterId,
    progress: Mutex<Progress>,
    /// Signals that the store is reachable, and that its files need to be listed.
    list: Notify,
}

#[derive(Default)]
struct Progress {
    schedule: Schedule,
    /// The branch to which this leader uploads. At first, that of the previous leader.
    branch: Option<u16>,
    /// How far the previous leader has archived, until that is compared with the store.
    expected: Option<Position>,
    /// The same, if the store lacks those entries. The nodes then keep their log from there on, for a leader that sees
    /// the other archive.
    held: Option<Position>,
    /// The entry after the last one that this leader has uploaded or found.
    next: Option<u64>,
    /// The first entry of an upload during which a mount has replaced the directory. Its segment may follow a hole.
    misplaced: Option<u64>,
    timeline: Option<Timeline>,
    /// The uploads since the running listing began.
    unlisted: Option<Vec<Upload>>,
    has_listing_failed: bool,
    state_checked: Option<Instant>,
}

#[derive(Clone, Copy)]
enum Upload {
    Segment(SegmentFile),
    Snapshot(SnapshotFile),
    Gap(Gap),
}

impl Upload {
    fn add_to(self, timeline: &mut Timeline) {
        match self {
            Upload::Segment(segment) => timeline.add_segment(segment),
            Upload::Snapshot(snapshot) => timeline.add_snapshot(snapshot),
            Upload::Gap(gap) => timeline.add_gap(gap),
        }
    }
}

impl Leader<'_> {
    /// Returns the id under which this leader uploads.
    fn id(&self) -> ClusterId {
        self.cluster.branch(self.progress.lock().branch.unwrap_or(0))
    }

    async fn upload(&self) -> Infallible {
        if self.progress.lock().next.is_none() {
            let reports = self.archiver.reports().await.into_values().flatten();
            let expected = self.archiver.state.lock().furthest(reports);
            let mut progress = self.progress.lock();
            (progress.expected, progress.branch) = (expected, expected.map(|position| position.branch));
        }
        let mut backoff = RETRY_BACKOFF_MIN;
        loop {
            let before = self.progress.lock().next;
            let error = match self.resume().await {
                Ok(next) => tokio::select! {
                    failed = self.upload_log(next) => match failed {
                        Err(error) => error,
                    },
                    () = self.archiver.until_ahead(self.id()) => continue,
                    never = self.archiver.supervise(Activity::Snapshot, || self.upload_snapshots()) => match never {},
                },
                Err(error) => error,
            };
            // `resume` deals with purged entries. Without a quorum, the lag and other findings show the problem.
            if !error.is_purged() && self.archiver.node.sync_applied().await.is_ok() {
                self.record(Activity::Log, Some(&error));
            }
            if self.progress.lock().next != before {
                backoff = RETRY_BACKOFF_MIN;
            }
            back_off(&mut backoff, LOG_RETRY_BACKOFF_MAX).await;
        }
    }

    /// Finds the entry with which the archive's log continues. Where no node has that entry, uploads a snapshot to
    /// continue from.
    async fn resume(&self) -> Result<u64, Error> {
        let Archiver { node, archive, .. } = self.archiver;
        let Head { id, branch, mut end, .. } = self.find_head().await?;
        let mut deadline = Instant::now() + HELPER_TIMEOUT;
        let next = loop {
            let first = node.retained()?.entries.start;
            let Some(next) = end.next_index() else {
                // A new branch starts with the current state, so that it does not claim the time before the rollback.
                let index = if branch == 0 { 0 } else { node.applied() };
                break if first == 0 && branch == 0 {
                    0
                } else {
                    self.restart_from_snapshot(&end, index).await?
                };
            };
            if next >= first {
                break next;
            } else if Instant::now() >= deadline || !self.select_helper(next).await {
                break self.restart_from_snapshot(&end, next).await?;
            }
            self.progress.lock().timeline = None;
            sleep(2 * POLL_INTERVAL).await;
            end = archive.end(id).await?;
            if end.next_index() != Some(next) {
                deadline = Instant::now() + HELPER_TIMEOUT;
            }
        };
        let next = self.hole_before_misplaced().await?.unwrap_or(next);
        self.archiver.state.lock().helper = None;
        self.set_next(next);
        self.list_if_needed();
        Ok(next)
    }

    /// Returns the start of a hole before a misplaced segment, if this node can fill it. Otherwise the next listing
    /// finds the hole, and requires a snapshot.
    async fn hole_before_misplaced(&self) -> Result<Option<u64>, Error> {
        let Some(misplaced) = self.progress.lock().misplaced else { return Ok(None) };
        let timeline = self.archiver.archive.timeline(self.id()).await?;
        let earlier = timeline.segments().iter().filter(|segment| segment.first.index < misplaced);
        let retained = self.archiver.node.retained()?.entries.start..misplaced;
        let hole = earlier.map(|segment| segment.last.index + 1).max().filter(|next| retained.contains(next));
        self.progress.lock().misplaced = hole.and(Some(misplaced));
        Ok(hole)
    }

    fn list_if_needed(&self) {
        let progress = self.progress.lock();
        if progress.timeline.is_none() || progress.has_listing_failed {
            self.list.notify_one();
        }
    }

    /// Finds the branch that continues this node's log, and closes one that does not.
    async fn find_head(&self) -> Result<Head, Error> {
        let Archiver { node, archive, state, .. } = self.archiver;
        // Nothing is written under a cluster's id before the cluster has committed an entry.
        node.sync_applied().await?;
        // If the archive has existed, a new directory would hide a lost mount.
        if !self.archiver.has_archive_existed(self.cluster).await {
            archive.create().await?;
        }
        let mut head = archive.head(self.cluster).await?;
        // Another leader may have uploaded since the first read index.
        node.sync_applied().await?;
        self.check_predecessor(head).await?;
        // A copy of the cluster may have begun a branch that this cluster does not know.
        let is_unexpected = self.progress.lock().branch.is_some_and(|known| known < head.branch);
        let is_lost = match self.archiver.compare(head).await? {
            History::Unknown => is_unexpected && head.end.last().is_some(),
            history => history == History::Other,
        };
        if is_lost && Mutation::RollbackForgotten.is_on() {
            while head.end.next_index() > Some(node.applied()) {
                sleep(POLL_INTERVAL).await;
            }
            self.restart_from_snapshot(&head.end, node.applied()).await?;
            head.end = archive.end(head.id).await?;
        } else if is_lost {
            tracing::error!(
                branch = %head.id,
                last = head.end.last().map(|last| last.index),
                "the archive holds writes that the cluster lacks: all nodes were rolled back; keeping that branch, and \
                 starting another"
            );
            head = archive.close(head).await?;
        }
        if self.progress.lock().branch.replace(head.branch) != Some(head.branch) {
            self.progress.lock().timeline = None;
            let status = &mut state.lock().status;
            (status.restorable, status.gaps, status.stored_bytes) = Default::default();
        }
        self.archiver.find_closed(self.cluster, head).await?;
        self.register().await?;

        let (end, snapshot) = (head.end, head.end.snapshot.map(|snapshot| snapshot.at));
        let (mut progress, mut state) = (self.progress.lock(), state.lock());
        progress.schedule.set_newest(end.snapshot.map(|snapshot| (snapshot.at, snapshot.bytes)));
        if progress.next != end.next_index() {
            // Another node has written to the archive, or files are gone.
            progress.timeline = None;
        }
        state.status.snapshot = snapshot.map(Into::into);
        match end.log.max(snapshot.filter(|at| end.next_index() == Some(at.index + 1))) {
            Some(last) => state.status.advance(last),
            None => state.status.archived = None,
        }
        Ok(head)
    }

    /// Reports a store that lacks entries which the previous leader has uploaded. Uploads continue, because this node
    /// may be the one that sees the right store.
    async fn check_predecessor(&self, head: Head) -> Result<(), Error> {
        let expected = {
            let progress = self.progress.lock();
            // A store without this leader's own uploads may be the predecessor's again.
            progress.expected.or(progress.held.filter(|_| head.end.next_index() < progress.next))
        };
        let Some(expected) = expected else { return Ok(()) };
        let reaches = |end: End| end.next_index().unwrap_or(0) >= expected.next;
        let is_same = if expected.branch == head.branch {
            // The end of the log does not show a longer segment that starts before the newest snapshot.
            reaches(head.end) || reaches(self.archiver.archive.timeline(head.id).await?.newest_files())
        } else {
            expected.branch < head.branch
        };
        {
            let mut progress = self.progress.lock();
            (progress.expected, progress.held) = (None, (!is_same).then_some(expected));
        }
        let failure = (!is_same).then(|| Error::OtherArchive(expected.next.saturating_sub(1)));
        self.record(Activity::Location, failure.as_ref());
        Ok(())
    }

    /// Selects a node that still has the entry at `index` to upload it. Returns whether it is worth waiting: a node has
    /// it, or may have it and is unreachable.
    async fn select_helper(&self, index: u64) -> bool {
        let reports = self.archiver.reports().await;
        let helper = reports
            .iter()
            .find(|(_, report)| report.as_ref().is_ok_and(|report| report.first_entry <= index));
        self.archiver.state.lock().helper = helper.map(|(id, _)| *id);
        helper.is_some()
            || reports.values().any(|report| matches!(report, Err(MissingReport::Unreachable(_))))
    }

    /// Uploads a snapshot that includes the entry at `index`, and records any gap before it. Returns the next entry.
    async fn restart_from_snapshot(&self, end: &End, index: u64) -> Result<u64, Error> {
        let at = self.upload_snapshot(index).await?;
        if let Some(first) = end.next_index().filter(|first| *first <= at.index) {
            let gap = Gap { first, last: at.index };
            self.archiver.archive.put_gap(self.id(), gap).await?;
            tracing::error!(
                first,
                last = gap.last,
                "the archive has a gap: these entries were lost before they were archived; it continues from a new \
                 snapshot"
            );
            let time_ms = self.archiver.node.cluster_time_ms();
            self.archiver.state.lock().status.add_gap(ArchiveGap { first, last: gap.last, time_ms });
            self.add(Upload::Gap(gap));
            // The new range needs a digest of its own, however recent the last check is.
            self.archiver.node.request_state_check();
        }
        self.archiver.state.lock().status.advance(at);
        Ok(at.index + 1)
    }

    async fn upload_log(&self, next: u64) -> Result<Infallible, Error> {
        let Archiver { node, options, .. } = self.archiver;
        let (mut cursor, mut previous) = (Cursor::at(next), None);
        let mut ticks = tokio::time::interval(Duration::from_millis(options.archive_interval_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.archiver.remember_archive(self.cluster).await;
            let end = node.retained()?.entries.end;
            loop {
                self.check_continuity(previous).await?;
                let first = cursor.next;
                let uploaded = self.archiver.upload_segment(self.id(), &mut cursor, end).await;
                if first < end {
                    // The mount may have appeared during the upload, or have failed it.
                    let continuity = self.check_continuity(previous).await;
                    continuity.inspect_err(|_| self.progress.lock().misplaced = Some(first))?;
                }
                let Some((segment, bytes)) = uploaded? else { break };
                previous = Some(segment);
                self.archiver.state.lock().status.advance(segment.last);
                self.progress.lock().schedule.add_log(bytes);
                self.set_next(cursor.next);
                self.add(Upload::Segment(segment));
                self.record(Activity::Log, None);
            }
            self.record(Activity::Log, None);
        }
    }

    /// Fails if a mount has replaced the directory since the previous upload. Retention keeps the last segment.
    async fn check_continuity(&self, previous: Option<SegmentFile>) -> Result<(), Error> {
        let Archiver { archive, state, .. } = self.archiver;
        let Some(previous) = previous else { return Ok(()) };
        if !archive.has_disappeared(self.id(), &previous).await? {
            return Ok(());
        }
        let mut progress = self.progress.lock();
        (progress.timeline, progress.expected) = (None, progress.held);
        state.lock().status.restorable.clear();
        Err(Error::Replaced)
    }

    async fn upload_snapshots(&self) -> Infallible {
        let mut backoff = RETRY_BACKOFF_MIN;
        loop {
            let node = &self.archiver.node;
            let applied =
                Moment { index: node.applied(), time_ms: node.retained().map_or(0, |now| now.time_ms) };
            let due = self.progress.lock().schedule.due(applied);
            let failure = match due {
                Some(index) => self.upload_snapshot(index).await.err(),
                None => None,
            };
            self.record(Activity::Snapshot, failure.as_ref());
            if failure.is_some() {
                back_off(&mut backoff, SNAPSHOT_RETRY_BACKOFF_MAX).await;
            } else {
                backoff = RETRY_BACKOFF_MIN;
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Uploads a snapshot that includes the entry at `index`, and returns its position.
    async fn upload_snapshot(&self, index: u64) -> Result<Moment, Error> {
        let snapshot = self.archiver.snapshot_including(index).await?;
        self.request_state_check();
        let file = self.archiver.upload_snapshot(self.id(), &snapshot).await?;
        self.progress.lock().schedule.uploaded(file.at, file.bytes);
        self.archiver.state.lock().status.snapshot = Some(file.at.into());
        self.add(Upload::Snapshot(file));
        Ok(file.at)
    }

    /// Gives `quorate verify` a digest soon after the snapshot.
    fn request_state_check(&self) {
        let Archiver { node, options, .. } = self.archiver;
        let interval =
            Duration::from_millis(options.archive_snapshot_interval_ms / 2).min(STATE_CHECK_INTERVAL_MAX);
        let mut progress = self.progress.lock();
        if progress.state_checked.is_none_or(|checked| checked.elapsed() >= interval) {
            progress.state_checked = Some(Instant::now());
            node.request_state_check();
        }
    }

    /// Lists the archive and applies the retention period.
    async fn maintain(&self) -> Infallible {
        let retention = Duration::from_millis(self.archiver.options.archive_retention_ms);
        let retention = if retention.is_zero() { Duration::MAX } else { retention };
        let interval = (retention / RETENTION_RUNS).clamp(POLL_INTERVAL, RETENTION_INTERVAL_MAX);
        let mut backoff = RETRY_BACKOFF_MIN;
        loop {
            let failure = self.prune(retention).await.err();
            {
                let mut progress = self.progress.lock();
                (progress.unlisted, progress.has_listing_failed) = (None, failure.is_some());
            }
            self.record(Activity::Retention, failure.as_ref());
            let pause = if failure.is_some() { backoff } else { interval };
            backoff = if failure.is_some() {
                (2 * backoff).min(RETENTION_RETRY_BACKOFF_MAX)
            } else {
                RETRY_BACKOFF_MIN
            };
            let _ = timeout(pause, self.list.notified()).await;
        }
    }

    async fn prune(&self, retention: Duration) -> Result<(), Error> {
        let Archiver { node, archive, .. } = self.archiver;
        #[cfg(test)]
        self.archiver.bug.reach(Activity::Retention);
        // The ranges are known even if the store denies deletions.
        if self.progress.lock().timeline.is_none() {
            self.relist(archive.timeline(self.id())).await?;
        }
        let pruning = async {
            let pruned = archive.prune(self.id(), node.cluster_time_ms(), retention).await?;
            if pruned.files > 0 {
                tracing::info!(
                    files = pruned.files,
                    bytes = pruned.bytes,
                    "expired files deleted from the archive"
                );
            }
            Ok(pruned.timeline)
        };
        self.relist(pruning).await?;
        // The bucket may have been emptied, which takes the cluster's record too.
        if !self.progress.lock().schedule.has_snapshot() {
            self.register().await?;
        }
        Ok(())
    }

    /// Replaces the timeline by a listing, plus the uploads that it may have missed.
    async fn relist(
        &self,
        listing: impl Future<Output = Result<Timeline, quorate_archive::Error>>,
    ) -> Result<(), Error> {
        self.progress.lock().unlisted = Some(Vec::new());
        let mut timeline = listing.await?;
        if timeline.cluster() != self.id() {
            return Ok(());
        }
        let mut progress = self.progress.lock();
        for upload in progress.unlisted.take().unwrap_or_default() {
            upload.add_to(&mut timeline);
        }
        if timeline.snapshots().is_empty() {
            progress.schedule.set_newest(None);
        }
        progress.timeline = Some(timeline);
        self.publish(&progress);
        // Files are missing, so the archive needs a new starting point.
        let restorable = self.archiver.state.lock().status.restorable.last().map(|range| range.last.index);
        if let Some(last) =
            progress.next.and_then(|next| next.checked_sub(1)).filter(|last| restorable < Some(*last))
        {
            progress.schedule.require(last);
        }
        Ok(())
    }

    async fn register(&self) -> Result<(), Error> {
        let Archiver { node, archive, .. } = self.archiver;
        let parent = node.lineage().and_then(|lineage| {
            let time_ms = lineage.time_ms.try_into().unwrap_or(i64::MAX);
            let at = quorate_archive::Moment { index: lineage.index, time_ms };
            Some(quorate_archive::Parent { cluster: lineage.parent?, at })
        });
        let replaced = node.replaced_clusters();
        Ok(archive.register_successor(self.id(), node.cluster_time_ms(), parent, &replaced).await?)
    }

    fn add(&self, upload: Upload) {
        let mut progress = self.progress.lock();
        if let Some(unlisted) = &mut progress.unlisted {
            unlisted.push(upload);
        }
        if let Some(timeline) = &mut progress.timeline {
            upload.add_to(timeline);
        }
        self.publish(&progress);
    }

    fn publish(&self, progress: &Progress) {
        let Some(timeline) = &progress.timeline else { return };
        // Outside the lock, which the consensus thread takes for a report.
        let mut status = self.archiver.state.lock().status.clone();
        status.describe(timeline);
        self.archiver.state.lock().status = status;
    }

    /// Releases the log before `next`, on this node at once and on the followers with their next poll.
    fn set_next(&self, next: u64) {
        let mut progress = self.progress.lock();
        progress.next = Some(next);
        let released = progress.held.unwrap_or(Position { branch: progress.branch.unwrap_or(0), next });
        let mut state = self.archiver.state.lock();
        (state.branch, state.unarchived) = (Some(released.branch), Some(released.next));
        drop((state, progress));
        self.archiver.node.set_unarchived(released.next);
    }

    fn record(&self, activity: Activity, failure: Option<&Error>) {
        self.archiver.state.lock().record(activity, failure);
    }
}

async fn back_off(backoff: &mut Duration, max: Duration) {
    sleep(*backoff).await;
    *backoff = (2 * *backoff).min(max);
}

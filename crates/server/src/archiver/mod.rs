//! Continuous backup: uploads the committed log and snapshots to the archive.
//!
//! ```text
//! leader:     end of the archive ─► log segments, every interval ─► snapshots when due ─► retention
//! follower:   the leader's status, every second ─► the log hold; the entries that the leader lacks
//! every node: a last upload at graceful shutdown
//! ```
//!
//! Invariants:
//! - No write waits for the archiver. It reads applied entries from the log, on a thread of its own.
//! - At most one segment and one part of a snapshot are in memory, and together they fit the archiver's share of the
//!   memory limit, unless one entry is larger than a segment. A slow store only delays the next read.
//! - The store is the only record of progress, so a new leader needs nothing from the old one. It only checks the
//!   store against the nodes' reports, because its host may see another one.
//! - No entry is added to, and no file deleted from, a history that the cluster has lost ([`rollback`]).
//! - Every upload continues the archive's log, or follows a snapshot that is already in the archive. The archive's end
//!   is therefore restorable after a crash at any point.
//! - A panic counts as a failure of its activity, which is restarted. The other activities, and the node, continue.

mod history;
mod leader;
mod mount;
mod node;
mod restore_check;
mod rollback;
mod schedule;
mod status;
#[cfg(test)]
mod tests;
mod upload;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use quorate_archive::Archive;
use quorate_engine::Node;
use quorate_engine::admin::{Refusal, RefusalKind};
use quorate_engine::metrics::Reports;
use quorate_engine::retained::entry_time_ms;
use quorate_service::{Blocking, restart_on_panic};
use quorate_settings::ClusterId;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

pub(crate) use self::history::History;
use self::node::ArchivedNode;
pub(crate) use self::status::Totals;
use self::status::{Activity, Report, State};
pub use self::status::{ArchiveBranch, ArchiveGap, ArchiveMoment, ArchiveRange, ArchiveStatus};
use crate::ServeOptions;

/// The name under which nodes exchange their reports.
const SECTION: &str = "archive";
/// How often a follower fetches the leader's report, and every node measures the lag.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the last upload may delay a graceful shutdown.
const LAST_UPLOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a graceful shutdown waits for the leader to start the archive.
const START_TIMEOUT: Duration = Duration::from_secs(2);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The entries that are read to find a timestamp. Blank and membership entries have none.
const LAG_PROBE_ENTRIES: u64 = 16;
const LAG_PROBE_BYTES: usize = 64 << 10;

/// Why an upload failed.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Archive(#[from] quorate_archive::Error),
    #[error(transparent)]
    Node(#[from] Refusal),
    #[error(
        "the previous leader had archived entry {0}, but this node's archive lacks it; check that all hosts mount \
         the same directory, and then transfer the leadership"
    )]
    OtherArchive(u64),
    #[error("the last uploaded file has disappeared from the archive; check the mount of its directory")]
    Replaced,
    #[error("the leader has not started the archive at this location")]
    NotStarted,
    #[error("the upload of snapshot {0} was too slow, and its disk space was needed")]
    SnapshotDeleted(String),
    #[error("cannot read this node's snapshot: {0}")]
    Snapshot(#[source] std::io::Error),
    /// Without the panic's message, which may quote data.
    #[error("the archiver panicked and is being restarted; report a bug with the log line \"panicked\"")]
    Panicked,
}

impl Error {
    fn is_purged(&self) -> bool {
        matches!(self, Error::Node(refusal) if refusal.kind == RefusalKind::NotFound)
    }
}

/// The archiver of one node.
pub(crate) struct Archiver {
    node: ArchivedNode,
    archive: Archive,
    options: ServeOptions,
    /// The size at which a segment is complete.
    segment_bytes: usize,
    state: Arc<Mutex<State>>,
    #[cfg(test)]
    bug: tests::Bug,
}

/// The running archiver. Dropping it stops the archiver without a last upload.
pub(crate) struct ArchiverTask {
    finish: oneshot::Sender<()>,
    finished: oneshot::Receiver<()>,
}

impl ArchiverTask {
    /// Uploads the remaining entries, and stops the archiver. The node must still be running.
    pub(crate) async fn finish(self) {
        if self.finish.send(()).is_ok() {
            // The thread drops the sender when it ends.
            let _ = self.finished.await;
        }
    }
}

impl Archiver {
    /// Starts archiving on a new thread, so that TLS and request signing never delay a client.
    pub(crate) fn start(
        node: &Node,
        archive: Archive,
        options: &ServeOptions,
    ) -> std::io::Result<(Arc<Archiver>, ArchiverTask)> {
        let state = Arc::new(Mutex::new(State::new(archive.location().to_string())));
        let reported = Arc::clone(&state);
        node.add_report_section(SECTION, move |node, _| {
            let first_entry = node.retained().map_or(u64::MAX, |retained| retained.entries.start);
            let report = reported.lock().report(first_entry);
            std::future::ready(serde_json::to_value(report).unwrap_or_default()).boxed()
        });
        let segment_bytes = quorate_archive::segment_bytes_within(node.archiver_bytes_max());
        let archiver = Arc::new(Archiver {
            node: node.clone().into(),
            archive,
            options: options.clone(),
            segment_bytes,
            state,
            #[cfg(test)]
            bug: tests::Bug::default(),
        });

        let (finish, finishing) = oneshot::channel();
        let (ended, finished) = oneshot::channel::<()>();
        let running = Arc::clone(&archiver);
        if node.blocking() == Blocking::Inline {
            tokio::spawn(async move {
                running.run(finishing).await;
                drop(ended);
            });
            return Ok((archiver, ArchiverTask { finish, finished }));
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_name("quorate-archive")
            .enable_all()
            .build()?;
        std::thread::Builder::new().name("quorate-archive".into()).spawn(move || {
            runtime.block_on(running.run(finishing));
            // A hung store may still block a thread.
            runtime.shutdown_background();
            drop((running, ended));
        })?;
        Ok((archiver, ArchiverTask { finish, finished }))
    }

    /// Returns the status as this node last knew it. Does no I/O.
    pub(crate) fn status(&self) -> ArchiveStatus {
        self.state.lock().status(self.node.applied(), self.node.cluster_time_ms())
    }

    /// Returns the status as the leader knows it, if the leader responds.
    pub(crate) async fn current_status(&self) -> ArchiveStatus {
        if !self.state.lock().is_leading() {
            self.adopt_leader_report().await;
        }
        self.status()
    }

    /// Waits briefly until the leader has started the archive, or has failed to. The last upload can only continue an
    /// archive. Followers wait too, because the leader needs a quorum.
    pub(crate) async fn wait_for_start(&self) {
        let is_started = || self.state.lock().unarchived.is_some();
        let started = async {
            while !is_started() && self.current_status().await.error.is_none() {
                sleep(START_POLL_INTERVAL).await;
            }
        };
        // After a timeout, the last upload logs the warning.
        let _ = timeout(START_TIMEOUT.min(Duration::from_millis(self.options.drain_ms_max)), started).await;
    }

    /// Returns this node's own counters.
    pub(crate) fn totals(&self) -> Totals {
        self.state.lock().totals
    }

    async fn run(&self, finishing: oneshot::Receiver<()>) {
        let finished = tokio::select! {
            finished = finishing => finished,
            never = self.supervise(Activity::Log, || self.follow_leadership()) => match never {},
            never = self.supervise(Activity::Log, || self.measure_lag()) => match never {},
        };
        self.state.lock().step_down();
        if finished.is_ok() {
            self.upload_last_entries().await;
        }
    }

    /// Runs a loop, and restarts it after a panic. The status shows the panic until `activity` succeeds again.
    async fn supervise<F: Future>(&self, activity: Activity, start: impl Fn() -> F) -> F::Output {
        restart_on_panic("archiver", start, || self.state.lock().record(activity, Some(&Error::Panicked)))
            .await
    }

    async fn follow_leadership(&self) -> Infallible {
        // A panic may have ended the previous run while this node was the leader.
        self.state.lock().step_down();
        let is_serving = self.node.serving().await.is_ok();
        if let Some(mut leadership) = self.node.leadership().filter(|_| is_serving)
            && let Ok(retained) = self.node.retained()
        {
            let cluster = retained.cluster;
            loop {
                let role = *leadership.borrow_and_update();
                let is_running = tokio::select! {
                    changed = leadership.wait_for(|now| *now != role) => changed.is_ok(),
                    never = leader::lead(self, cluster, role.term), if role.leader_is_me => match never {},
                    never = self.follow(cluster), if !role.leader_is_me => match never {},
                };
                self.state.lock().step_down();
                if !is_running {
                    break;
                }
            }
        }
        // The node is stopping.
        std::future::pending().await
    }

    async fn follow(&self, cluster: ClusterId) -> Infallible {
        loop {
            let helper = self.adopt_leader_report().await;
            self.remember_archive(cluster).await;
            if helper.is_some() && helper == self.node.id().map(|id| id.0) {
                // The leader records a gap if this keeps failing.
                if let Err(error) = self.upload_applied(cluster).await {
                    self.state.lock().totals.errors += 1;
                    tracing::warn!(%error, "cannot archive the entries that the leader lacks");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes over the leader's status and log hold. Returns the node that the leader needs entries from, if any.
    async fn adopt_leader_report(&self) -> Option<u64> {
        let reports = self.reports().await.into_values().flatten();
        let leading = reports.filter(|report| report.term.is_some()).max_by_key(|report| report.term);
        let helper = leading.as_ref().and_then(|report| report.helper);
        let mut state = self.state.lock();
        state.adopt(leading);
        self.node.set_unarchived(state.unarchived.unwrap_or(0));
        helper
    }

    async fn reports(&self) -> Reports<Report> {
        self.node.collect_reports(SECTION, REPORT_TIMEOUT).await
    }

    /// Keeps the time of the oldest unarchived entry current.
    async fn measure_lag(&self) -> Infallible {
        loop {
            sleep(POLL_INTERVAL).await;
            let unarchived = self.state.lock().unarchived;
            // Decoded on the blocking thread too: an entry that causes a panic must not hide the lag.
            let read = |node: &ArchivedNode, first: u64| {
                let entries = node.read_log(first..first.saturating_add(LAG_PROBE_ENTRIES), LAG_PROBE_BYTES);
                entries.map(|entries| entries.iter().find_map(entry_time_ms))
            };
            let oldest =
                self.node.blocking(move |node| unarchived.map(|first| read(node, first)).transpose()).await;
            let mut state = self.state.lock();
            state.unarchived_since_ms = match oldest {
                Ok(Some(time_ms)) => time_ms,
                // The entry was purged, or the store has not responded yet.
                _ => state
                    .unarchived_since_ms
                    .or(state.status.archived.map(|archived| archived.time_ms))
                    .or(self.node.id().map(|_| self.node.cluster_time_ms())),
            };
        }
    }

    /// Every node uploads what it has applied: when the whole cluster stops, no leader is left to do it.
    async fn upload_last_entries(&self) {
        let Ok(retained) = self.node.retained() else { return };
        let limit = LAST_UPLOAD_TIMEOUT.min(Duration::from_millis(self.options.drain_ms_max));
        let error = match timeout(limit, self.upload_applied(retained.cluster)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the upload did not finish within {limit:?}"),
        };
        tracing::warn!(%error, "cannot archive the last entries before the shutdown; the next leader uploads them");
    }
}

//! The archiver of a real node, with a bug that makes one of its activities panic.

use std::assert_matches;
use std::path::PathBuf;

use quorate_archive::Branches;
use quorate_settings::ClusterId;
use tempfile::TempDir;

use super::*;
use crate::{doctor, test_node};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Bug {
    /// The activity that panics.
    activity: Mutex<Option<Activity>>,
    /// A directory whose last file disappears during the next upload of the log, as under the mount of an older copy.
    replaced: Mutex<Option<PathBuf>>,
}

impl Bug {
    pub(super) fn reach(&self, activity: Activity) {
        assert_ne!(*self.activity.lock(), Some(activity), "a bug for the test");
        if let Some(directory) = self.replaced.lock().take_if(|_| activity == Activity::Log) {
            let files = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
            std::fs::remove_file(files.max().unwrap()).unwrap();
        }
    }
}

struct Fixture {
    node: Node,
    archiver: Arc<Archiver>,
    thread: ArchiverTask,
    dir: TempDir,
}

impl Fixture {
    async fn start() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let options = ServeOptions {
            archive: Some(dir.path().join("archive").display().to_string()),
            archive_interval_ms: 20,
            // Retention then runs every second.
            archive_retention_ms: 20_000,
            ..ServeOptions::default()
        };
        let node = test_node::start(&dir.path().join("data")).await;
        let archive = options.open_archive().unwrap().unwrap();
        let (archiver, thread) = Archiver::start(&node, archive, &options).unwrap();
        doctor::Observer::register(
            &node,
            &options,
            Vec::new(),
            Some(&archiver),
            crate::unusable_files::UnusableFiles::default(),
        );
        let fixture = Fixture { node, archiver, thread, dir };
        fixture.wait_archived(fixture.write().await).await;
        fixture
    }

    fn set_bug(&self, activity: Option<Activity>) {
        *self.archiver.bug.activity.lock() = activity;
    }

    /// Returns the index of a new entry.
    async fn write(&self) -> u64 {
        self.node.execute(&["SET", "key", "value"]).await.unwrap();
        self.node.sync_applied().await.unwrap();
        self.node.applied()
    }

    async fn wait(&self, what: &str, condition: impl Fn(&ArchiveStatus) -> bool) {
        let met = async {
            while !condition(&self.archiver.status()) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(timeout(WAIT_TIMEOUT, met).await.is_ok(), "{what}: {:?}", self.archiver.status());
    }

    async fn wait_archived(&self, index: u64) {
        self.wait("the entry is archived", |status| status.archived.is_some_and(|at| at.index >= index))
            .await;
    }

    async fn has_finding(&self) -> bool {
        doctor::examine(&self.node).await.findings.iter().any(|finding| finding.id == "archive-failing")
    }

    async fn stop(self) {
        self.thread.finish().await;
        self.node.stop().await;
    }
}

fn has_panicked(status: &ArchiveStatus) -> bool {
    status.error.as_ref().is_some_and(|error| error.contains("panicked"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_is_reported_with_a_growing_lag_until_uploads_resume() {
    let fixture = Fixture::start().await;
    fixture.set_bug(Some(Activity::Log));
    fixture.write().await;
    fixture.wait("the panic is reported", has_panicked).await;
    let index = fixture.write().await;
    fixture
        .wait("the lag grows", |status| status.lag_ms > 1500 && fixture.archiver.totals().errors > 1)
        .await;
    assert!(fixture.has_finding().await);

    fixture.set_bug(None);
    fixture.wait_archived(index).await;
    fixture.wait("the failure ends", |status| status.error.is_none() && status.gaps.is_empty()).await;
    assert!(!fixture.has_finding().await);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_retention_stops_no_upload() {
    let fixture = Fixture::start().await;
    fixture.set_bug(Some(Activity::Retention));
    fixture.wait("the panic is reported", has_panicked).await;
    fixture.wait_archived(fixture.write().await).await;
    assert!(fixture.has_finding().await, "a successful upload does not hide the failure");

    fixture.set_bug(None);
    fixture.wait("retention resumes", |status| status.error.is_none()).await;
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_leader_notices_entries_beyond_its_log() {
    let fixture = Fixture::start().await;
    let cluster = fixture.node.retained().unwrap().cluster;
    let lost =
        quorate_archive::Entry { index: 9000, term: 1, leader: 1, time_ms: 1, kind: 1, data: "lost".into() };
    fixture.archiver.archive.put_segment(cluster, vec![lost], Vec::new()).await.unwrap();
    fixture.wait("the branch is kept", |status| status.rolled_back.len() == 1).await;
    fixture.wait_archived(fixture.write().await).await;
    assert_eq!(fixture.archiver.status().cluster, Some(cluster.branch(1)));
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_that_appears_during_an_upload_gets_the_entries_that_it_lacks() {
    let fixture = Fixture::start().await;
    let cluster = fixture.node.retained().unwrap().cluster;
    fixture.wait_archived(fixture.write().await).await;
    *fixture.archiver.bug.replaced.lock() = Some(fixture.dir.path().join(format!("archive/{cluster}/log")));
    let index = fixture.write().await;
    fixture.wait_archived(index).await;
    let is_whole = async || {
        let timeline = fixture.archiver.archive.timeline(cluster).await.unwrap();
        let mut segments = timeline.segments().iter();
        let end = segments.try_fold(0, |next, segment| {
            (segment.first.index <= next).then_some(next.max(segment.last.index + 1))
        });
        end > Some(index)
    };
    let filled = async {
        while !is_whole().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(WAIT_TIMEOUT, filled).await.expect("the log has no hole");
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_upload_fails_if_no_leader_has_started_the_archive() {
    let fixture = Fixture::start().await;
    fixture.thread.finish().await;
    fixture.archiver.state.lock().unarchived = None;
    let other = ClusterId(!fixture.node.retained().unwrap().cluster.0);
    let result = fixture.archiver.upload_applied(other).await;
    assert_matches!(result, Err(Error::NotStarted));
    fixture.node.stop().await;
}

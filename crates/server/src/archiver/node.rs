//! The archiver's interface to its node: committed entries, snapshots and the other nodes' reports. It cannot write data
//! or change the membership.

use std::ops::Range;
use std::time::Duration;

use quorate_engine::admin::{Backup, Refusal, RefusalKind};
use quorate_engine::backup::BackupFile;
use quorate_engine::metrics::Reports;
use quorate_engine::retained::{ArchiveMarker, Entry, Leadership, Retained};
use quorate_engine::{Error, NodeId};
use quorate_recovery::Lineage;
use quorate_settings::ClusterId;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::watch;

use crate::services::interface;

interface! {
    /// The node whose log is archived.
    pub(super) struct ArchivedNode {
        fn id() -> Option<NodeId>;
        fn lineage() -> Option<Lineage>;
        fn replaced_clusters() -> Vec<ClusterId>;
        fn leadership() -> Option<watch::Receiver<Leadership>>;
        fn cluster_time_ms() -> i64;
        fn applied() -> u64;
        fn retained() -> Result<Retained, Refusal>;
        fn read_log(range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Refusal>;
        fn open_backup(id: &str) -> Result<BackupFile, Refusal>;
        fn archive_marker() -> Option<ArchiveMarker>;
        fn state_digests() -> Vec<(u64, u64)>;
        fn request_state_check() -> ();
        fn set_unarchived(index: u64) -> ();
        fn count_archiver_bytes(bytes: usize) -> Box<dyn Send>;
        fn serving() -> impl Future<Output = Result<(), Error>>;
        fn sync_applied() -> impl Future<Output = Result<(), Refusal>>;
        fn backup() -> impl Future<Output = Result<Backup, Refusal>>;
    }
}

impl ArchivedNode {
    pub(super) async fn collect_reports<T: DeserializeOwned>(
        &self,
        section: &str,
        timeout: Duration,
    ) -> Reports<T> {
        self.0.collect_reports(section, Value::Null, timeout).await
    }

    /// Runs file I/O as blocking work. A panic is an error.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ArchivedNode) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let node = self.clone();
        let panicked = |_| Refusal { kind: RefusalKind::Internal, detail: "file I/O panicked".into() };
        self.0.blocking().catch(move || work(&node)).await.map_err(panicked)?
    }
}

//! The interface through which a take-over reads its cluster's archive.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use quorate_raft::{LogId, ServiceError};
use quorate_settings::ClusterId;
use quorate_storage::Entry;

use super::TakeOver;

/// The archive's store may have been lost with the site, and hang.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Read access to an archive.
pub trait ArchivedHistory: Send + Sync {
    /// Returns the end of a cluster's archive, or `None` if it is empty.
    fn end(&self, cluster: ClusterId) -> BoxFuture<'_, Result<Option<ArchiveEnd>, ServiceError>>;

    /// Returns what restores a cluster to the entry `last`: the parts of a snapshot, if any, and then entries.
    fn read(&self, cluster: ClusterId, last: u64) -> BoxStream<'_, Result<ArchivePart, ServiceError>>;
}

/// The last state in an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveEnd {
    /// Its entry. The leader is zero if only a snapshot has it.
    pub last: LogId,
    /// Its cluster time, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// A part of an archived history.
pub enum ArchivePart {
    /// The next bytes of the snapshot's file.
    Snapshot(Bytes),
    /// The next entries.
    Entries(Vec<Entry>),
}

impl TakeOver {
    /// Returns the end of a cluster's archive, if this node has one, or why it cannot be read.
    pub(in crate::parts) async fn archive_end(
        &self,
        cluster: ClusterId,
    ) -> Result<Option<ArchiveEnd>, String> {
        let Some(archive) = &self.config.archive else { return Ok(None) };
        match tokio::time::timeout(ARCHIVE_TIMEOUT, archive.end(cluster)).await {
            Ok(end) => end.map_err(|error| error.to_string()),
            Err(_) => Err(format!("it has not responded within {ARCHIVE_TIMEOUT:?}")),
        }
    }
}

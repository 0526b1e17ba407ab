//! An archive and the running cluster as one [`Source`]. The archive reaches further back, and only the nodes have the
//! newest entries.

use std::io::Read;

use anyhow::anyhow;
use quorate_recovery::replay::Entry;

use super::{ArchiveSource, ClusterSource, Snapshot, Source, Span};
use crate::exit::{Code, Failure};

/// The uninterrupted history that ends in the cluster's present.
pub(crate) struct JoinedSource<'a> {
    archive: &'a ArchiveSource,
    /// The archive's part of the history.
    archived: &'a Span,
    cluster: &'a ClusterSource,
    span: Span,
}

impl<'a> JoinedSource<'a> {
    pub(crate) fn new(archive: &'a ArchiveSource, cluster: &'a ClusterSource) -> Result<Self, Failure> {
        let (live, first) = (cluster.span(), cluster.first());
        let id = archive.branch_of(live.cluster);
        let mut own = archive.spans().iter().filter(|span| span.cluster == id).peekable();
        if own.peek().is_none() {
            return Err(anyhow!("{} has no files of the cluster {id}", archive.name()).into());
        }
        let archived = own.find(|span| span.last.saturating_add(1) >= first).ok_or_else(|| {
            anyhow!(
                "{} ends before entry {first}, where the nodes' log begins, so the writes in between are unknown",
                archive.name()
            )
        })?;
        let on_nodes = live.snapshots.first().map_or(live.last, |oldest| oldest.index);
        let older = archived.snapshots.iter().filter(|snapshot| snapshot.index < on_nodes);
        let span = Span {
            cluster: live.cluster,
            from_empty: archived.from_empty || live.from_empty,
            snapshots: older.chain(&live.snapshots).cloned().collect(),
            last: live.last,
            end_ms: live.end_ms,
        };
        Ok(JoinedSource { archive, archived, cluster, span })
    }
}

impl Source for JoinedSource<'_> {
    fn name(&self) -> String {
        format!("{} with {}", self.archive.name(), self.cluster.name())
    }

    fn spans(&self) -> &[Span] {
        std::slice::from_ref(&self.span)
    }

    fn open_snapshot(&self, span: &Span, snapshot: &Snapshot) -> Result<Box<dyn Read + '_>, Failure> {
        if self.cluster.span().snapshots.iter().any(|live| live.index == snapshot.index) {
            self.cluster.open_snapshot(span, snapshot)
        } else {
            self.archive.open_snapshot(self.archived, snapshot)
        }
    }

    fn read_log(&self, span: &Span, from: u64) -> Result<Vec<Entry>, Failure> {
        if from >= self.cluster.first() {
            match self.cluster.read_log(span, from) {
                // The nodes have purged the entry meanwhile.
                Err(failure) if failure.code != Code::Unavailable && from <= self.archived.last => {}
                result => return result,
            }
        }
        self.archive.read_log(self.archived, from)
    }
}

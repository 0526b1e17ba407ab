//! The archive as a take-over reads it.

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use quorate_archive::{Archive, Error, Target};
use quorate_engine::retained::{Entry, LogId};
use quorate_engine::{ArchiveEnd, ArchivePart, ArchivedHistory};
use quorate_settings::ClusterId;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Reads the branch that a cluster continues.
pub(crate) struct History(pub(crate) Archive);

impl ArchivedHistory for History {
    fn end(&self, cluster: ClusterId) -> BoxFuture<'_, Result<Option<ArchiveEnd>, Failure>> {
        async move {
            let head = self.0.head(cluster).await?;
            let Some(last) = head.end.last() else { return Ok(None) };
            let entry = match head.end.segment.filter(|segment| segment.last.index == last.index) {
                Some(segment) => self.0.last_entry(head.id, &segment).await?,
                None => None,
            };
            let (term, leader) = entry.map_or((0, 0), |entry| (entry.term, entry.leader));
            Ok(Some(ArchiveEnd { last: LogId::new(term, leader, last.index), time_ms: last.time_ms }))
        }
        .boxed()
    }

    fn read(&self, cluster: ClusterId, last: u64) -> BoxStream<'_, Result<ArchivePart, Failure>> {
        let parts = async move {
            let timeline = self.0.timeline(self.0.head(cluster).await?.id).await?;
            let plan = timeline.plan(Target::Index(last))?;
            let snapshot = plan.snapshot.map(|snapshot| self.0.read_snapshot(&timeline, &snapshot));
            let log = self.0.read_log(&timeline, plan.first, plan.last);
            Ok::<_, Error>(stream::try_unfold((snapshot, log), |(mut snapshot, mut log)| async move {
                if let Some(reader) = &mut snapshot
                    && let Some(part) = reader.next().await?
                {
                    return Ok(Some((ArchivePart::Snapshot(part), (snapshot, log))));
                }
                let entries =
                    log.next().await?.map(|segment| segment.entries.into_iter().map(log_entry).collect());
                Ok::<_, Error>(entries.map(|entries| (ArchivePart::Entries(entries), (None, log))))
            }))
        };
        stream::once(parts).try_flatten().map_err(Failure::from).boxed()
    }
}

fn log_entry(entry: quorate_archive::Entry) -> Entry {
    Entry { id: LogId::new(entry.term, entry.leader, entry.index), kind: entry.kind, payload: entry.data }
}

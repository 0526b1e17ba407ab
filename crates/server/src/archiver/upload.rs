//! Copies entries and snapshots from the node to the archive.

use std::io;
use std::ops::Range;
use std::time::Duration;

use quorate_archive::{
    Digest, Entry, Moment, SegmentFile, SnapshotFile, segment_upload_bytes, snapshot_upload_bytes,
};
use quorate_engine::admin::Refusal;
use quorate_engine::backup::BackupFile;
use quorate_engine::retained::{StoredSnapshot, entry_time_ms};
use quorate_settings::ClusterId;
use tokio::time::sleep;

use super::rollback::History;
use super::{ArchivedNode, Archiver, Error};

/// Bytes per read of the log. A read of recent entries holds the lock that appends need.
const READ_BYTES_MAX: usize = 256 << 10;
/// How often an upload checks whether its snapshot's disk space is needed.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The position of a sequence of log uploads.
pub(super) struct Cursor {
    /// The next entry.
    pub(super) next: u64,
    /// The digests of earlier entries than this one have been uploaded.
    next_digest: u64,
}

impl Cursor {
    pub(super) fn at(next: u64) -> Cursor {
        Cursor { next, next_digest: 0 }
    }
}

impl Archiver {
    /// Uploads one segment of the entries from the cursor to `end`, and returns it with its uncompressed size. Returns
    /// `None` if there are no such entries.
    pub(super) async fn upload_segment(
        &self,
        cluster: ClusterId,
        cursor: &mut Cursor,
        end: u64,
    ) -> Result<Option<(SegmentFile, u64)>, Error> {
        if cursor.next >= end {
            return Ok(None);
        }
        #[cfg(test)]
        self.bug.reach(super::Activity::Log);
        let (range, bytes_max) = (cursor.next..end, self.segment_bytes);
        let (entries, bytes) = self.node.blocking(move |node| read_segment(node, range, bytes_max)).await?;
        let _memory_guard = self.node.count_archiver_bytes(segment_upload_bytes(bytes));
        let Some(last) = entries.last().map(|entry| entry.index) else { return Ok(None) };
        let digests = self.node.state_digests().into_iter().map(|(index, digest)| Digest { index, digest });
        let digests: Vec<_> =
            digests.filter(|digest| (cursor.next_digest..=last).contains(&digest.index)).collect();
        let next_digest = digests.last().map_or(cursor.next_digest, |digest| digest.index + 1);
        let segment = self.archive.put_segment(cluster, entries, digests).await?;
        *cursor = Cursor { next: last + 1, next_digest };
        self.state.lock().totals.uploaded_bytes += segment.stored_bytes;
        Ok(Some((segment, bytes as u64)))
    }

    /// Continues the archive's log up to the last entry that this node has applied. Any node may do this, because
    /// segments may overlap. Only the leader starts an archive, or continues it after a gap.
    pub(super) async fn upload_applied(&self, cluster: ClusterId) -> Result<(), Error> {
        let (applied_end, known) = (self.node.retained()?.entries.end, self.state.lock().unarchived);
        if known.is_some_and(|known| known >= applied_end) {
            return Ok(());
        }
        let head = self.archive.head(cluster).await?;
        let start = known.filter(|known| *known == 0 && head.branch == 0);
        let next = head.end.next_index().or(start).ok_or(Error::NotStarted)?;
        if next < applied_end && self.compare(head).await? != History::Other {
            let mut cursor = Cursor::at(next);
            while self.upload_segment(head.id, &mut cursor, applied_end).await?.is_some() {}
        }
        Ok(())
    }

    /// Returns this node's newest snapshot. Takes a new one unless it includes the entry at `index`.
    pub(super) async fn snapshot_including(&self, index: u64) -> Result<StoredSnapshot, Error> {
        let newest = || self.node.retained().map(|retained| retained.snapshots.into_iter().next());
        if let Some(snapshot) = newest()?.filter(|snapshot| snapshot.index >= index) {
            return Ok(snapshot);
        }
        let taken = self.node.backup().await?;
        newest()?.ok_or(Error::SnapshotDeleted(taken.id))
    }

    /// Uploads a snapshot. The node may delete it meanwhile, but its disk space is freed only when the file is closed.
    /// So the upload gives way if space becomes short.
    pub(super) async fn upload_snapshot(
        &self,
        cluster: ClusterId,
        snapshot: &StoredSnapshot,
    ) -> Result<SnapshotFile, Error> {
        let file = SnapshotReader { file: self.open_verified(snapshot).await?, offset: 0 };
        let _memory_guard = self.node.count_archiver_bytes(snapshot_upload_bytes(snapshot.bytes));
        let at = Moment { index: snapshot.index, time_ms: snapshot.time_ms };
        let space_is_needed = async {
            while self
                .node
                .retained()
                .is_ok_and(|now| !now.is_space_short || now.snapshots.contains(snapshot))
            {
                sleep(SPACE_POLL_INTERVAL).await;
            }
        };
        let uploaded = tokio::select! {
            uploaded = self.archive.put_snapshot(cluster, at, &snapshot.id, snapshot.bytes, file) => uploaded?,
            () = space_is_needed => return Err(Error::SnapshotDeleted(snapshot.id.clone())),
        };
        self.state.lock().totals.uploaded_bytes += uploaded.stored_bytes;
        tracing::info!(
            index = at.index,
            bytes = snapshot.bytes,
            stored_bytes = uploaded.stored_bytes,
            "snapshot archived"
        );
        Ok(uploaded)
    }

    /// Opens a snapshot unless it is corrupt: retention would delete the intact ones before it. A corrupt snapshot is
    /// superseded by a new one, for the next attempt.
    async fn open_verified(&self, snapshot: &StoredSnapshot) -> Result<BackupFile, Error> {
        let id = snapshot.id.clone();
        let verified = self
            .node
            .blocking(move |node| {
                node.open_backup(&id).map(|file| quorate_engine::backup::verify(&file).map(|()| file))
            })
            .await?;
        if verified.is_err() {
            // A new snapshot needs a new entry, which an idle cluster may not write for a minute.
            self.node.request_state_check();
            self.node.backup().await?;
        }
        verified.map_err(Error::Snapshot)
    }
}

/// Reads the first entries of `range` that make up a segment, and returns them with their size.
fn read_segment(
    node: &ArchivedNode,
    mut range: Range<u64>,
    bytes_max: usize,
) -> Result<(Vec<Entry>, usize), Refusal> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while bytes < bytes_max && !range.is_empty() {
        let read = match node.read_log(range.clone(), READ_BYTES_MAX) {
            Ok(read) if !read.is_empty() => read,
            // After some entries, the next call reports the error.
            Err(error) if entries.is_empty() => return Err(error),
            _ => break,
        };
        for entry in read {
            (range.start, bytes) = (entry.id.index + 1, bytes + entry.bytes());
            entries.push(Entry {
                index: entry.id.index,
                term: entry.id.leader.term,
                leader: entry.id.leader.node,
                time_ms: entry_time_ms(&entry).unwrap_or(0),
                kind: entry.kind,
                data: entry.payload,
            });
        }
    }
    Ok((entries, bytes))
}

struct SnapshotReader {
    file: BackupFile,
    offset: u64,
}

impl io::Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.file.read_at(self.offset, buffer.len())?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }
}

//! Tests of the public API, against a directory and a minimal S3 server.

mod branches;
mod bucket;
mod credentials;
mod defects;
mod emptiness;
mod lineage;
pub(crate) mod released;
mod retention;
mod s3_server;
mod transfers;

use std::io::Cursor;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::fuzzing::CLUSTER;
use crate::{
    Archive, ClusterId, Entry, Error, FileError, Moment, Options, SegmentFile, SnapshotFile, Timeline,
};

/// Entry `n` has the timestamp `n + 1` seconds.
fn at(index: u64) -> Moment {
    Moment { index, time_ms: (index as i64 + 1) * 1000 }
}

fn entries(indexes: RangeInclusive<u64>) -> Vec<Entry> {
    let entry = |index| Entry {
        index,
        term: 3,
        leader: 2,
        time_ms: at(index).time_ms,
        kind: 1,
        data: format!("entry {index}").into(),
    };
    indexes.map(entry).collect()
}

fn open(directory: &Path) -> Archive {
    Archive::open(&directory.to_str().unwrap().parse().unwrap(), &Options::default()).unwrap()
}

/// One cluster's view of an archive.
struct Writer {
    archive: Archive,
    cluster: ClusterId,
}

impl Writer {
    async fn in_directory() -> (TempDir, Writer) {
        let directory = tempfile::tempdir().unwrap();
        let writer = Writer::register(open(&directory.path().join("archive"))).await;
        (directory, writer)
    }

    async fn register(archive: Archive) -> Writer {
        archive.register(CLUSTER, 1000, None).await.unwrap();
        Writer { archive, cluster: CLUSTER }
    }

    async fn segment(&self, indexes: RangeInclusive<u64>) -> SegmentFile {
        self.archive.put_segment(self.cluster, entries(indexes), Vec::new()).await.unwrap()
    }

    async fn snapshot(&self, index: u64) -> SnapshotFile {
        self.snapshot_of(index, format!("state {index}").into_bytes()).await
    }

    async fn snapshot_of(&self, index: u64, file: Vec<u8>) -> SnapshotFile {
        let bytes = file.len() as u64;
        self.archive.put_snapshot(self.cluster, at(index), "id", bytes, Cursor::new(file)).await.unwrap()
    }

    async fn timeline(&self) -> Timeline {
        self.archive.timeline(self.cluster).await.unwrap()
    }

    async fn ranges(&self) -> Vec<(u64, u64)> {
        self.timeline().await.ranges().iter().map(|range| (range.first.index, range.last.index)).collect()
    }

    async fn read(&self, first: u64, last: u64) -> Result<Vec<Entry>, Error> {
        let mut reader = self.archive.read_log(&self.timeline().await, first, last);
        let mut entries = Vec::new();
        while let Some(segment) = reader.next().await? {
            entries.extend(segment.entries);
        }
        Ok(entries)
    }

    async fn read_snapshot(&self, snapshot: &SnapshotFile) -> Result<Vec<u8>, Error> {
        let mut reader = self.archive.read_snapshot(&self.timeline().await, snapshot);
        let mut file = Vec::new();
        while let Some(part) = reader.next().await? {
            file.extend_from_slice(&part);
        }
        Ok(file)
    }

    fn path(&self, name: impl ToString) -> PathBuf {
        self.archive.location().directory().unwrap().join(self.cluster.to_string()).join(name.to_string())
    }
}

#[track_caller]
fn file_error<T>(result: Result<T, Error>) -> FileError {
    match result.err() {
        Some(Error::File(error)) => *error,
        other => panic!("expected a defective file: {other:?}"),
    }
}

//! The plain values of the API. Times are cluster time, in milliseconds since the Unix epoch.

use std::fmt;

use bytes::Bytes;

use crate::ClusterId;
use crate::format::Name;

/// Parses the name of a cluster's directory, which has only one spelling.
pub(crate) fn cluster_of_directory(name: &str) -> Option<ClusterId> {
    name.parse().ok().filter(|id: &ClusterId| id.to_string() == name)
}

/// A committed entry of the Raft log.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its position in the log.
    pub index: u64,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// The node id of that leader.
    pub leader: u64,
    /// Its timestamp, or 0 if it has none.
    pub time_ms: i64,
    /// Its kind, as the node's log stores it.
    pub kind: u8,
    /// Its payload.
    pub data: Bytes,
}

// The payload may hold a password.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Entry { index, term, leader, time_ms, kind, data } = self;
        write!(f, "Entry(T{term}-N{leader}.{index} at {time_ms}, kind {kind}, {} bytes)", data.len())
    }
}

/// The digest of the state after an entry, as the cluster computed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest {
    /// The entry.
    pub index: u64,
    /// The digest.
    pub digest: u64,
}

/// The state after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    /// The entry.
    pub index: u64,
    /// The cluster time at that entry.
    pub time_ms: i64,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (entry {})", format_time(self.time_ms), self.index)
    }
}

/// Entries that the cluster purged before it could archive them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gap {
    /// The first of them.
    pub first: u64,
    /// The last of them.
    pub last: u64,
}

/// The origin of a restored cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parent {
    /// The cluster that was restored.
    pub cluster: ClusterId,
    /// The moment to which it was restored.
    pub at: Moment,
}

/// Consecutive moments that can all be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The earliest.
    pub first: Moment,
    /// The latest.
    pub last: Moment,
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.first, self.last)
    }
}

/// The progress of a transfer, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Transferred so far.
    pub done: u64,
    /// The whole size.
    pub total: u64,
}

/// The contents of a log segment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Segment {
    /// Consecutive entries; at least one.
    pub entries: Vec<Entry>,
    /// State digests. They may belong to entries of earlier segments.
    pub digests: Vec<Digest>,
}

/// A log segment in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct SegmentFile {
    /// Its first entry, with its earliest timestamp. Both times are 0 if no entry has a timestamp.
    pub first: Moment,
    /// Its last entry, with its latest timestamp.
    pub last: Moment,
    /// The file's size.
    pub stored_bytes: u64,
}

impl SegmentFile {
    /// Returns the file's path below the cluster's directory.
    #[must_use]
    pub fn name(&self) -> String {
        Name::from(self).to_string()
    }
}

/// A snapshot in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct SnapshotFile {
    /// The state that it holds.
    pub at: Moment,
    /// Distinguishes snapshots of the same entry.
    pub id: u64,
    /// The size of the node's snapshot file.
    pub bytes: u64,
    /// The size of its files in the archive.
    pub stored_bytes: u64,
}

impl SnapshotFile {
    /// Returns the path of its manifest below the cluster's directory.
    #[must_use]
    pub fn name(&self) -> String {
        Name::from(self).to_string()
    }
}

/// Formats a time as RFC 3339 in UTC, with milliseconds.
#[must_use]
pub fn format_time(ms: i64) -> String {
    match jiff::Timestamp::from_millisecond(ms) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => format!("{ms} ms after the Unix epoch"),
    }
}

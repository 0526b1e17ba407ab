//! File names, relative to a cluster's directory.
//!
//! ```text
//! cluster                                  the cluster's creation time and parent
//! log/FIRST-LAST-FROM-TO.log               the entries FIRST..=LAST, with timestamps FROM..=TO
//! snapshots/INDEX-TIME-ID-BYTES.snapshot   a snapshot's manifest, written after its parts
//! parts/INDEX-ID-NUMBER.part               a part of that snapshot, numbered from 0
//! gaps/FIRST-LAST.gap                      entries that were purged before they were archived
//! seen/CLUSTER-NEXT.seen                   when this cluster began, that one had archived no entry from NEXT on
//! ```
//!
//! Indexes have 20 digits, so that names sort in log order. Each name has exactly one spelling.

use std::fmt;

use crate::{ClusterId, Gap, Moment, SegmentFile, SnapshotFile};

pub(crate) const LOG: &str = "log";
pub(crate) const SNAPSHOTS: &str = "snapshots";
pub(crate) const PARTS: &str = "parts";
pub(crate) const GAPS: &str = "gaps";
const SEEN: &str = "seen";
/// The directories in a cluster's directory.
pub(crate) const DIRECTORIES: [&str; 5] = [LOG, SNAPSHOTS, PARTS, GAPS, SEEN];

/// The identity that the parts of one snapshot share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Upload {
    pub index: u64,
    pub id: u64,
}

impl From<&SnapshotFile> for Upload {
    fn from(snapshot: &SnapshotFile) -> Upload {
        Upload { index: snapshot.at.index, id: snapshot.id }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name {
    Cluster,
    Segment { first: Moment, last: Moment },
    Manifest { at: Moment, id: u64, bytes: u64 },
    Part(Upload, u64),
    Gap(Gap),
    Seen { cluster: ClusterId, next: u64 },
}

impl From<&SegmentFile> for Name {
    fn from(segment: &SegmentFile) -> Name {
        Name::Segment { first: segment.first, last: segment.last }
    }
}

impl From<&SnapshotFile> for Name {
    fn from(snapshot: &SnapshotFile) -> Name {
        Name::Manifest { at: snapshot.at, id: snapshot.id, bytes: snapshot.bytes }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Cluster => f.write_str("cluster"),
            Name::Segment { first, last } => {
                write!(
                    f,
                    "{LOG}/{:020}-{:020}-{}-{}.log",
                    first.index, last.index, first.time_ms, last.time_ms
                )
            }
            Name::Manifest { at, id, bytes } => {
                write!(f, "{SNAPSHOTS}/{:020}-{}-{id:016x}-{bytes}.snapshot", at.index, at.time_ms)
            }
            Name::Part(Upload { index, id }, number) => {
                write!(f, "{PARTS}/{index:020}-{id:016x}-{number:06}.part")
            }
            Name::Gap(Gap { first, last }) => write!(f, "{GAPS}/{first:020}-{last:020}.gap"),
            Name::Seen { cluster, next } => write!(f, "{SEEN}/{cluster}-{next:020}.seen"),
        }
    }
}

impl Name {
    /// Parses a name. Every index in the result has a successor, and no range is empty.
    pub(crate) fn parse(text: &str) -> Option<Name> {
        if text == "cluster" {
            return Some(Name::Cluster);
        }
        let (directory, file) = text.split_once('/')?;
        let fields: Vec<_> = file.split_once('.')?.0.splitn(5, '-').collect();
        let number = |text: &str| text.parse::<u64>().ok().filter(|number| *number < u64::MAX);
        let moment =
            |index: &str, time: &str| Some(Moment { index: number(index)?, time_ms: time.parse().ok()? });
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let name = match (directory, &fields[..]) {
            (LOG, [first, last, from, to]) => {
                Name::Segment { first: moment(first, from)?, last: moment(last, to)? }
            }
            (SNAPSHOTS, [index, time, id, bytes]) => {
                Name::Manifest { at: moment(index, time)?, id: hex(id)?, bytes: number(bytes)? }
            }
            (PARTS, [index, id, part]) => {
                Name::Part(Upload { index: number(index)?, id: hex(id)? }, number(part)?)
            }
            (GAPS, [first, last]) => Name::Gap(Gap { first: number(first)?, last: number(last)? }),
            (SEEN, [cluster, next]) => Name::Seen { cluster: cluster.parse().ok()?, next: number(next)? },
            _ => return None,
        };
        let is_empty = match name {
            Name::Segment { first, last } => first.index > last.index || first.time_ms > last.time_ms,
            Name::Manifest { bytes, .. } => bytes == 0,
            Name::Gap(gap) => gap.first > gap.last,
            Name::Cluster | Name::Part(..) | Name::Seen { .. } => false,
        };
        (!is_empty && name.to_string() == text).then_some(name)
    }
}

//! The interface of a source of snapshots and log entries.

use std::fmt;
use std::io::Read;

use anyhow::anyhow;
use quorate_recovery::replay::{Entry, Position};
use quorate_settings::ClusterId;

use crate::failure::Failure;
use crate::format_time;

/// A source of a cluster's history.
///
/// A failure with [`crate::Code::Unavailable`] means that the source could not be reached. Any other means that a
/// file is corrupt or missing, and names it.
pub trait Source {
    /// Returns the source's name for messages.
    fn name(&self) -> String;

    /// Returns the history that was available when the source was opened, oldest first.
    fn spans(&self) -> &[Span];

    /// Opens a snapshot file. A read fails with [`std::io::ErrorKind::InvalidData`] if a file is corrupt or missing.
    fn open_snapshot(&self, span: &Span, snapshot: &Snapshot) -> Result<Box<dyn Read + '_>, Failure>;

    /// Returns a bounded number of consecutive entries, at least the entry `from`. They may extend beyond the span.
    fn read_log(&self, span: &Span, from: u64) -> Result<Vec<Entry>, Failure>;

    /// Describes the other clusters that have a stop, which was found in `cluster`.
    fn alternatives(&self, _stop: Stop, _cluster: ClusterId) -> Option<String> {
        None
    }

    /// Returns the first entry of a cluster whose position needs the cluster's id, because it would otherwise mean a
    /// relative's entry.
    fn first_abandoned(&self, _cluster: ClusterId) -> Option<u64> {
        None
    }

    /// Returns the span that has a stop. Without a stop, returns the latest.
    fn resolve(&self, stop: Option<Stop>) -> Result<(&Span, Stop), Failure> {
        let mut spans = self.spans().iter().rev().filter(|span| span.first_index().is_some());
        let found = spans.find_map(|span| {
            let stop = stop.unwrap_or(Stop::After(span.last));
            (span.starts_before(stop) && span.reaches(stop)).then_some((span, stop))
        });
        found.ok_or_else(|| {
            let spans = self.spans().iter().filter(|span| span.first_index().is_some());
            let spans: Vec<_> = spans.map(Span::to_string).collect();
            match stop.filter(|_| !spans.is_empty()) {
                Some(stop) => {
                    anyhow!("{stop} is not in {}, which covers {}", self.name(), spans.join(", and "))
                }
                None => anyhow!("{} has no snapshot from which to replay", self.name()),
            }
            .into()
        })
    }
}

/// An uninterrupted part of a history: from each of its snapshots, the log continues to the last entry. A gap or a
/// restore starts a new span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The id of the cluster whose log it is.
    pub cluster: ClusterId,
    /// Whether the log starts at entry 0, so that a replay needs no snapshot.
    pub from_empty: bool,
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The index of the last entry.
    pub last: u64,
    /// The cluster time up to which the span is complete.
    pub end_ms: u64,
}

impl Span {
    /// Returns the first entry that can be replayed, or `None` if there is no state to start from.
    pub fn first_index(&self) -> Option<u64> {
        if self.from_empty { Some(0) } else { Some(self.snapshots.first()?.index + 1) }
    }

    /// Returns the snapshots from which a replay reaches a stop.
    pub fn snapshots_before(&self, stop: Stop) -> &[Snapshot] {
        let precedes = |snapshot: &Snapshot| match stop {
            Stop::Time(time_ms) => snapshot.time_ms <= time_ms,
            Stop::After(index) => snapshot.index <= index,
            Stop::Before(position) => snapshot.index < position.index,
        };
        &self.snapshots[..self.snapshots.partition_point(precedes)]
    }

    /// Returns whether the span has a state to start from before a stop.
    pub fn starts_before(&self, stop: Stop) -> bool {
        self.from_empty || !self.snapshots_before(stop).is_empty()
    }

    /// Returns whether the span's log extends to a stop.
    pub fn reaches(&self, stop: Stop) -> bool {
        match stop {
            Stop::Time(time_ms) => time_ms <= self.end_ms,
            Stop::After(index) | Stop::Before(Position { index, .. }) => index <= self.last,
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.snapshots.first().filter(|_| !self.from_empty) {
            Some(first) => write!(f, "{first}")?,
            None => f.write_str("the cluster's start")?,
        }
        write!(f, " to {} (entry {})", format_time(self.end_ms), self.last)
    }
}

/// A snapshot in a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// Its name in the source.
    pub id: String,
    /// The last entry that it includes.
    pub index: u64,
    /// The cluster time of that entry.
    pub time_ms: u64,
    /// The size of the file, or 0 if it is unknown.
    pub bytes: u64,
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (entry {})", format_time(self.time_ms), self.index)
    }
}

/// The point at which a replay stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// Before the first entry with a later cluster time.
    Time(u64),
    /// After this entry.
    After(u64),
    /// Before this request, and after the earlier requests of its entry.
    Before(Position),
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stop::Time(time_ms) => f.write_str(&format_time(*time_ms)),
            Stop::After(index) => write!(f, "entry {index}"),
            Stop::Before(position) => write!(f, "position {position}"),
        }
    }
}

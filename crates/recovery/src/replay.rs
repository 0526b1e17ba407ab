//! The replay engine: the node's state machine, driven by a tool instead of Raft.
//!
//! A [`Replay`] starts empty or from a snapshot, and applies committed entries. An [`Observer`] sees each write and the
//! keys that it changed. Restore, undo, history, verify and recover are built on it.
//!
//! Invariant: after the same entry, the state equals that of every node, with or without an observer. Every call
//! blocks, so a serving node never replays.

use std::fmt;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{Flag, StateDecoder};
use quorate_keyspace::Millis;
use quorate_raft_types::{Committed, Members, Payload, membership};
use quorate_settings::ClusterId;
use quorate_storage::{Disk, EntryKind, Manifest, RealDisk, SnapshotReader, SnapshotStore, SnapshotStream};
pub use quorate_storage::{Entry, LogId};

use crate::backup::{Contents, Counts, contents};
use quorate_machine::level::LEVEL;
use quorate_machine::log::batch::{BatchItem, BatchRequest, EntryData};
use quorate_machine::state::machine::{HeadError, Replicated, decode_head, encode_head};

mod data;
mod frontend;
mod observer;
mod rewind;
#[cfg(test)]
mod tests;

pub use self::data::{Data, Dataset, Key};
use self::frontend::{ReplayFrontend, ScriptCalls};
pub use self::observer::{Call, Cause, Observer, OwnedCall, Step};

/// Bytes of a log that are read at once.
pub(crate) const READ_BYTES_MAX: usize = 4 << 20;

/// The position of a request in the log. A transaction is one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The entry's index.
    pub index: u64,
    /// The number of requests that precede it in the entry.
    pub request: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.request)
    }
}

/// Why a replay cannot start or continue.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// A snapshot is unreadable or corrupt, or cannot be written.
    #[error(transparent)]
    Storage(#[from] quorate_storage::Error),
    /// A snapshot's checksums are valid, but its contents cannot be decoded.
    #[error("cannot decode {name}: {source}")]
    Snapshot {
        /// The snapshot.
        name: String,
        /// The decoding error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// An entry cannot be decoded.
    #[error("cannot apply entry {index}: {source}")]
    Entry {
        /// Its index.
        index: u64,
        /// The decoding error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Another entry was given than the next one.
    #[error("entry {0} is missing")]
    Missing(u64),
    /// This entry was applied only in part, so no other can follow it.
    #[error("cannot continue the replay: it has stopped inside entry {0}")]
    Stopped(u64),
    /// The cluster ran a newer version.
    #[error(
        "the data has feature level {0}, but this binary supports only up to {LEVEL}; use a newer binary"
    )]
    FeatureLevel(u32),
}

/// The replicated state at some point of a log.
#[derive(Debug)]
pub struct Replay {
    replicated: Replicated,
    last: Option<LogId>,
    /// The last membership, as a snapshot's manifest stores it.
    membership: Bytes,
    /// The entry that was applied only in part.
    stopped_in: Option<u64>,
    script_calls: ScriptCalls,
}

impl Replay {
    /// Returns the state before entry 0.
    #[must_use]
    pub fn empty() -> Replay {
        Replay {
            replicated: Replicated::new(),
            last: None,
            membership: Bytes::new(),
            stopped_in: None,
            script_calls: ScriptCalls::default(),
        }
    }

    /// Loads a snapshot file from a stream, and verifies all its checksums. `name` appears in errors.
    ///
    /// # Errors
    /// The snapshot is unreadable, corrupt or too new.
    pub fn load(name: &str, file: &mut dyn Read) -> Result<Replay, ReplayError> {
        let mut stream = SnapshotStream::open(name, file)?;
        let replicated = decode(name, || stream.next_block())?;
        Replay::at(name, replicated, &stream.finish()?.manifest)
    }

    /// Loads a snapshot that has been verified.
    pub(crate) fn from_file(mut file: SnapshotReader) -> Result<Replay, ReplayError> {
        let name = format!("snapshot {}", file.info().id);
        let replicated = decode(&name, || file.next_block())?;
        Replay::at(&name, replicated, &file.info().manifest)
    }

    fn at(name: &str, mut replicated: Replicated, manifest: &Manifest) -> Result<Replay, ReplayError> {
        // The memory ceiling depends on the voters, and with it the outcome of later entries.
        let (_, members) =
            membership::decode_stored(&manifest.membership).map_err(|error| invalid(name, error))?;
        replicated.set_members(&members);
        Ok(Replay {
            replicated,
            last: manifest.last_log_id,
            membership: manifest.membership.clone(),
            ..Replay::empty()
        })
    }

    /// Returns the last applied entry.
    #[must_use]
    pub fn last(&self) -> Option<LogId> {
        self.last
    }

    /// Returns the index of the entry to apply next.
    #[must_use]
    pub fn next_index(&self) -> u64 {
        self.last.map_or(0, |last| last.index.saturating_add(1))
    }

    /// Returns the cluster time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.data().time_ms()
    }

    /// Returns the keys.
    #[must_use]
    pub fn data(&self) -> Data<'_> {
        Data(&self.replicated.state)
    }

    /// Returns the last membership.
    #[must_use]
    pub fn members(&self) -> Members {
        membership::decode_stored(&self.membership).map(|(_, members)| members).unwrap_or_default()
    }

    /// Returns the cluster's feature level.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.replicated.level
    }

    pub(crate) fn into_replicated(self) -> Replicated {
        self.replicated
    }

    /// Counts the keys and users.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts::of(&self.replicated.state)
    }

    /// Computes the digest that the nodes compute at a state check. It reads all data.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.replicated.state.digest()
    }

    /// Applies the next entry.
    ///
    /// # Errors
    /// The entry is not the next one, is malformed, or needs a newer binary.
    pub fn apply(&mut self, entry: &Entry, observer: Option<&mut dyn Observer>) -> Result<(), ReplayError> {
        self.apply_requests(entry, u32::MAX, observer)
    }

    /// Applies the entries before `end`. `read` returns the first entries of a range, within a number of bytes.
    pub(crate) fn apply_log(
        &mut self,
        end: u64,
        read: impl Fn(Range<u64>, usize) -> Result<Vec<Entry>, quorate_storage::Error>,
        mut observer: Option<&mut dyn Observer>,
    ) -> Result<(), ReplayError> {
        while self.next_index() < end {
            let entries = read(self.next_index()..end, READ_BYTES_MAX)?;
            if entries.is_empty() {
                return Err(ReplayError::Missing(self.next_index()));
            }
            for entry in &entries {
                self.apply(entry, observer.as_mut().map(|observer| &mut **observer as &mut dyn Observer))?;
            }
        }
        Ok(())
    }

    /// Applies the next entry as if it held only its first `requests` requests. No entry can follow.
    ///
    /// # Errors
    /// As for [`Replay::apply`].
    pub fn apply_first(&mut self, entry: &Entry, requests: u32) -> Result<(), ReplayError> {
        self.apply_requests(entry, requests, None)?;
        self.stopped_in = Some(entry.id.index);
        Ok(())
    }

    fn apply_requests(
        &mut self,
        entry: &Entry,
        requests_max: u32,
        observer: Option<&mut dyn Observer>,
    ) -> Result<(), ReplayError> {
        let index = entry.id.index;
        if let Some(index) = self.stopped_in {
            return Err(ReplayError::Stopped(index));
        }
        if index != self.next_index() {
            return Err(ReplayError::Missing(self.next_index()));
        }
        let Committed { id, payload } = entry.clone().try_into().map_err(|error| malformed(index, error))?;
        let mut frontend = ReplayFrontend::new(index, &self.replicated.state, observer, &self.script_calls);
        match payload {
            Payload::Blank => {}
            Payload::Members(members) => {
                self.replicated.apply_members(index, &members, &mut frontend);
                self.membership = membership::encode_stored(Some(id), &members).into();
            }
            Payload::Data(data) => {
                let mut data = EntryData::decode(&data).map_err(|error| malformed(index, error))?;
                match &mut data {
                    EntryData::Level(_, level) => check_level(*level)?,
                    EntryData::Batch { requests, .. } => requests.truncate(requests_max),
                    _ => {}
                }
                if let Err(error) = self.replicated.apply(index, data, &mut frontend) {
                    self.stopped_in = Some(index);
                    return Err(malformed(index, error));
                }
            }
        }
        self.last = Some(id);
        Ok(())
    }

    /// Moves cluster time back to `time_ms`, and every expiry by as much. The result is only good for a new cluster.
    pub(crate) fn rewind(&mut self, time_ms: u64) {
        rewind::rewind(&mut self.replicated.state, Millis(time_ms.try_into().unwrap_or(i64::MAX)));
    }

    /// Makes the backup file name the cluster that the state comes from.
    pub(crate) fn set_parent(&mut self, cluster: ClusterId) {
        if let Ok((id, mut members)) = membership::decode_stored(&self.membership) {
            crate::lineage::set_parent(&mut members, cluster);
            self.membership = membership::encode_stored(id, &members).into();
        }
    }

    /// Writes the state as a backup file below the directory `scratch`, and returns the file's path.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, scratch: &Path) -> Result<(PathBuf, Contents), ReplayError> {
        let disk = RealDisk::new(scratch).map_err(|source| quorate_storage::Error::Io {
            action: "make",
            path: scratch.display().to_string(),
            source,
        })?;
        let (name, contents) = self.save_on(Arc::new(disk))?;
        Ok((scratch.join(name), contents))
    }

    /// Writes the state as a backup file on a disk, and returns the file's path there.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save_on(&self, disk: Arc<dyn Disk>) -> Result<(String, Contents), ReplayError> {
        let mut writer = SnapshotStore::open(disk)?.create()?;
        writer.write_block(&encode_head(&self.replicated))?;
        for block in self.replicated.state.capture().encode() {
            writer.write_block(&block)?;
        }
        let info = writer.finish(self.last, self.membership.clone(), self.time_ms())?;
        Ok((format!("snapshots/{}.snap", info.id), contents(&info, Some(&self.replicated.state))))
    }
}

/// Returns an entry's cluster time. Blank entries and membership entries have none.
#[must_use]
pub fn entry_time_ms(entry: &Entry) -> Option<u64> {
    Some(entry_data(entry)?.timestamp().time.0.unsigned_abs())
}

/// Returns whether the nodes computed their state digest after this entry.
#[must_use]
pub fn is_state_check(entry: &Entry) -> bool {
    matches!(entry_data(entry), Some(EntryData::Check(_)))
}

/// Returns false if the entry cannot flush a database. Only a replay shows whether it does.
#[must_use]
pub fn may_flush(entry: &Entry) -> bool {
    let Some(EntryData::Batch { mut requests, .. }) = entry_data(entry) else { return false };
    let may_flush = |request: &BatchRequest<'_>| {
        request.command.is_some_and(|command| {
            command.runs_script || command.flags.has(Flag::Write) && command.keys.is_empty()
        })
    };
    requests.any(|item| match item {
        Ok(BatchItem::Request(request, _)) => may_flush(&request),
        Ok(BatchItem::Transaction { requests, .. }) => requests.iter().any(may_flush),
        _ => false,
    })
}

pub(crate) fn entry_data(entry: &Entry) -> Option<EntryData<'_>> {
    (entry.kind == u8::from(EntryKind::Batch)).then(|| EntryData::decode(&entry.payload).ok()).flatten()
}

/// Decodes the blocks of a snapshot.
fn decode(
    name: &str,
    mut next_block: impl FnMut() -> Result<Option<Bytes>, quorate_storage::Error>,
) -> Result<Replicated, ReplayError> {
    let head = next_block()?.ok_or_else(|| invalid(name, "the snapshot is empty"))?;
    let mut replicated = decode_head(&head).map_err(|error| match error {
        HeadError::FeatureLevel(level) => ReplayError::FeatureLevel(level),
        HeadError::Format(_) | HeadError::Corrupt => invalid(name, error),
    })?;
    let mut decoder = StateDecoder::new();
    while let Some(block) = next_block()? {
        decoder.push(&block).map_err(|error| invalid(name, error))?;
    }
    replicated.state = decoder.finish().map_err(|error| invalid(name, error))?;
    replicated.state.feature_level = replicated.level;
    Ok(replicated)
}

fn check_level(level: u32) -> Result<(), ReplayError> {
    if level <= LEVEL { Ok(()) } else { Err(ReplayError::FeatureLevel(level)) }
}

fn invalid(name: &str, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ReplayError {
    ReplayError::Snapshot { name: name.to_owned(), source: error.into() }
}

fn malformed(index: u64, error: impl std::error::Error + Send + Sync + 'static) -> ReplayError {
    ReplayError::Entry { index, source: Box::new(error) }
}

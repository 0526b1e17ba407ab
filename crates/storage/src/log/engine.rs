//! The interface between the log and its disk format.
//!
//! An engine stores commit groups and reads entries. The log handles ordering, caching, callbacks and poisoning.

use std::{ops::Range, sync::Arc};

use super::{
    Executor, LogEngineKind, LogOptions,
    segments::{self, Segments},
    sled_engine::{self, SledEngine},
    space::Allocator,
    view::LogView,
};
use crate::{
    disk::Disk,
    error::Error,
    id::{Entry, LogId, Vote},
};

/// One change of the log, as an engine stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// Appends an entry.
    Entry(Entry),
    /// The vote.
    Vote(Vote),
    /// The committed position.
    Committed(LogId),
    /// Removes the entries after this position.
    Truncate(Option<LogId>),
    /// Removes the entries up to this position.
    Purge(LogId),
}

/// A durable store of records, with a single writer thread.
pub(crate) trait LogEngine: Send {
    /// Writes and fsyncs one commit group. After a crash, all of its records are recovered or none.
    ///
    /// # Errors
    /// [`Error::DiskFull`]: nothing was written and the engine is unchanged. After any other error the state on disk is
    /// unknown, and the caller must not write again.
    fn write(&mut self, commit_group: &[&Record]) -> Result<(), Error>;
    /// The reading side.
    fn reader(&self) -> Arc<dyn LogReader>;
    /// The free-space accounting.
    fn allocator(&self) -> Arc<dyn Allocator>;
}

/// Reads entries from any thread, concurrently with the writer.
pub(crate) trait LogReader: Send + Sync {
    /// Reads the entries of `range`, which must be durable. Stops at `bytes_max`, but not before the first entry.
    /// Entries that are purged concurrently may be missing from the front.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Error>;
    /// Returns a file of the log that was deleted, moved or replaced while the log needs it.
    fn missing_file(&self, disk: &dyn Disk) -> Option<String>;
}

/// The state that an engine recovered.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    pub(crate) view: LogView,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) is_new: bool,
}

/// Opens the engine of `kind`. Fails if the other engine has a log here: a new empty log would be mistaken for the
/// node's.
pub(crate) fn open(
    disk: &Arc<dyn Disk>,
    options: &LogOptions,
    kind: LogEngineKind,
    executor: Executor,
) -> Result<(Box<dyn LogEngine>, Recovery), Error> {
    match kind {
        LogEngineKind::Segments => {
            if disk.folder().is_some_and(|dir| dir.join(sled_engine::DIR).exists()) {
                return Err(Error::OtherEngine { folder: sled_engine::DIR });
            }
            let (engine, recovery) = Segments::open(disk, options, executor)?;
            Ok((Box::new(engine), recovery))
        }
        LogEngineKind::Sled => {
            let dir = disk.folder().ok_or(Error::Unsupported("the sled engine on a simulated disk"))?;
            if segments::exist(disk.as_ref())? {
                return Err(Error::OtherEngine { folder: segments::DIR });
            }
            let (engine, recovery) = SledEngine::open(disk, dir)?;
            Ok((Box::new(engine), recovery))
        }
    }
}

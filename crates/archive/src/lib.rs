//! The archive of continuous backups: snapshots and the log between them, in a directory or an S3-compatible bucket.
//!
//! ```text
//! leader ──► Archive::put_segment, put_snapshot, prune ──► store ──► Archive::catalog ──► Plan ──► readers
//! ```
//!
//! The crate knows neither Raft nor Redis: entries and snapshots are opaque bytes. `docs/formats.md` specifies the
//! files.
//!
//! Invariants:
//! - A file is written atomically, and its name determines its contents. Only committed entries are archived, so two
//!   leaders may upload at the same time without coordination.
//! - File names hold everything that planning needs. There is no index that could disagree with the files.
//! - A cluster writes and deletes only below its own id, or that of its current [branch](Head). Every file names that
//!   id inside.
//!
//! All futures need a tokio runtime, and may be dropped at any time. Compression and file I/O run on blocking threads.

mod archive;
mod branch;
mod catalog;
mod emptiness;
mod error;
mod format;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod location;
mod model;
mod read;
mod retention;
mod store;
#[cfg(test)]
mod tests;
mod timeline;
mod uptime;
mod write;

use quorate_settings::ClusterId;

pub use self::archive::Archive;
pub use self::branch::{Branches, Head};
pub use self::catalog::Catalog;
pub use self::error::{Defect, Error, FileError};
pub use self::format::FORMAT_VERSION;
pub use self::location::{Credentials, Location, Options};
pub use self::model::{
    Digest, Entry, Gap, Moment, Parent, Progress, Range, Segment, SegmentFile, SnapshotFile, format_time,
};
pub use self::read::{LogReader, SnapshotReader};
pub use self::retention::Pruned;
pub use self::store::{Object, Objects};
pub use self::timeline::{Plan, Target, Timeline};
pub use self::uptime::ENTRY_INTERVAL_MS_MAX;
pub use self::write::{
    End, SEGMENT_BYTES_TARGET, segment_bytes_within, segment_upload_bytes, snapshot_upload_bytes,
};

/// Returns a task's result, or resumes its panic.
async fn joined<T>(result: Result<T, tokio::task::JoinError>) -> T {
    match result.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and is about to drop the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

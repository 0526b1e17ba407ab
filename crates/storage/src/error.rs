//! The crate's error type. Callers decide how to react by [`Error::kind`], never by the message.

use std::io;

/// A storage error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file, relative to the data directory.
        path: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The disk is full. Nothing was written, and the call may succeed once space is free.
    #[error("not enough disk space for {what}{}", if *.needed_bytes > 0 { format!(" ({} bytes needed)", .needed_bytes) } else { String::new() })]
    DiskFull {
        /// The item that did not fit.
        what: &'static str,
        /// The space needed; 0 if unknown.
        needed_bytes: u64,
    },
    /// An earlier write or fsync failed, so the state on disk is unknown until recovery at the next start.
    #[error("the log is unusable until a restart because of an earlier failure: {reason}")]
    Poisoned {
        /// The first failure.
        reason: String,
    },
    /// Stored data is corrupt.
    #[error("{file} is corrupt at byte {offset}: {reason}")]
    Corrupt {
        /// The file, relative to the data directory. For a log segment, its name holds the segment's number.
        file: String,
        /// Where the corruption was detected.
        offset: u64,
        /// A description of the corruption.
        reason: String,
    },
    /// A file given by the user is of the wrong type.
    #[error("{file} is not a {expected}")]
    Foreign {
        /// The path as given.
        file: String,
        /// The expected type.
        expected: &'static str,
    },
    /// A file was written by a version that this one cannot read.
    #[error(
        "{file} has format version {found}, but this binary supports up to {supported}; use a newer binary"
    )]
    Version {
        /// The file, relative to the data directory.
        file: String,
        /// Its version.
        found: u32,
        /// The newest one we read.
        supported: u32,
    },
    /// Another process uses the data directory.
    #[error("the data directory is in use{}", .holder.map(|pid| format!(" by process {pid}")).unwrap_or_default())]
    Locked {
        /// The holder's process id, where it can be read.
        holder: Option<u32>,
    },
    /// The data directory belongs to another node or cluster than the one configured.
    #[error("the data directory belongs to {found}, not to {expected}")]
    Identity {
        /// The configured identity.
        expected: String,
        /// The identity in the directory.
        found: String,
    },
    /// The existing log was written by a different engine than the configured one.
    #[error(
        "the data directory has its log in {folder}/, written by another log engine; restore the previous \
         log-engine setting. To switch engines, check with quorate doctor that the other nodes have a quorum, and \
         then move the data directory away"
    )]
    OtherEngine {
        /// The directory of that log.
        folder: &'static str,
    },
    /// Appended entries do not follow the log's last entry.
    #[error("cannot append entry {found}: expected index {expected}")]
    NotContiguous {
        /// The next index of the log.
        expected: u64,
        /// The index of the appended entry.
        found: u64,
    },
    /// One item is larger than the format can hold.
    #[error("{what} of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// The item that is too large.
        what: &'static str,
        /// Its size.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// The log was closed.
    #[error("the log is closed")]
    Closed,
    /// The named item does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// The combination of options is not supported.
    #[error("not supported: {0}")]
    Unsupported(&'static str),
    /// The embedded database of the ledger failed.
    #[error("ledger database: {0}")]
    Sled(#[from] sled::Error),
}

/// How to react to an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Reject writes, keep serving reads, and retry when space is free.
    DiskFull,
    /// The caller's mistake: nothing was changed.
    Misuse,
    /// Startup must fail until the operator fixes the configuration.
    Setup,
    /// Stored data is corrupt: the node must not vote, and must be reinstalled.
    Corrupt,
    /// Stop the process. Recovery at the next start determines the state on disk.
    Fault,
}

impl Error {
    /// Returns how the caller should react.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::DiskFull { .. } => ErrorKind::DiskFull,
            Self::NotContiguous { .. }
            | Self::TooLarge { .. }
            | Self::Closed
            | Self::Foreign { .. }
            | Self::NotFound(_) => ErrorKind::Misuse,
            Self::Locked { .. }
            | Self::Identity { .. }
            | Self::OtherEngine { .. }
            | Self::Unsupported(_)
            | Self::Version { .. } => ErrorKind::Setup,
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Io { .. } | Self::Poisoned { .. } | Self::Sled(_) => ErrorKind::Fault,
        }
    }

    /// Returns whether a file or directory that the operation needed does not exist.
    #[must_use]
    pub fn is_missing_file(&self) -> bool {
        matches!(self, Self::Io { source, .. } if crate::disk::is_missing(source))
    }

    pub(crate) fn io(action: &'static str, path: impl Into<String>, source: io::Error) -> Self {
        if source.kind() == io::ErrorKind::StorageFull || source.kind() == io::ErrorKind::QuotaExceeded {
            return Self::DiskFull { what: action, needed_bytes: 0 };
        }
        Self::Io { action, path: path.into(), source }
    }

    pub(crate) fn corrupt(file: impl Into<String>, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { file: file.into(), offset, reason: reason.into() }
    }
}

//! Errors. Each message is complete for a user, includes its cause, and holds no credentials.

use std::path::PathBuf;
use std::{fmt, io};

use crate::{ClusterId, FORMAT_VERSION, Moment, Range, Target};

/// Why an operation on an archive failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The location has no archive, and is not provably empty.
    #[error("{location} holds no backup in the format of an archive: {found}")]
    NotEmpty {
        /// The location.
        location: String,
        /// What it has instead, and what was expected.
        found: String,
    },
    /// The location, endpoint or region is malformed.
    #[error("invalid archive location: {reason}")]
    Location {
        /// The defect, and what was expected.
        reason: String,
    },
    /// The S3 credentials are absent or unusable.
    #[error("cannot load the S3 credentials: {reason}")]
    Credentials {
        /// The defect, and what was expected.
        reason: String,
    },
    /// The CA certificates are unusable.
    #[error("cannot load the CA certificates for S3: {0}")]
    Tls(quorate_tls::Error),
    /// The store is unreachable or rejects the request, or the bucket or directory does not exist.
    #[error("cannot {action} {path}: {reason}")]
    Store {
        /// The operation, as a verb.
        action: &'static str,
        /// The path or URL.
        path: String,
        /// The store's error.
        reason: String,
    },
    /// The caller's file cannot be read or written.
    #[error("cannot {action} {}: {error}", path.display())]
    Local {
        /// The operation, as a verb.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// An argument is invalid.
    #[error("{reason}")]
    Input {
        /// The defect, and what was expected.
        reason: String,
    },
    /// A file of the archive is missing or unusable.
    #[error("{0}")]
    File(Box<FileError>),
    /// Nothing has been archived.
    #[error("{location} holds no backup")]
    Empty {
        /// The archive, or a cluster's directory in it.
        location: String,
    },
    /// Several clusters could be meant.
    #[error(
        "{location} holds the backups of several clusters; select one by its id: {}",
        list(clusters.iter())
    )]
    Ambiguous {
        /// The archive.
        location: String,
        /// A description of each cluster in the archive.
        clusters: Vec<String>,
    },
    /// The archive has no cluster with the given id.
    #[error("{location} holds no backup of cluster {cluster}; it has: {}", list(clusters.iter()))]
    UnknownCluster {
        /// The archive.
        location: String,
        /// The given id.
        cluster: ClusterId,
        /// A description of each cluster in the archive.
        clusters: Vec<String>,
    },
    /// The target is before the archive's start, after its end, or in a gap.
    #[error("cannot restore {target} of cluster {cluster}; restorable: {}", list(ranges.iter()))]
    NotRestorable {
        /// The cluster.
        cluster: ClusterId,
        /// The target.
        target: Target,
        /// The cluster's restorable ranges.
        ranges: Vec<Range>,
    },
}

impl Error {
    /// Returns whether the same call may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Store { .. })
    }
}

/// A missing or unusable file, and the moments that remain restorable.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileError {
    /// The file's path or URL. A `*` stands for the part of a missing file's name that is unknown.
    pub file: String,
    /// The defect.
    pub defect: Defect,
    /// The latest restorable moment before the moments that are lost with the file.
    pub before: Option<Moment>,
    /// The latest moment that is restorable without the file.
    pub latest: Option<Moment>,
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}; ", self.file, self.defect)?;
        match (self.before, self.latest) {
            (_, None) => write!(f, "no moment can be restored without it"),
            (Some(before), Some(latest)) if before != latest => write!(
                f,
                "the latest restorable moment before this file is {before}, and the latest of all is {latest}"
            ),
            (_, Some(latest)) => write!(f, "the latest restorable moment is {latest}"),
        }
    }
}

/// What is wrong with a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Defect {
    /// It does not exist.
    #[error("is missing")]
    Missing,
    /// Retention has deleted it since the listing. The oldest snapshot is now that of this entry.
    #[error("has expired since it was listed")]
    Expired(u64),
    /// It is shorter than it was written.
    #[error("is truncated: it has {bytes} bytes, expected at least {expected}")]
    Truncated {
        /// Its size.
        bytes: u64,
        /// The size that its header states, or the size of a header.
        expected: u64,
    },
    /// A checksum or its structure is wrong.
    #[error("is corrupt: {0}")]
    Corrupt(&'static str),
    /// A newer version wrote it.
    #[error("has format version {0}, but this binary supports up to {FORMAT_VERSION}: use a newer binary")]
    Version(u32),
    /// It was copied from another cluster's directory.
    #[error("belongs to another cluster, {0}")]
    OtherCluster(ClusterId),
}

fn list(items: impl Iterator<Item = impl fmt::Display>) -> String {
    let items: Vec<_> = items.map(|item| item.to_string()).collect();
    if items.is_empty() { "nothing".to_owned() } else { items.join(", ") }
}

//! The error type of imports and exports.

use crate::rejection::Rejection;
use std::io;

/// A failed import or export. The text is for users, and includes the remedy if there is one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The input is corrupt, or is not a Redis file.
    #[error("byte {offset}: {what}")]
    Corrupt {
        /// Where in the file.
        offset: u64,
        /// A description of the problem.
        what: String,
    },
    /// The file has another format, which the text names.
    #[error("{0}")]
    WrongFormat(String),
    /// The input uses a feature that the import does not support.
    #[error("byte {offset}: {what} cannot be imported")]
    Unsupported {
        /// Where in the file.
        offset: u64,
        /// A description of the item.
        what: String,
    },
    /// Keys have types that Quorate lacks, which the text names.
    #[error("{0}. Quorate does not support this data type; use --skip-unsupported to import the other keys")]
    UnsupportedType(String),
    /// The data does not fit the target or the options; the text says why and what to do.
    #[error("{0}")]
    Unimportable(String),
    /// A server lacks a feature or is in a state that the work needs; the text says which, and what to do.
    #[error("{0}")]
    Incompatible(String),
    /// A file operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The file and the operation.
        what: String,
        /// Why.
        source: io::Error,
    },
    /// A connection could not be made, or broke.
    #[error("{what}: {source}")]
    Lost {
        /// The server and the operation.
        what: String,
        /// Why.
        source: io::Error,
    },
    /// A server sent an invalid or unexpected reply.
    #[error("unexpected reply from {who}: {what}")]
    Protocol {
        /// Which server.
        who: String,
        /// The problem with the reply.
        what: String,
    },
    /// A server sent an error reply.
    #[error("{who} rejected {request}: {text}")]
    Rejected {
        /// Which server.
        who: String,
        /// The request's name, and the key's where it has one.
        request: String,
        /// The error reply.
        text: String,
    },
    /// The source rejects replication.
    #[error(
        "{who} rejected PSYNC ({text}). Many managed servers do not allow replication; use --by-scan instead"
    )]
    PsyncRejected {
        /// Which server.
        who: String,
        /// The error reply.
        text: String,
    },
    /// A key already exists in the target and may not be replaced.
    #[error(
        "{0} already exists in the target; use --on-conflict replace to overwrite it, or --on-conflict skip to \
             keep it"
    )]
    Conflict(String),
    /// The import needs an empty target.
    #[error("{0}")]
    NotEmpty(String),
    /// The target differs, or would differ, from the source.
    #[error("{0}")]
    Diverged(String),
    /// The observer interrupted the work.
    #[error("interrupted by a signal before the import was complete")]
    Interrupted,
    /// An address or an option is invalid.
    #[error("{0}")]
    Usage(String),
}

impl Error {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let what = what.into();
        move |source| Error::Io { what, source }
    }

    pub(crate) fn lost(what: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let what = what.into();
        move |source| Error::Lost { what, source }
    }

    /// Whether a connection failed, so that reconnecting may help.
    pub fn is_broken_connection(&self) -> bool {
        matches!(self, Error::Lost { .. })
    }

    /// Whether a retry may succeed: a connection failed, or a server is not ready.
    pub fn is_transient(&self) -> bool {
        self.is_broken_connection() || matches!(self.rejection(), Some(Rejection::NotReady | Rejection::Busy))
    }

    /// Classifies the error reply, if this is one.
    pub(crate) fn rejection(&self) -> Option<Rejection> {
        match self {
            Error::Rejected { text, .. } => Some(Rejection::of(text.as_bytes())),
            _ => None,
        }
    }
}

/// Turns a lasting rejection into `None`, for a command that a server may lack or forbid.
pub(crate) fn unless_rejected<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error @ Error::Rejected { .. }) if !error.is_transient() => Ok(None),
        result => result.map(Some),
    }
}

/// As [`unless_rejected`], and also for a transient rejection.
pub(crate) fn if_accepted<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Rejected { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Quotes and escapes bytes for a message, truncating long ones.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    const BYTES_MAX: usize = 80;
    let (bytes, cut) = if bytes.len() > BYTES_MAX { (&bytes[..BYTES_MAX], "…") } else { (bytes, "") };
    format!("'{}{cut}'", bytes.escape_ascii())
}

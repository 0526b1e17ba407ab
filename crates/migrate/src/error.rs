//! Why data could not be moved.

use crate::rejection::Rejection;
use std::io;

/// Why data could not be moved. Its text is for people, and says what to do where there is a choice.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The bytes are no file of Redis, or are damaged.
    #[error("byte {offset}: {what}")]
    Corrupt {
        /// Where in the file.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// A file is of another kind than those that are read; the text names it.
    #[error("{0}")]
    WrongFormat(String),
    /// Something that exists and is not read.
    #[error("byte {offset}: {what} cannot be imported")]
    Unsupported {
        /// Where in the file.
        offset: u64,
        /// What it is.
        what: String,
    },
    /// Keys of types that do not exist here, which the text names.
    #[error("{0}. Quorate does not support this data type; use --skip-unsupported to import the other keys")]
    UnsupportedType(String),
    /// The data does not fit the target or the options; the text says why and what to do.
    #[error("{0}")]
    Unimportable(String),
    /// A file failed.
    #[error("{what}: {source}")]
    Io {
        /// Which, and during what.
        what: String,
        /// Why.
        source: io::Error,
    },
    /// A connection could not be made, or broke.
    #[error("{what}: {source}")]
    Lost {
        /// To whom, and during what.
        what: String,
        /// Why.
        source: io::Error,
    },
    /// A server answered something that nobody understands.
    #[error("unexpected reply from {who}: {what}")]
    Protocol {
        /// Which server.
        who: String,
        /// What it said.
        what: String,
    },
    /// A server refused.
    #[error("{who} rejected {request}: {text}")]
    Rejected {
        /// Which server.
        who: String,
        /// The request's name, and the key's where it has one.
        request: String,
        /// The error reply.
        text: String,
    },
    /// A server refuses to feed a replica.
    #[error(
        "{who} rejected PSYNC ({text}). Many managed servers do not allow replication; use --by-scan instead"
    )]
    PsyncRejected {
        /// Which server.
        who: String,
        /// The error reply.
        text: String,
    },
    /// A key is there already, and is not to be replaced.
    #[error(
        "{0} already exists in the target; use --on-conflict replace to overwrite it, or --on-conflict skip to \
             keep it"
    )]
    Conflict(String),
    /// The target holds data, and the source cannot be laid over it.
    #[error("{0}")]
    NotEmpty(String),
    /// Both sides are not the same in the end.
    #[error("{0}")]
    Diverged(String),
    /// The observer of the work has ended it.
    #[error("interrupted by a signal before the import was complete")]
    Interrupted,
    /// An address, or a wish that cannot be met.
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

    /// Whether a connection broke, so that another one may do.
    pub fn is_broken_connection(&self) -> bool {
        matches!(self, Error::Lost { .. })
    }

    /// Whether the same may go well a little later: a connection broke, or a server is not ready.
    pub fn is_transient(&self) -> bool {
        self.is_broken_connection() || matches!(self.rejection(), Some(Rejection::NotReady | Rejection::Busy))
    }

    /// What a server has refused for, if one has.
    pub(crate) fn rejection(&self) -> Option<Rejection> {
        match self {
            Error::Rejected { text, .. } => Some(Rejection::of(text.as_bytes())),
            _ => None,
        }
    }
}

/// Bytes as people can read them, cut where they are long.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    const BYTES_MAX: usize = 80;
    let (bytes, cut) = if bytes.len() > BYTES_MAX { (&bytes[..BYTES_MAX], "…") } else { (bytes, "") };
    format!("'{}{cut}'", bytes.escape_ascii())
}

//! Command errors, with Redis' messages. `Display` gives the reply line without the leading `-`.
//!
//! A message that a script can see may change only through [`Error::reworded`] or [`Error::for_script`].

use std::borrow::Cow;

use crate::{Args, State};

/// Why a command failed. Its text begins with the RESP error code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's text says it")]
pub enum Error {
    #[error("ERR wrong number of arguments for '{0}' command")]
    WrongArity(Cow<'static, str>),
    /// An unknown command. The arguments are quoted and truncated as in Redis.
    #[error("ERR unknown command '{name}', with args beginning with: {args}")]
    UnknownCommand { name: String, args: String },
    #[error("ERR unknown subcommand '{sub}'. Try {container} HELP.")]
    UnknownSubcommand { sub: String, container: String },
    /// A Redis command that Quorate does not implement.
    #[error("ERR command '{0}' is not supported by Quorate yet")]
    Unsupported(String),
    /// The command or option is above the cluster's feature level.
    #[error("ERR '{0}' works once every node of the cluster runs a version that knows it")]
    TooNew(String),
    #[error("ERR syntax error")]
    Syntax,
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    #[error("ERR value is not a valid float")]
    NotFloat,
    #[error("ERR value is out of range")]
    OutOfRange,
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    #[error("ERR index out of range")]
    IndexOutOfRange,
    #[error("ERR no such key")]
    NoSuchKey,
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpire(&'static str),
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    StringTooLong,
    #[error("ERR offset is out of range")]
    OffsetOutOfRange,
    #[error("ERR increment or decrement would overflow")]
    IncrementOverflow,
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    #[error("ERR DB index is out of range")]
    DbOutOfRange,
    #[error("ERR invalid DB index")]
    InvalidDb,
    #[error("ERR invalid cursor")]
    InvalidCursor,
    #[error("OOM command not allowed when used memory > 'maxmemory'.")]
    OutOfMemory,
    /// The command needs more memory than the voters have left.
    #[error(
        "OOM command not allowed when it would exceed the cluster's memory ceiling: request less at a time, give the \
         voters more memory, or run quorate backup and delete data"
    )]
    MemoryCeiling,
    /// Any other text, with its code in front.
    #[error("{0}")]
    Text(Cow<'static, str>),
}

impl Error {
    /// An error with this whole text, code included.
    pub fn text(text: impl Into<Cow<'static, str>>) -> Error {
        Error::Text(text.into())
    }

    /// Redis' error for invalid arguments of a subcommand of `container`.
    pub(crate) fn subcommand_syntax(container: &str, args: Args<'_>) -> Error {
        let sub = String::from_utf8_lossy(&args[1]);
        Error::text(format!(
            "ERR unknown subcommand or wrong number of arguments for '{sub}'. Try {container} HELP."
        ))
    }

    /// An error whose text changed between versions.
    ///
    /// A script can store an error text through `redis.pcall`, so the text is part of the replicated state. It must
    /// stay the same on replay and in a mixed-version cluster.
    pub(crate) fn reworded(feature_level: u32, old: impl Into<String>, new: impl Into<String>) -> Error {
        Error::text(if feature_level < State::REWORDED_ERRORS { old.into() } else { new.into() })
    }

    /// This error as a script sees it at a feature level; see [`Error::reworded`].
    pub(crate) fn for_script(&self, feature_level: u32) -> Cow<'_, Error> {
        match self {
            Error::MemoryCeiling if feature_level < State::BACKUP_ADVICE => Cow::Owned(Error::text(
                "OOM command not allowed when it would exceed the cluster's memory ceiling: request less at a time, \
                 delete data, or give the voters more memory",
            )),
            _ => Cow::Borrowed(self),
        }
    }
}

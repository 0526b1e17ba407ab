//! The errors of loading settings.

use std::io;

use quorate_settings::{AddressError, InvalidNumber};

use crate::OptionsError;

/// Why the text of a setting is not a valid value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ValueError {
    #[error("invalid {what} {text:?}: expected {expected}")]
    Invalid { what: &'static str, text: String, expected: String },
    #[error("the path is empty; expected a directory")]
    EmptyPath,
    #[error("node {0} is listed twice")]
    DuplicatePeer(u32),
    #[error("{0}")]
    Archive(String),
    #[error("invalid moment {text:?}: {reason}")]
    Moment { text: String, reason: String },
    #[error(transparent)]
    Number(#[from] InvalidNumber),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Binds(#[from] OptionsError),
}

/// Returns the error for a text that is no valid `what`.
pub fn invalid(what: &'static str, text: &str, expected: &str) -> ValueError {
    ValueError::Invalid { what, text: text.to_owned(), expected: expected.to_owned() }
}

/// A problem in the settings, with the file, line, variable or flag that it comes from.
#[derive(Debug, thiserror::Error)]
#[error("{origin}: {cause}")]
pub struct LoadError {
    origin: String,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Cause {
    #[error(transparent)]
    Value(ValueError),
    #[error(transparent)]
    Read(io::Error),
    #[error("the file is not valid UTF-8")]
    NotUtf8,
    #[error("line {line}: {message}")]
    Syntax { line: usize, message: String },
    #[error(
        "this looks like a Redis configuration file; expected TOML with the node settings that `quorate serve --help` \
         lists. Set cluster settings such as maxmemory with CONFIG SET on any running node"
    )]
    RedisConf,
    #[error(
        "unsupported TOML {0} value: expected a string, an integer, a boolean, an array or a table of strings"
    )]
    TomlType(&'static str),
    #[error("unknown node setting; {0}")]
    RedisDirective(String),
    #[error("unknown setting; did you mean {0}?")]
    Misspelled(&'static str),
    #[error("unknown setting; see quorate serve --help")]
    Unknown,
}

impl Cause {
    pub(super) fn at(self, origin: &str) -> LoadError {
        LoadError { origin: origin.to_owned(), cause: self }
    }
}

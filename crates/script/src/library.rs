//! Function libraries: the metadata that `FUNCTION LIST` shows.
//!
//! `quorate-commands` stores the libraries and keeps their names unique; `v1` and `v2` run the code.

use crate::shebang::{self, Flags};
use crate::{LoadError, Runtime};

/// A library that was loaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Library {
    /// Its name.
    pub name: String,
    /// Its code, first line included.
    pub code: Vec<u8>,
    /// Its functions, by name.
    pub functions: Vec<Function>,
    /// The runtime that loaded it. Another might register other functions, so snapshots without their names need it.
    pub runtime: Runtime,
}

/// A function that a library registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Function {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<Vec<u8>>,
    /// Its declared flags.
    pub flags: Flags,
}

pub(crate) const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// The name of a library, from its code's first line.
pub(crate) fn name_of(code: &[u8]) -> Result<String, LoadError> {
    let Some((line, _)) = shebang::split(code) else {
        let has_line = code.starts_with(b"#!");
        return Err(if has_line { LoadError::InvalidMetadata } else { LoadError::MissingMetadata });
    };
    let words = shebang::quoted_words(line).ok_or(LoadError::InvalidMetadata)?;
    let (engine, words) = words.split_first().ok_or(LoadError::InvalidMetadata)?;
    let mut name = None;
    for word in words {
        let is_name = word.get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"name="));
        if !is_name {
            return Err(LoadError::InvalidMetadataValue(String::from_utf8_lossy(word).into_owned()));
        }
        if name.replace(&word[5..]).is_some() {
            return Err(LoadError::RepeatedName);
        }
    }
    let name = name.ok_or(LoadError::MissingName)?;
    let name = valid_name(name).ok_or(LoadError::InvalidName)?;
    if !engine.eq_ignore_ascii_case(b"#!lua") {
        let engine = String::from_utf8_lossy(engine.strip_prefix(b"#!").unwrap_or(engine)).into_owned();
        return Err(LoadError::EngineNotFound(engine));
    }
    Ok(name)
}

pub(crate) fn valid_name(name: &[u8]) -> Option<String> {
    is_valid_name(name).then(|| String::from_utf8_lossy(name).into_owned())
}

pub(crate) fn is_valid_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

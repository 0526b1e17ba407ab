//! Copies function libraries from the source to the target.

use std::collections::BTreeMap;

use super::pieces::{field, items};
use super::reconnecting::Reconnecting;
use crate::error::quoted;
use crate::rejection::Rejection;
use crate::{Connection, Error, OnConflict};

/// The code of libraries by their name.
type Libraries = BTreeMap<Vec<u8>, Vec<u8>>;

/// The libraries copied so far.
pub(super) struct Functions {
    copied: Libraries,
    /// Whether to replace a library that the target had before this import.
    replaces: bool,
}

impl Functions {
    pub(super) fn new(on_conflict: OnConflict, is_again: bool) -> Functions {
        Functions { copied: Libraries::new(), replaces: on_conflict == OnConflict::Replace || is_again }
    }

    /// Copies new and changed libraries, deletes removed ones, and returns the number of libraries.
    pub(super) fn copy(
        &mut self,
        source: &mut Reconnecting,
        target: &mut Reconnecting,
        caveats: &mut Vec<String>,
    ) -> Result<u64, Error> {
        let in_source = match source.call(libraries) {
            Ok(there) => there,
            // `FUNCTION` requires Redis 7.0.
            Err(error) if error.rejection() == Some(Rejection::UnknownCommand) => Libraries::new(),
            Err(Error::Rejected { text, .. }) => {
                let what = format!(
                    "function libraries were not copied, because the source rejected FUNCTION LIST: {text}"
                );
                if !caveats.contains(&what) {
                    caveats.push(what);
                }
                return Ok(0);
            }
            Err(error) => return Err(error),
        };
        let gone: Vec<_> =
            self.copied.keys().filter(|name| !in_source.contains_key(*name)).cloned().collect();
        for name in gone {
            target.call(|target| match target.call(&[b"FUNCTION", b"DELETE", &name]) {
                Err(error) if error.rejection() == Some(Rejection::NoLibrary) => Ok(()),
                result => result.map(drop),
            })?;
        }
        let in_target = if in_source.is_empty() { Libraries::new() } else { target.call(libraries)? };
        for (name, code) in &in_source {
            match in_target.get(name) {
                Some(same) if same == code => continue,
                Some(_) if !self.replaces && !self.copied.contains_key(name) => {
                    return Err(Error::Conflict(format!("the function library {}", quoted(name))));
                }
                _ => target.call(|target| target.call(&[b"FUNCTION", b"LOAD", b"REPLACE", code]))?,
            };
        }
        let count = in_source.len() as u64;
        self.copied = in_source;
        Ok(count)
    }
}

pub(crate) fn libraries(server: &mut Connection) -> Result<Libraries, Error> {
    let reply = server.call(&[b"FUNCTION", b"LIST", b"WITHCODE"])?;
    let name_and_code =
        |library| (field(library, "library_name").to_vec(), field(library, "library_code").to_vec());
    Ok(items(&reply).iter().map(name_and_code).collect())
}

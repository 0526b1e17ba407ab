//! Set commands, as of Redis 7.2.
//!
//! All checks precede the first change. An empty set does not exist, and a command that changes no member leaves the
//! key's version unchanged.

pub(crate) mod algebra;
pub(crate) mod random;
pub(crate) mod reading;
pub(crate) mod scan;
pub(crate) mod writing;

use quorate_keyspace::{Entry, SetValue};

use crate::{Error, Read, Write};

/// Returns an entry's set, or `WRONGTYPE`.
fn as_set(entry: &Entry) -> Result<&SetValue, Error> {
    entry.value().as_set().ok_or(Error::WrongType)
}

/// Returns the set of an entry whose type has been checked.
fn set_mut(entry: &mut Entry) -> &mut SetValue {
    entry.value_mut().as_set_mut().expect("the type was checked")
}

impl<'a> Read<'a> {
    /// The set at a key, if there is one.
    fn set(&self, key: &[u8]) -> Result<Option<&'a SetValue>, Error> {
        self.get(key).map(as_set).transpose()
    }
}

impl Write<'_> {
    /// The set at a key, if there is one.
    fn set_at(&self, key: &[u8]) -> Result<Option<&SetValue>, Error> {
        self.get(key).map(as_set).transpose()
    }
}

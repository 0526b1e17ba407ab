//! Set commands, as of Redis 7.2.
//!
//! All checks precede the first change. An empty set does not exist, and a command that changes no member leaves the
//! key's version unchanged.

pub(crate) mod algebra;
pub(crate) mod random;
pub(crate) mod reading;
pub(crate) mod scan;
pub(crate) mod writing;

use quorate_keyspace::{Entry, SetValue, Value};

use crate::context::typed;
use crate::{Error, Read, Write};

/// Returns the set of an entry whose type has been checked.
fn set_mut(entry: &mut Entry) -> &mut SetValue {
    entry.value_mut().as_set_mut().expect("the type was checked")
}

impl<'a> Read<'a> {
    /// The set at a key, if there is one.
    fn set(&self, key: &[u8]) -> Result<Option<&'a SetValue>, Error> {
        typed(self.get(key), Value::as_set)
    }
}

impl Write<'_> {
    /// The set at a key, if there is one.
    fn set_at(&self, key: &[u8]) -> Result<Option<&SetValue>, Error> {
        typed(self.get(key), Value::as_set)
    }
}

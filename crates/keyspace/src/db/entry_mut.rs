//! An entry while it is changed: account and index follow when it is let go.

use std::ops::{Deref, DerefMut};

use super::update_expiry_index;
use crate::garbage::GarbageBin;
use crate::keyspace::Garbage;
use crate::{Blob, CowTree, Entry, Millis, Value};

/// An entry open for changes; settles the memory account when it goes.
#[derive(Debug)]
pub struct EntryMut<'a> {
    pub(super) entry: &'a mut Entry,
    pub(super) key: &'a [u8],
    pub(super) before_bytes: usize,
    /// When the first field expired before the change, if this is a hash and any did.
    pub(super) fields_before: Option<Millis>,
    pub(super) field_expiries: &'a mut CowTree<(Millis, Blob)>,
    pub(super) accounted_bytes: &'a mut usize,
    pub(super) largest_entry_bytes: &'a mut usize,
    pub(super) garbage: &'a mut GarbageBin,
}

impl EntryMut<'_> {
    /// Puts another value in the place of the old one; the expiry stays.
    pub fn replace(&mut self, value: Value) {
        let old = std::mem::replace(self.entry.value_mut(), value);
        self.discard(old);
    }

    /// Takes what a change has left over, to be freed elsewhere if that is slow.
    pub fn discard(&mut self, rest: Value) {
        if rest.is_slow_to_free() {
            let others_bytes = *self.accounted_bytes - self.before_bytes;
            let stored_bytes = others_bytes + self.entry.accounted_bytes(self.key.len());
            self.garbage.keep(stored_bytes, rest.heap_bytes(), || Garbage::Value(rest));
        }
    }
}

impl Deref for EntryMut<'_> {
    type Target = Entry;

    fn deref(&self) -> &Entry {
        self.entry
    }
}

impl DerefMut for EntryMut<'_> {
    fn deref_mut(&mut self) -> &mut Entry {
        self.entry
    }
}

impl Drop for EntryMut<'_> {
    fn drop(&mut self) {
        let fields = self.entry.refresh_field_expiry();
        update_expiry_index(self.field_expiries, self.key, self.fields_before, fields, || {
            Blob::new(self.key)
        });
        *self.accounted_bytes -= self.before_bytes;
        let bytes = self.entry.accounted_bytes(self.key.len());
        *self.accounted_bytes += bytes;
        *self.largest_entry_bytes = bytes.max(*self.largest_entry_bytes);
    }
}

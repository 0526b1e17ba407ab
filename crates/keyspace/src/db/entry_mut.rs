//! A write guard for an entry.

use std::ops::{Deref, DerefMut};

use super::update_expiry_index;
use crate::garbage::GarbageBin;
use crate::{Blob, CowTree, Entry, Millis, Value};

/// A mutable entry. Dropping it updates the memory accounting and the field expiry index.
#[derive(Debug)]
pub struct EntryMut<'a> {
    pub(super) entry: &'a mut Entry,
    pub(super) key: &'a [u8],
    pub(super) before_bytes: usize,
    /// The earliest field expiry before the change, if any.
    pub(super) fields_before: Option<Millis>,
    pub(super) field_expiries: &'a mut CowTree<(Millis, Blob)>,
    pub(super) accounted_bytes: &'a mut usize,
    pub(super) largest_entry_bytes: &'a mut usize,
    pub(super) garbage: &'a mut GarbageBin,
}

impl EntryMut<'_> {
    /// Replaces the value and keeps the expiry.
    pub fn replace(&mut self, value: Value) {
        let old = std::mem::replace(self.entry.value_mut(), value);
        self.discard(old);
    }

    /// Disposes of data that the change removed. It is freed on another thread if that is slow.
    pub fn discard(&mut self, rest: Value) {
        if rest.is_slow_to_free() {
            let others_bytes = *self.accounted_bytes - self.before_bytes;
            let stored_bytes = others_bytes + self.entry.accounted_bytes(self.key.len());
            self.garbage.keep_value(stored_bytes, &rest);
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

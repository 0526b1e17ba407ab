//! A value of any type, and the entry that a key maps to.

use std::sync::Arc;

use crate::local_marks::LocalMarks;
use crate::{HashEncoding, ListEncoding, SetEncoding, SortedSetEncoding};
use crate::{
    HashValue, ListValue, Millis, SetValue, SortedSetValue, StreamValue, StringValue, ValueType, Version,
};

/// A value of any type. Every variant clones in constant time: large data is shared, and small data is copied.
///
/// Code that must handle every type matches without a wildcard, so that a forgotten type does not compile.
#[derive(Clone, Debug)]
pub enum Value {
    /// A string.
    String(StringValue),
    /// A hash; never empty inside a keyspace.
    Hash(HashValue),
    /// A set; never empty inside a keyspace.
    Set(SetValue),
    /// A list; never empty inside a keyspace.
    List(Arc<ListValue>),
    /// A sorted set; never empty inside a keyspace.
    SortedSet(SortedSetValue),
    /// A stream; it may be empty.
    Stream(Arc<StreamValue>),
}

// Every key of the keyspace pays for these.
const _: () = assert!(size_of::<Value>() == 24);
const _: () = assert!(size_of::<Entry>() <= 48);

impl Value {
    /// A string of these bytes, as SET stores it.
    pub fn string(bytes: &[u8]) -> Value {
        Value::String(StringValue::new(bytes))
    }

    /// A string that holds a number.
    pub fn integer(number: i64) -> Value {
        Value::String(StringValue::Int(number))
    }

    /// A hash.
    pub fn hash(hash: HashValue) -> Value {
        Value::Hash(hash)
    }

    /// A set.
    pub fn set(set: SetValue) -> Value {
        Value::Set(set)
    }

    /// A list.
    pub fn list(list: ListValue) -> Value {
        Value::List(Arc::new(list))
    }

    /// A sorted set.
    pub fn sorted_set(set: SortedSetValue) -> Value {
        Value::SortedSet(set)
    }

    /// A stream.
    pub fn stream(stream: StreamValue) -> Value {
        Value::Stream(Arc::new(stream))
    }

    /// The value's type.
    pub fn value_type(&self) -> ValueType {
        match self {
            Value::String(_) => ValueType::String,
            Value::Hash(_) => ValueType::Hash,
            Value::Set(_) => ValueType::Set,
            Value::List(_) => ValueType::List,
            Value::SortedSet(_) => ValueType::SortedSet,
            Value::Stream(_) => ValueType::Stream,
        }
    }

    /// Redis' name of the type (TYPE, SCAN TYPE).
    pub fn type_name(&self) -> &'static str {
        self.value_type().name()
    }

    /// Redis' name of the encoding (OBJECT ENCODING).
    pub fn encoding_name(&self) -> &'static str {
        match self {
            Value::String(string) => string.encoding().name(),
            Value::Hash(hash) => hash.encoding().name(),
            Value::Set(set) => set.encoding().name(),
            Value::List(list) => list.encoding().name(),
            Value::SortedSet(set) => set.encoding().name(),
            Value::Stream(_) => "stream",
        }
    }

    /// The string, where this is one.
    pub fn as_string(&self) -> Option<&StringValue> {
        match self {
            Value::String(string) => Some(string),
            _ => None,
        }
    }

    /// The string for changes, where this is one.
    pub fn as_string_mut(&mut self) -> Option<&mut StringValue> {
        match self {
            Value::String(string) => Some(string),
            _ => None,
        }
    }

    /// The hash, where this is one.
    pub fn as_hash(&self) -> Option<&HashValue> {
        match self {
            Value::Hash(hash) => Some(hash),
            _ => None,
        }
    }

    /// The hash for changes, where this is one.
    pub fn as_hash_mut(&mut self) -> Option<&mut HashValue> {
        match self {
            Value::Hash(hash) => Some(hash),
            _ => None,
        }
    }

    /// The set, where this is one.
    pub fn as_set(&self) -> Option<&SetValue> {
        match self {
            Value::Set(set) => Some(set),
            _ => None,
        }
    }

    /// The set for changes, where this is one.
    pub fn as_set_mut(&mut self) -> Option<&mut SetValue> {
        match self {
            Value::Set(set) => Some(set),
            _ => None,
        }
    }

    /// The list, where this is one.
    pub fn as_list(&self) -> Option<&ListValue> {
        match self {
            Value::List(list) => Some(list),
            _ => None,
        }
    }

    /// The list for changes, where this is one. Unshares it from a snapshot.
    pub fn as_list_mut(&mut self) -> Option<&mut ListValue> {
        match self {
            Value::List(list) => Some(Arc::make_mut(list)),
            _ => None,
        }
    }

    /// The sorted set, where this is one.
    pub fn as_sorted_set(&self) -> Option<&SortedSetValue> {
        match self {
            Value::SortedSet(set) => Some(set),
            _ => None,
        }
    }

    /// The stream, where this is one.
    pub fn as_stream(&self) -> Option<&StreamValue> {
        match self {
            Value::Stream(stream) => Some(stream),
            _ => None,
        }
    }

    /// The sorted set for changes, where this is one.
    pub fn as_sorted_set_mut(&mut self) -> Option<&mut SortedSetValue> {
        match self {
            Value::SortedSet(set) => Some(set),
            _ => None,
        }
    }

    /// The stream for changes, where this is one. Unshares it from a snapshot.
    pub fn as_stream_mut(&mut self) -> Option<&mut StreamValue> {
        match self {
            Value::Stream(stream) => Some(Arc::make_mut(stream)),
            _ => None,
        }
    }

    /// Bytes of heap behind the value: an estimate that depends on content and encoding alone.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Value::String(string) => string.heap_bytes(),
            Value::Hash(hash) => hash.heap_bytes(),
            Value::Set(set) => set.heap_bytes(),
            Value::List(list) => list.heap_bytes(),
            Value::SortedSet(set) => set.heap_bytes(),
            Value::Stream(stream) => stream.heap_bytes(),
        }
    }

    /// Estimates the bytes that changing one element may copy or search: all of a string or a packed value, and
    /// otherwise the excess over elements of ordinary size.
    pub fn largest_part_bytes(&self) -> usize {
        const ORDINARY_ELEMENT_BYTES: usize = 512;
        let separate_elements = match self {
            Value::Hash(hash) if hash.encoding() == HashEncoding::Hashtable => hash.len(),
            Value::Set(set) if set.encoding() == SetEncoding::Hashtable => set.len(),
            Value::List(list) if list.encoding() == ListEncoding::Quicklist => list.len(),
            Value::SortedSet(set) if set.encoding() == SortedSetEncoding::Skiplist => set.len(),
            Value::Stream(stream) => stream.entries().len() + stream.allocation_count(),
            Value::String(_) | Value::Hash(_) | Value::Set(_) | Value::List(_) | Value::SortedSet(_) => 0,
        };
        self.heap_bytes().saturating_sub(separate_elements.saturating_mul(ORDINARY_ELEMENT_BYTES))
    }

    /// When the first field of a hash expires, if this is one and any does.
    pub(crate) fn first_field_expiry(&self) -> Option<Millis> {
        self.as_hash().and_then(HashValue::first_expiry)
    }

    /// Whether this is a hash of which all fields have expired.
    pub(crate) fn is_emptied(&self, now: Millis) -> bool {
        self.as_hash().is_some_and(|hash| hash.at(now).is_empty())
    }

    /// Whether this is a long string whose bytes something else also holds. No result may depend on it.
    pub(crate) fn is_shared_string(&self) -> bool {
        self.as_string().is_some_and(StringValue::is_buffer_shared)
    }

    /// Whether freeing the value could stall apply.
    pub(crate) fn is_slow_to_free(&self) -> bool {
        match self {
            _ if self.heap_bytes() > LAZY_FREE_BYTES_MIN => true,
            Value::String(_) => false,
            Value::Hash(hash) => hash.len() > LAZY_FREE_ELEMENTS_MIN,
            Value::Set(set) => set.allocation_count() > LAZY_FREE_ELEMENTS_MIN,
            Value::List(list) => list.allocation_count() > LAZY_FREE_ELEMENTS_MIN,
            Value::SortedSet(set) => set.len() > LAZY_FREE_ELEMENTS_MIN,
            Value::Stream(stream) => stream.allocation_count() > LAZY_FREE_ELEMENTS_MIN,
        }
    }
}

/// Values with more elements are freed on another thread.
const LAZY_FREE_ELEMENTS_MIN: usize = 64;
/// Values with more bytes are freed on another thread.
const LAZY_FREE_BYTES_MIN: usize = 1024 * 1024;

/// Stands for "never expires". No key is ever stored with this expiry: it is in the past.
const NEVER: i64 = i64::MIN;

/// A key's value and metadata.
#[derive(Clone, Debug)]
pub struct Entry {
    value: Value,
    /// Milliseconds since the Unix epoch, or [`NEVER`].
    expires: i64,
    version: Version,
    /// See [`crate::AccessClock`].
    accessed: u32,
    marks: LocalMarks,
}

impl Entry {
    pub(crate) fn new(value: Value, expires: Option<Millis>, version: Version, accessed: u32) -> Entry {
        let marks = LocalMarks::new(value.first_field_expiry().is_some());
        let mut entry = Entry { value, expires: NEVER, version, accessed, marks };
        entry.set_expires(expires);
        entry
    }

    /// The value.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// Returns the value mutably. To replace it, use [`crate::EntryMut::replace`], which frees large values lazily.
    pub fn value_mut(&mut self) -> &mut Value {
        &mut self.value
    }

    /// The value alone.
    pub fn into_value(self) -> Value {
        self.value
    }

    /// When the key expires, if ever.
    pub fn expires(&self) -> Option<Millis> {
        (self.expires != NEVER).then_some(Millis(self.expires))
    }

    /// The version of the last change.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the LRU time or LFU counter: see [`crate::AccessClock`].
    pub fn accessed(&self) -> u32 {
        self.accessed
    }

    /// Sets the LRU time or LFU counter.
    pub fn set_accessed(&mut self, accessed: u32) {
        self.accessed = accessed;
    }

    /// Records that a command on this node has looked the key up. Returns whether that is the first time in this quarter
    /// of a second. No result of a command may depend on it.
    pub fn mark_read(&self, now: Millis) -> bool {
        self.marks.mark_read(now)
    }

    /// Like [`Entry::mark_read`], for a read on another node. A later mark stays.
    pub fn mark_earlier_read(&self, then: Millis) {
        self.marks.mark_earlier_read(then);
    }

    /// Returns when [`Entry::mark_read`] was last called, if ever.
    pub fn last_read(&self, now: Millis) -> Option<Millis> {
        self.marks.last_read(now)
    }

    /// Whether the key no longer exists at this time: it has expired, or all fields of its hash have.
    pub fn is_expired(&self, now: Millis) -> bool {
        self.expires != NEVER && self.expires <= now.0 || self.marks.is_timed() && self.value.is_emptied(now)
    }

    /// Whether the key exists at `now`, and it or a field of it has expired by `then`.
    pub fn expires_between(&self, now: Millis, then: Millis) -> bool {
        let has_come = |end: Option<Millis>| end.is_some_and(|end| end <= then);
        (has_come(self.expires()) || has_come(self.first_field_expiry())) && !self.is_expired(now)
    }

    /// Whether the value is a hash of which a field expires.
    pub fn has_expiring_fields(&self) -> bool {
        self.marks.is_timed()
    }

    /// When the first field of the hash expires, if this is one and any does.
    pub(crate) fn first_field_expiry(&self) -> Option<Millis> {
        if self.marks.is_timed() { self.value.first_field_expiry() } else { None }
    }

    /// Recomputes [`Entry::first_field_expiry`] after a change of the value.
    pub(crate) fn refresh_field_expiry(&mut self) -> Option<Millis> {
        let first = self.value.first_field_expiry();
        self.marks.set_timed(first.is_some());
        first
    }

    pub(crate) fn set_expires(&mut self, expires: Option<Millis>) {
        self.expires = expires.map_or(NEVER, |at| at.0);
    }

    pub(crate) fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    /// The entry's share of [`crate::Keyspace::memory_bytes`] under a key of this length (MEMORY USAGE).
    pub fn accounted_bytes(&self, key_bytes: usize) -> usize {
        let expiry = if self.expires == NEVER { 0 } else { EXPIRY_BYTES };
        let fields = if self.marks.is_timed() { EXPIRY_BYTES } else { 0 };
        ENTRY_BYTES + crate::Blob::heap_bytes(key_bytes) + self.value.heap_bytes() + expiry + fields
    }
}

/// Blob, entry and hash in a bucket, with the bucket's spare room and its share of the directory,
/// as measured by the keyspace bench at a million keys.
const ENTRY_BYTES: usize = 89;
/// One item in the expiry index of keys or of fields.
const EXPIRY_BYTES: usize = 40;

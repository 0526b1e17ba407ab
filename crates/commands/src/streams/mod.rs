//! Stream commands, as of Redis 7.2, plus the additions of Redis 8.
//!
//! `XREADGROUP` blocks through `crate::blocking`; `XREAD` blocks locally on the client's node. All checks precede the
//! first change, a stream may be empty, and IDs and delivery times use the batch's cluster time.

pub(crate) mod add;
pub(crate) mod claim;
pub(crate) mod group;
mod id;
pub(crate) mod info;
pub(crate) mod pending;
pub(crate) mod producers;
pub(crate) mod progress;
pub(crate) mod range;
pub(crate) mod read;
pub(crate) mod references;
pub(crate) mod removal;
#[cfg(test)]
mod tests;

use std::fmt::NumBuffer;

use quorate_keyspace::{
    Consumer, Group, Scope, StreamEntries, StreamEntry, StreamId, StreamLimits, StreamValue, Value,
};
use quorate_resp::Reply;

use crate::context::typed;
use crate::{Error, EventClass, Read, Write};

impl<'a> Read<'a> {
    /// The stream at a key, if there is one.
    fn stream(&self, key: &[u8]) -> Result<Option<&'a StreamValue>, Error> {
        typed(self.get(key), Value::as_stream)
    }
}

impl Write<'_> {
    /// The stream at a key, if there is one.
    fn stream(&self, key: &[u8]) -> Result<Option<&StreamValue>, Error> {
        typed(self.get(key), Value::as_stream)
    }

    /// Edits an existing stream.
    fn edit_stream<T>(
        &mut self,
        key: &[u8],
        scope: Scope<'_, '_>,
        edit: impl FnOnce(&mut StreamValue) -> T,
    ) -> T {
        let mut entry = self.get_mut_within(key, scope).expect("the stream was found");
        edit(entry.value_mut().as_stream_mut().expect("the type was checked"))
    }

    /// Like [`Write::edit_stream`], but creates the stream if needed.
    fn edit_or_create_stream<T>(
        &mut self,
        key: &[u8],
        scope: Scope<'_, '_>,
        edit: impl FnOnce(&mut StreamValue) -> T,
    ) -> T {
        if self.get(key).is_some() {
            return self.edit_stream(key, scope, edit);
        }
        let mut stream = StreamValue::new();
        let result = edit(&mut stream);
        self.set(key, Value::stream(stream), None);
        result
    }

    /// Like [`Write::edit_stream`], for consumer group state. The key's version stays: as in Redis, a group read
    /// neither aborts a `WATCH` nor wakes blocked clients.
    fn edit_stream_metadata<T>(
        &mut self,
        key: &[u8],
        scope: Scope<'_, '_>,
        edit: impl FnOnce(&mut StreamValue) -> T,
    ) -> T {
        let (now, version) = (self.now, self.get(key).expect("the stream was found").version());
        let mut entry =
            self.db_mut().get_mut_without_wakeup(key, scope, now, version).expect("the stream was found");
        edit(entry.value_mut().as_stream_mut().expect("the type was checked"))
    }

    /// Edits an existing group; see [`Write::edit_stream_metadata`].
    fn edit_group<T>(
        &mut self,
        key: &[u8],
        name: &[u8],
        scope: Scope<'_, '_>,
        edit: impl FnOnce(&StreamEntries, &mut Group) -> T,
    ) -> T {
        self.edit_stream_metadata(key, scope, |stream| {
            stream.change_group(name, edit).expect("the group was found")
        })
    }

    /// Creates a consumer in an existing group if needed, and returns whether it did.
    fn ensure_consumer(&mut self, key: &[u8], group: &[u8], consumer: &[u8]) -> bool {
        let now = self.now;
        let created = self.edit_group(key, group, Scope::Value, |_, group| {
            group.add_consumer(Consumer::new(consumer, now, None))
        });
        if created {
            self.notify(EventClass::Stream, "xgroup-createconsumer", key);
        }
        created
    }

    fn stream_limits(&self) -> StreamLimits {
        let settings = &self.state.settings;
        StreamLimits {
            node_bytes_max: settings.stream_node_max_bytes(),
            entries_max: settings.stream_node_max_entries(),
        }
    }
}

/// The error where a group that a command needs is missing.
fn no_group(key: &[u8], group: &[u8], after: &str) -> Error {
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    Error::text(format!("NOGROUP No such key '{key}' or consumer group '{group}'{after}"))
}

/// Writes an id.
fn write_id(id: StreamId, reply: &mut Reply) {
    // Two numbers of at most 20 digits.
    let mut text = [0; 41];
    let (mut ms, mut seq) = (NumBuffer::new(), NumBuffer::new());
    let (ms, seq) = (id.ms.format_into(&mut ms).as_bytes(), id.seq.format_into(&mut seq).as_bytes());
    let len = ms.len() + 1 + seq.len();
    text[..ms.len()].copy_from_slice(ms);
    text[ms.len()] = b'-';
    text[ms.len() + 1..len].copy_from_slice(seq);
    reply.bulk(&text[..len]);
}

/// Writes an entry: its id, and its fields and values in turn.
fn write_entry(entry: &StreamEntry<'_>, reply: &mut Reply) {
    write_entry_with_delivery(entry, None, reply);
}

/// Like [`write_entry`], optionally followed by the idle time and the delivery count.
fn write_entry_with_delivery(entry: &StreamEntry<'_>, delivered: Option<(i64, u64)>, reply: &mut Reply) {
    if reply.is_discarding() {
        return;
    }
    reply.array(if delivered.is_some() { 4 } else { 2 });
    write_id(entry.id(), reply);
    reply.array(2 * entry.len());
    entry.for_each(|field, value| {
        reply.bulk(field);
        reply.bulk(value);
    });
    if let Some((idle, deliveries)) = delivered {
        reply.integer(idle);
        reply.integer(deliveries as i64);
    }
}

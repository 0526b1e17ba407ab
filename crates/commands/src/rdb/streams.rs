//! Streams: their blocks are Redis' own, and are passed on as they are.
//!
//! ```text
//! stream   := count ( id:string(16) listpack:string )* length last:id
//!             [ first:id max_deleted:id added ]2 count group* [ producers ]4
//! group    := name:string last:id [ read ]2 count ( id:16 delivered:i64 deliveries )* count consumer* [ released ]5
//! consumer := name:string seen:i64 [ active:i64 ]3 count ( id:16 )*
//! released := count ( id:16 )*                              pending, and no consumer's (XNACK)
//! producers := duration max count ( name:string count ( name:string id )* )* added duplicates
//! id       := ms seq                                        both as lengths, but for those of 16 bytes
//! ```
//!
//! Numbers are lengths where nothing else is said; `[ ]2` is in type 19 and later ones, `[ ]3` from 21, `[ ]4` from 26 and
//! `[ ]5` from 27 on.

use std::collections::BTreeMap;

use quorate_keyspace::{
    Blob, Consumer, Group, Millis, ProducerMessage, ProducerRetention, Producers, StreamBuilder,
    StreamEntries, StreamId, StreamValue,
};

use super::kind::{STREAM, STREAM_3, STREAM_4, STREAM_5};
use super::save::{length, string};
use super::{Error, Reader, Source};

/// The encoding of an unknown `entries_read`.
const UNKNOWN: u64 = u64::MAX;

/// The consumer that is assigned ownerless pending entries, so that `XCLAIM` and `XAUTOCLAIM` can find them.
pub const RELEASED_CONSUMER: &[u8] = b"";

const CORRUPT: Error = Error::Corrupt("a stream");

/// Reads a stream of one of its types.
pub(super) fn load(kind: u8, reader: &mut Reader<'_>) -> Result<StreamValue, Error> {
    let mut builder = StreamBuilder::new();
    for _ in 0..reader.length()? {
        let id = reader.string()?;
        let id = <[u8; 16]>::try_from(&*id).map_err(|_| CORRUPT)?;
        let data = reader.string()?.into_owned();
        builder.block(StreamId::from_bytes(id), data).ok_or(CORRUPT)?;
    }
    let len = reader.length()?;
    let last_id = id(reader)?;
    let (mut max_deleted_id, mut added) = (StreamId::MIN, len);
    if kind != STREAM {
        let _first_id = id(reader)?;
        max_deleted_id = id(reader)?;
        added = reader.length()?;
    }
    builder.ids(last_id, max_deleted_id, added);
    let mut stream = builder.finish().filter(|stream| stream.entries().len() as u64 == len).ok_or(CORRUPT)?;
    for _ in 0..reader.length()? {
        let group = group(kind, reader, stream.entries())?;
        if !stream.add_group(group) {
            return Err(Error::Corrupt("a stream with a duplicate consumer group"));
        }
    }
    if kind >= STREAM_4 {
        producers(&mut stream, reader)?;
    }
    Ok(stream)
}

/// Reads the state of idempotent producers. Redis writes it for every stream; an empty one is not kept.
fn producers(stream: &mut StreamValue, reader: &mut Reader<'_>) -> Result<(), Error> {
    let memory = ProducerRetention { seconds: reader.length()?, messages_max: reader.length()? };
    let mut known = Vec::new();
    for _ in 0..reader.length()? {
        let producer: std::rc::Rc<[u8]> = reader.string()?.into();
        for _ in 0..reader.length()? {
            let message = reader.string()?;
            known.push((producer.clone(), ProducerMessage { id: Blob::new(&message), entry: id(reader)? }));
            reader.budget().check(2 * size_of_val(&known[..]))?;
        }
    }
    let (added, duplicates) = (reader.length()?, reader.length()?);
    if memory == ProducerRetention::default() && added == 0 && duplicates == 0 && known.is_empty() {
        return Ok(());
    }
    let mut producers = Producers::new(memory, added, duplicates);
    for (producer, message) in known {
        producers.restore(&producer, message).ok_or(Error::Corrupt("a stream producer"))?;
    }
    *stream.producers_mut() = producers;
    Ok(())
}

fn id(reader: &mut Reader<'_>) -> Result<StreamId, Error> {
    Ok(StreamId::new(reader.length()?, reader.length()?))
}

fn group(kind: u8, reader: &mut Reader<'_>, entries: &StreamEntries) -> Result<Group, Error> {
    let name = reader.string()?;
    let last_id = id(reader)?;
    let read = match kind {
        STREAM => entries.added_up_to(last_id),
        _ => Some(reader.length()?).filter(|read| *read != UNKNOWN),
    };
    let mut group = Group::new(&name, last_id, read);
    let mut unowned = BTreeMap::new();
    for _ in 0..reader.length()? {
        let id = StreamId::from_bytes(reader.array()?);
        let pending = (Millis(reader.millis()?), reader.length()?);
        if unowned.insert(id, pending).is_some() {
            return Err(CORRUPT);
        }
    }
    for _ in 0..reader.length()? {
        let name = reader.string()?;
        let seen = Millis(reader.millis()?);
        // Older versions kept one time for both.
        let active = if kind >= STREAM_3 { reader.millis()? } else { seen.0 };
        let consumer = Consumer::new(&name, seen, (active != -1).then_some(Millis(active)));
        if !group.add_consumer(consumer) {
            return Err(Error::Corrupt("a stream with a duplicate consumer"));
        }
        for _ in 0..reader.length()? {
            let id = StreamId::from_bytes(reader.array()?);
            let (delivered, deliveries) = unowned.remove(&id).ok_or(CORRUPT)?;
            group.assign(id, &name, delivered, deliveries);
        }
    }
    let released = if kind >= STREAM_5 { reader.length()? } else { 0 };
    for i in 0..released {
        if i == 0 {
            // The consumer may exist already.
            group.add_consumer(Consumer::new(RELEASED_CONSUMER, Millis(0), None));
        }
        let id = StreamId::from_bytes(reader.array()?);
        let (delivered, deliveries) = unowned.remove(&id).ok_or(CORRUPT)?;
        group.assign(id, RELEASED_CONSUMER, delivered, deliveries);
    }
    if unowned.is_empty() { Ok(group) } else { Err(CORRUPT) }
}

/// Encodes a stream after its type byte, which is 15, 19 or 26.
pub(super) fn dump(stream: &StreamValue, kind: u8) -> Vec<u8> {
    let mut payload = vec![kind];
    save(stream, kind, &mut payload);
    payload
}

/// Appends a stream without its type.
pub(super) fn save(stream: &StreamValue, kind: u8, out: &mut Vec<u8>) {
    let counts = kind != STREAM;
    let entries = stream.entries();
    length(entries.blocks() as u64, out);
    for (id, data) in entries.packed_blocks() {
        length(16, out);
        out.extend(id.to_bytes());
        length(data.len() as u64, out);
        out.extend_from_slice(data);
    }
    length(entries.len() as u64, out);
    save_id(entries.last_id(), out);
    if counts {
        save_id(entries.first_id(), out);
        save_id(entries.max_deleted_id(), out);
        length(entries.added(), out);
    }
    length(stream.groups().len() as u64, out);
    for group in stream.groups() {
        save_group(group, kind, out);
    }
    if kind >= STREAM_4 {
        let none = Producers::default();
        let producers = stream.producers().unwrap_or(&none);
        length(producers.retention().seconds, out);
        length(producers.retention().messages_max, out);
        length(producers.iter().len() as u64, out);
        for producer in producers.iter() {
            string(producer.name(), out);
            length(producer.messages().len() as u64, out);
            for message in producer.messages() {
                string(&message.id, out);
                save_id(message.entry, out);
            }
        }
        length(producers.added(), out);
        length(producers.duplicates(), out);
    }
}

fn save_id(id: StreamId, out: &mut Vec<u8>) {
    length(id.ms, out);
    length(id.seq, out);
}

fn save_group(group: &Group, kind: u8, out: &mut Vec<u8>) {
    string(group.name(), out);
    save_id(group.last_id(), out);
    if kind != STREAM {
        length(group.entries_read().unwrap_or(UNKNOWN), out);
    }
    length(group.pending_len() as u64, out);
    for pending in group.pending_from(StreamId::MIN) {
        out.extend(pending.id.to_bytes());
        out.extend(pending.delivered.0.to_le_bytes());
        length(pending.deliveries, out);
    }
    length(group.consumers().len() as u64, out);
    for consumer in group.consumers() {
        string(consumer.name(), out);
        out.extend(consumer.seen().0.to_le_bytes());
        if kind >= STREAM_3 {
            out.extend(consumer.active().map_or(-1, |active| active.0).to_le_bytes());
        }
        length(consumer.pending_len() as u64, out);
        for id in consumer.pending_from(StreamId::MIN) {
            out.extend(id.to_bytes());
        }
    }
}

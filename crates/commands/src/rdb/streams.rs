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

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use quorate_keyspace::{
    Blob, Consumer, Group, Millis, Producer, ProducerMessage, ProducerRetention, Producers, StreamBuilder,
    StreamId, StreamValue, TreeItem as _,
};

use super::kind::{STREAM, STREAM_3, STREAM_4, STREAM_5};
use super::save::{Piece, Pieces};
use super::{Error, Reader, Source};
use crate::State;

/// The encoding of an unknown `entries_read`.
const UNKNOWN: u64 = u64::MAX;

/// The consumer that is assigned ownerless pending entries, so that `XCLAIM` and `XAUTOCLAIM` can find them.
pub const RELEASED_CONSUMER: &[u8] = b"";

/// The memory of a pending entry until its consumer is read. It takes more afterwards.
const UNOWNED_BYTES: usize = 64;
/// The root of a tree that is not empty. A stream's size omits it, and a payload can consist of trees with one item.
const ROOT_BYTES: usize = 64;

const CORRUPT: Error = Error::Corrupt("a stream");

/// Reads a stream of one of its types.
pub(super) fn load(kind: u8, reader: &mut Reader<'_>) -> Result<StreamValue, Error> {
    let mut builder = StreamBuilder::new();
    for _ in 0..reader.length()? {
        let id = reader.string()?;
        let id = <[u8; 16]>::try_from(&*id).map_err(|_| CORRUPT)?;
        let data = reader.string()?.into_owned();
        builder.block(StreamId::from_bytes(id), data).ok_or(CORRUPT)?;
        reader.stream_budget().check(builder.heap_bytes())?;
    }
    let len = reader.length()?;
    let last_id = id(reader)?;
    let (mut max_deleted_id, mut added) = (StreamId::MIN, len);
    if kind != STREAM {
        // The first ID follows from the entries.
        id(reader)?;
        max_deleted_id = id(reader)?;
        added = reader.length()?;
    }
    builder.ids(last_id, max_deleted_id, added);
    let mut stream = builder.finish().filter(|stream| stream.entries().len() as u64 == len).ok_or(CORRUPT)?;
    for _ in 0..reader.length()? {
        let group = group(kind, reader, &stream)?;
        if !stream.add_group(group) {
            return Err(Error::Corrupt("a stream with a duplicate consumer group"));
        }
    }
    if kind >= STREAM_4 {
        producers(&mut stream, reader)?;
    }
    reader.stream_budget().check(stream.heap_bytes())?;
    Ok(stream)
}

/// Reads the state of idempotent producers. Redis writes it for every stream; an empty one is not kept.
fn producers(stream: &mut StreamValue, reader: &mut Reader<'_>) -> Result<(), Error> {
    let memory = ProducerRetention { seconds: reader.length()?, messages_max: reader.length()? };
    let mut known = Vec::new();
    for _ in 0..reader.length()? {
        let producer: std::rc::Rc<[u8]> = reader.string()?.into();
        // It has two trees of messages.
        reader.charge_stream(ROOT_BYTES)?;
        for _ in 0..tree_len(reader)? {
            let message = reader.string()?;
            known.push((producer.clone(), ProducerMessage { id: Blob::new(&message), entry: id(reader)? }));
            reader.budget().check(2 * size_of_val(&known[..]))?;
        }
    }
    let (added, duplicates) = (reader.length()?, reader.length()?);
    if memory == ProducerRetention::default() && added == 0 && duplicates == 0 && known.is_empty() {
        return Ok(());
    }
    *stream.producers_mut() = Producers::new(memory, added, duplicates);
    let budget = reader.stream_budget().after(size_of_val(&known[..]))?;
    for (producer, message) in known {
        stream.producers_mut().restore(&producer, message).ok_or(Error::Corrupt("a stream producer"))?;
        budget.check(stream.heap_bytes())?;
    }
    Ok(())
}

fn id(reader: &mut Reader<'_>) -> Result<StreamId, Error> {
    Ok(StreamId::new(reader.length()?, reader.length()?))
}

/// Reads the number of a tree's items, and charges for its root.
fn tree_len(reader: &mut Reader<'_>) -> Result<u64, Error> {
    let len = reader.length()?;
    reader.charge_stream(if len > 0 { ROOT_BYTES } else { 0 })?;
    Ok(len)
}

/// Reads the next group of `stream`.
fn group(kind: u8, reader: &mut Reader<'_>, stream: &StreamValue) -> Result<Group, Error> {
    let stream_bytes = stream.heap_bytes();
    reader.stream_budget().check(stream_bytes)?;
    let name = reader.string()?;
    let last_id = id(reader)?;
    let read = match kind {
        STREAM => stream.entries().added_up_to(last_id),
        _ => Some(reader.length()?).filter(|read| *read != UNKNOWN),
    };
    let mut group = Group::new(&name, last_id, read);
    let mut unowned = BTreeMap::new();
    for _ in 0..tree_len(reader)? {
        let id = StreamId::from_bytes(reader.array()?);
        let pending = (Millis(reader.millis()?), reader.length()?);
        if unowned.insert(id, pending).is_some() {
            return Err(CORRUPT);
        }
        reader.stream_budget().check(stream_bytes + UNOWNED_BYTES * unowned.len())?;
    }
    for _ in 0..tree_len(reader)? {
        let name = reader.string()?;
        let seen = Millis(reader.millis()?);
        // Older versions kept one time for both.
        let active = if kind >= STREAM_3 { reader.millis()? } else { seen.0 };
        let consumer = Consumer::new(&name, seen, (active != -1).then_some(Millis(active)));
        if !group.add_consumer(consumer) {
            return Err(Error::Corrupt("a stream with a duplicate consumer"));
        }
        for _ in 0..tree_len(reader)? {
            let id = StreamId::from_bytes(reader.array()?);
            let (delivered, deliveries) = unowned.remove(&id).ok_or(CORRUPT)?;
            group.assign(id, &name, delivered, deliveries);
        }
        reader.stream_budget().check(stream_bytes + group.weight() + UNOWNED_BYTES * unowned.len())?;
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

/// Encodes a stream after its type byte, which is 15, 19 or 26. For type 26, [`producer_pieces`] must follow.
pub(super) fn dump(stream: &StreamValue, kind: u8) -> Vec<u8> {
    let mut payload = vec![kind];
    pieces(stream, kind).for_each(|piece| piece.write(&mut payload));
    payload
}

/// Returns the pieces of a stream without its type and its producers.
pub(super) fn pieces(stream: &StreamValue, kind: u8) -> Pieces<'_> {
    let entries = stream.entries();
    let blocks = entries
        .packed_blocks()
        .flat_map(|(id, data)| [Piece::Length(16), Piece::Id(id.to_bytes()), Piece::String(data)]);
    let mut ids = vec![Piece::count(entries.len())];
    ids.extend(id_pieces(entries.last_id()));
    if kind != STREAM {
        ids.extend([entries.first_id(), entries.max_deleted_id()].into_iter().flat_map(id_pieces));
        ids.push(Piece::Length(entries.added()));
    }
    ids.push(Piece::count(stream.groups().len()));
    let groups = stream.groups().flat_map(move |group| group_pieces(group, kind));
    Box::new(once(Piece::count(entries.blocks())).chain(blocks).chain(ids).chain(groups))
}

fn id_pieces<'a>(id: StreamId) -> [Piece<'a>; 2] {
    [id.ms, id.seq].map(Piece::Length)
}

fn time_piece<'a>(time: Millis) -> Piece<'a> {
    Piece::Word(time.0.to_le_bytes())
}

fn group_pieces(group: &Group, kind: u8) -> Pieces<'_> {
    let mut head = vec![Piece::String(group.name())];
    head.extend(id_pieces(group.last_id()));
    head.extend((kind != STREAM).then(|| Piece::Length(group.entries_read().unwrap_or(UNKNOWN))));
    head.push(Piece::count(group.pending_len()));
    let pending = group.pending_from(StreamId::MIN).flat_map(|pending| {
        [Piece::Id(pending.id.to_bytes()), time_piece(pending.delivered), Piece::Length(pending.deliveries)]
    });
    let consumers = group.consumers().flat_map(move |consumer| {
        let active = (kind >= STREAM_3).then(|| time_piece(consumer.active().unwrap_or(Millis(-1))));
        let ids = consumer.pending_from(StreamId::MIN).map(|id| Piece::Id(id.to_bytes()));
        let head = [Piece::String(consumer.name()), time_piece(consumer.seen())];
        head.into_iter().chain(active).chain(once(Piece::count(consumer.pending_len()))).chain(ids)
    });
    Box::new(
        head.into_iter().chain(pending).chain(once(Piece::count(group.consumers().len()))).chain(consumers),
    )
}

/// Omits the messages that `RESTORE` would reject. They exist only after `XSETID` has lowered the last id, and either
/// have expired or refer to a trimmed entry.
fn restorable_messages(producer: &Producer) -> Vec<&ProducerMessage> {
    let (mut kept, mut ids) = (Vec::<&ProducerMessage>::new(), BTreeSet::<&[u8]>::new());
    for message in Vec::from_iter(producer.messages()).into_iter().rev() {
        if ids.insert(&message.id) && kept.last().is_none_or(|newer| message.entry < newer.entry) {
            kept.push(message);
        }
    }
    kept.reverse();
    kept
}

/// Returns the pieces that end a stream of type 26.
pub(super) fn producer_pieces(producers: &Producers, feature_level: u32) -> Pieces<'_> {
    let ProducerRetention { seconds, messages_max } = producers.retention();
    let known = producers.iter().flat_map(move |producer| {
        let messages = match feature_level {
            State::LOWERED_STREAM_IDS.. => restorable_messages(producer),
            _ => producer.messages().collect(),
        };
        let head = [Piece::String(producer.name()), Piece::count(messages.len())];
        let messages = messages
            .into_iter()
            .flat_map(|message| once(Piece::String(&message.id)).chain(id_pieces(message.entry)));
        head.into_iter().chain(messages)
    });
    let head = [Piece::Length(seconds), Piece::Length(messages_max), Piece::count(producers.iter().len())];
    Box::new(
        head.into_iter().chain(known).chain([producers.added(), producers.duplicates()].map(Piece::Length)),
    )
}

//! The snapshot encoding of a stream, as a sequence of pieces.
//!
//! ```text
//! stream   := head block* ( group consumer* pending* )* [ memory ( producer message* )* ]
//! head     := 0x01 last:id max_deleted:id added:u64
//! block    := 0x02 id bytes:u32 listpack                        see `block`
//! group    := 0x03 name_bytes:u32 name last:id read:opt
//! consumer := 0x04 name_bytes:u32 name seen:i64 active:opt      sorted by name, like groups
//! pending  := 0x05 id consumer:u32 delivered:i64 deliveries:u64 the consumer's index in the group
//! memory   := 0x06 seconds:u64 messages_max:u64 added:u64 duplicates:u64
//! producer := 0x07 name_bytes:u32 name                          sorted by name
//! message  := 0x08 entry:id id_bytes:u32 id                     in arrival order
//! id       := ms:u64 seq:u64                                    these two big-endian
//! opt      := 0x00 | 0x01 number:i64                            the first form is padded with 8 zero bytes
//! ```
//!
//! `memory`, `producer` and `message` appear only with idempotent producers, which clusters with older versions never
//! have.

use super::producers::{ProducerMessage, ProducerRetention, Producers};
use super::{Consumer, Group, StreamBuilder, StreamId, StreamValue};
use crate::{Blob, CowTree, Error, Millis};

const HEAD: u8 = 1;
const BLOCK: u8 = 2;
const GROUP: u8 = 3;
const CONSUMER: u8 = 4;
const PENDING: u8 = 5;
const MEMORY: u8 = 6;
const PRODUCER: u8 = 7;
const MESSAGE: u8 = 8;

const HEAD_BYTES: usize = 41;
const BLOCK_BYTES: usize = 21;
const GROUP_BYTES: usize = 30;
const CONSUMER_BYTES: usize = 22;
const PENDING_BYTES: usize = 37;
const MEMORY_BYTES: usize = 33;
const PRODUCER_BYTES: usize = 5;
const MESSAGE_BYTES: usize = 21;

/// The next piece to write. A snapshot never changes, so the indexes stay valid.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum StreamPosition {
    #[default]
    Head,
    Block(usize),
    Group(usize),
    Consumer(usize, usize),
    Pending(usize, usize),
    Memory,
    Producer(usize),
    Message(usize, usize),
}

/// The pieces of a stream.
pub(crate) struct StreamWalk<'a> {
    stream: &'a StreamValue,
    position: StreamPosition,
}

impl<'a> StreamWalk<'a> {
    pub(crate) fn new(stream: &'a StreamValue, position: StreamPosition) -> StreamWalk<'a> {
        StreamWalk { stream, position }
    }

    pub(crate) fn position(&self) -> StreamPosition {
        self.position
    }

    /// Appends the next piece; false where there is none.
    pub(crate) fn next_piece(&mut self, out: &mut Vec<u8>) -> bool {
        let StreamValue { entries, groups, producers } = self.stream;
        loop {
            self.position = match self.position {
                StreamPosition::Head => {
                    out.push(HEAD);
                    out.extend(entries.last_id.to_bytes());
                    out.extend(entries.max_deleted_id.to_bytes());
                    out.extend(entries.added.to_le_bytes());
                    self.position = StreamPosition::Block(0);
                    return true;
                }
                StreamPosition::Block(at) => match entries.blocks.get(at) {
                    Some(block) => {
                        out.push(BLOCK);
                        out.extend(block.id.to_bytes());
                        push_bytes(out, block.data());
                        self.position = StreamPosition::Block(at + 1);
                        return true;
                    }
                    None => StreamPosition::Group(0),
                },
                StreamPosition::Group(at) => {
                    let Some(group) = groups.get(at) else {
                        self.position = StreamPosition::Memory;
                        continue;
                    };
                    out.push(GROUP);
                    push_bytes(out, group.name());
                    out.extend(group.last_id().to_bytes());
                    push_option(out, group.entries_read().map(|read| read as i64));
                    self.position = StreamPosition::Consumer(at, 0);
                    return true;
                }
                StreamPosition::Consumer(at, rank) => match consumer(groups, at, rank) {
                    Some(consumer) => {
                        out.push(CONSUMER);
                        push_bytes(out, consumer.name());
                        out.extend(consumer.seen().0.to_le_bytes());
                        push_option(out, consumer.active().map(|active| active.0));
                        self.position = StreamPosition::Consumer(at, rank + 1);
                        return true;
                    }
                    None => StreamPosition::Pending(at, 0),
                },
                StreamPosition::Pending(at, index) => {
                    let group = groups.get(at).expect("the group's consumers were written");
                    match group.pending_at(index) {
                        Some(pending) => {
                            let rank = group.consumer_index(&pending.consumer) as u32;
                            out.push(PENDING);
                            out.extend(pending.id.to_bytes());
                            out.extend(rank.to_le_bytes());
                            out.extend(pending.delivered.0.to_le_bytes());
                            out.extend(pending.deliveries.to_le_bytes());
                            self.position = StreamPosition::Pending(at, index + 1);
                            return true;
                        }
                        None => StreamPosition::Group(at + 1),
                    }
                }
                StreamPosition::Memory => {
                    let Some(producers) = producers else { return false };
                    let ProducerRetention { seconds, messages_max } = producers.retention();
                    out.push(MEMORY);
                    for number in [seconds, messages_max, producers.added(), producers.duplicates()] {
                        out.extend(number.to_le_bytes());
                    }
                    self.position = StreamPosition::Producer(0);
                    return true;
                }
                StreamPosition::Producer(at) => {
                    let producer = producers.as_ref().and_then(|producers| producers.producer_at(at));
                    let Some(producer) = producer else { return false };
                    out.push(PRODUCER);
                    push_bytes(out, producer.name());
                    self.position = StreamPosition::Message(at, 0);
                    return true;
                }
                StreamPosition::Message(at, index) => {
                    let producer = producers.as_ref().and_then(|producers| producers.producer_at(at));
                    match producer.and_then(|producer| producer.message_at(index)) {
                        Some(message) => {
                            out.push(MESSAGE);
                            out.extend(message.entry.to_bytes());
                            push_bytes(out, &message.id);
                            self.position = StreamPosition::Message(at, index + 1);
                            return true;
                        }
                        None => StreamPosition::Producer(at + 1),
                    }
                }
            };
        }
    }
}

impl StreamValue {
    /// The length of all pieces.
    pub(crate) fn encoded_bytes(&self) -> usize {
        let groups = self.groups.iter().map(|group| {
            let names = group.consumers().map(|consumer| CONSUMER_BYTES + consumer.name().len());
            GROUP_BYTES + group.name().len() + names.sum::<usize>() + PENDING_BYTES * group.pending_len()
        });
        let producers = self.producers.iter().map(|producers| {
            let each = producers.iter().map(|producer| {
                let messages = producer.messages().map(|message| MESSAGE_BYTES + message.id.len());
                PRODUCER_BYTES + producer.name().len() + messages.sum::<usize>()
            });
            MEMORY_BYTES + each.sum::<usize>()
        });
        HEAD_BYTES
            + BLOCK_BYTES * self.entries.blocks()
            + self.entries.data_bytes
            + groups.sum::<usize>()
            + producers.sum::<usize>()
    }
}

/// Decodes a stream from its pieces.
#[derive(Debug, Default)]
pub(crate) struct StreamDecoder {
    builder: StreamBuilder,
    began: bool,
    /// The group whose consumers and pending entries come next.
    group: Option<Group>,
    /// The producers, which come last, and the name of the one whose messages come next.
    producers: Option<(Producers, Blob)>,
}

impl StreamDecoder {
    /// Consumes the first piece and returns its length, or `None` if it is incomplete.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        let Some((&kind, rest)) = bytes.split_first() else { return Ok(None) };
        let mut rest = PieceReader(rest);
        let taken = match (kind, self.began) {
            (HEAD, false) => self.head(&mut rest),
            (BLOCK, true) if self.group.is_none() => self.block(&mut rest)?,
            (GROUP, true) if self.producers.is_none() => self.group(&mut rest)?,
            (CONSUMER, true) => self.consumer(&mut rest)?,
            (PENDING, true) => self.pending(&mut rest)?,
            (MEMORY, true) if self.producers.is_none() => self.memory(&mut rest)?,
            (PRODUCER, true) => self.producer(&mut rest)?,
            (MESSAGE, true) => self.message(&mut rest)?,
            _ => return Err(Error::Corrupt("a stream's pieces")),
        };
        Ok(taken.map(|()| bytes.len() - rest.0.len()))
    }

    pub(crate) fn finish(mut self) -> Option<StreamValue> {
        self.finish_group().ok()?;
        if let Some((producers, _)) = self.producers.take() {
            self.builder.producers(producers);
        }
        if self.began { self.builder.finish() } else { None }
    }

    fn head(&mut self, rest: &mut PieceReader<'_>) -> Option<()> {
        let (last_id, max_deleted_id, added) = (rest.id()?, rest.id()?, rest.number()?);
        self.builder.ids(last_id, max_deleted_id, added as u64);
        self.began = true;
        Some(())
    }

    fn block(&mut self, rest: &mut PieceReader<'_>) -> Result<Option<()>, Error> {
        let (Some(id), Some(data)) = (rest.id(), rest.bytes()) else { return Ok(None) };
        self.builder.block(id, data.to_vec()).map(Some).ok_or(Error::Corrupt("a stream's block"))
    }

    fn group(&mut self, rest: &mut PieceReader<'_>) -> Result<Option<()>, Error> {
        let (Some(name), Some(last_id), Some(read)) = (rest.bytes(), rest.id(), rest.option()) else {
            return Ok(None);
        };
        self.finish_group()?;
        self.group = Some(Group::new(name, last_id, read.map(|read| read as u64)));
        Ok(Some(()))
    }

    fn consumer(&mut self, rest: &mut PieceReader<'_>) -> Result<Option<()>, Error> {
        let (Some(name), Some(seen), Some(active)) = (rest.bytes(), rest.number(), rest.option()) else {
            return Ok(None);
        };
        let group = self.group.as_mut().filter(|group| group.pending_len() == 0);
        let consumer = Consumer::new(name, Millis(seen), active.map(Millis));
        let added = group.is_some_and(|group| group.add_consumer(consumer));
        if added { Ok(Some(())) } else { Err(Error::Corrupt("a consumer")) }
    }

    fn pending(&mut self, rest: &mut PieceReader<'_>) -> Result<Option<()>, Error> {
        let (Some(id), Some(rank), Some(delivered), Some(deliveries)) =
            (rest.id(), rest.array::<4>(), rest.number(), rest.number())
        else {
            return Ok(None);
        };
        let corrupt = || Error::Corrupt("a pending entry");
        let group = self.group.as_mut().ok_or_else(corrupt)?;
        let consumer = group.consumer_at(u32::from_le_bytes(rank) as usize).ok_or_else(corrupt)?;
        let name: Blob = consumer.name().clone();
        if group.last_pending().is_some_and(|last| last.id >= id) {
            return Err(corrupt());
        }
        group.assign(id, &name, Millis(delivered), deliveries as u64);
        Ok(Some(()))
    }

    fn memory(&mut self, rest: &mut PieceReader<'_>) -> Result<Option<()>, Error> {
        let (Some(seconds), Some(messages_max), Some(added), Some(duplicates)) =
            (rest.number(), rest.number(), rest.number(), rest.number())
        else {
            return Ok(None);
        };
        self.finish_group()?;
        let memory = ProducerRetention { seconds: seconds as u64, messages_max: messages_max as u64 };
        let producers = Producers::new(memory, added as u64, duplicates as u64);
        self.producers = Some((producers, Blob::EMPTY));
        Ok(Some(()))
    }

    fn producer(&mut self, rest: &mut PieceReader<'_>) -> Result<Option<()>, Error> {
        let Some(name) = rest.bytes() else { return Ok(None) };
        let (_, producer) = self.producers.as_mut().ok_or(Error::Corrupt("a producer"))?;
        *producer = Blob::shared(name);
        Ok(Some(()))
    }

    fn message(&mut self, rest: &mut PieceReader<'_>) -> Result<Option<()>, Error> {
        let (Some(entry), Some(id)) = (rest.id(), rest.bytes()) else { return Ok(None) };
        let (producers, producer) = self.producers.as_mut().ok_or(Error::Corrupt("a producer's message"))?;
        producers.push(producer, ProducerMessage { id: Blob::shared(id), entry });
        Ok(Some(()))
    }

    fn finish_group(&mut self) -> Result<(), Error> {
        match self.group.take() {
            Some(group) => self.builder.group(group).ok_or(Error::Corrupt("a duplicate consumer group")),
            None => Ok(()),
        }
    }
}

fn consumer(groups: &CowTree<Group>, at: usize, rank: usize) -> Option<&Consumer> {
    groups.get(at)?.consumer_at(rank)
}

fn push_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = u32::try_from(bytes.len()).expect("an argument is shorter than 4 GiB");
    out.extend(len.to_le_bytes());
    out.extend_from_slice(bytes);
}

fn push_option(out: &mut Vec<u8>, number: Option<i64>) {
    out.push(u8::from(number.is_some()));
    out.extend(number.unwrap_or(0).to_le_bytes());
}

/// The unread bytes of a piece, which may be incomplete.
struct PieceReader<'a>(&'a [u8]);

impl<'a> PieceReader<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    fn id(&mut self) -> Option<StreamId> {
        self.array().map(StreamId::from_bytes)
    }

    fn number(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }

    fn option(&mut self) -> Option<Option<i64>> {
        let [there] = self.array()?;
        let number = self.number()?;
        Some((there != 0).then_some(number))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = u32::from_le_bytes(self.array()?) as usize;
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(bytes)
    }
}

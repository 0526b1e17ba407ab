//! Streaming snapshot decoder. It trusts no length and never panics on malformed input.

use super::{
    ACCESSED, BYTES, DATABASE, END, ENTRY, EXPIRES, HEADER, INTEGER, LIST_BLOCKS, LIST_PACKED, MAGIC, MORE,
    PACKED, PACKED_SCORES, RAW, REMOVALS, SCORE_TREE, SELECT, SET_INTS, SET_PACKED, SET_TABLE, STREAM,
    SWAPPED, TABLE, TIMED_PACK, TIMED_TABLE, VARINT_BYTES_MAX, VERSION, VERSION_WITH_DEFAULT_DATABASES,
    VERSION_WITH_SEQUENTIAL_DATABASES,
};
use crate::hash::Record;
use crate::list::Blocks;
use crate::listpack::Listpack;
use crate::removals::PREFIXES;
use crate::sorted_set::split_scored;
use crate::stream::StreamDecoder;
use crate::{
    Blob, CowMap, DATABASES, DbIndex, Entry, Error, HashValue, Keyspace, ListValue, Millis, Seed, SetValue,
    SortedSetValue, StringValue, Value, packed,
};

/// Reads the blocks of an [`crate::Encoder`] in their order.
#[derive(Debug, Default)]
pub struct Decoder {
    /// Set once the header has been read.
    keyspace: Option<Keyspace>,
    version: u16,
    /// The database of the last `database` record.
    declared: Option<DbIndex>,
    /// The database that entries belong to.
    db: Option<DbIndex>,
    partial: Option<Partial>,
    keys: u64,
    ended: bool,
}

impl Decoder {
    /// A decoder at the first block.
    pub fn new() -> Decoder {
        Decoder::default()
    }

    /// Decodes the next block. After an error, the decoder must be discarded.
    pub fn push(&mut self, block: &[u8]) -> Result<(), Error> {
        let mut bytes = BlockReader(block);
        while let Some(kind) = bytes.next_kind() {
            if self.ended {
                return Err(Error::Corrupt("data after the end marker"));
            }
            match (kind, self.keyspace.is_some(), self.partial.is_some()) {
                (HEADER, false, _) => self.header(&mut bytes)?,
                (_, false, _) => return Err(Error::Magic),
                (MORE, _, true) => self.piece(&mut bytes)?,
                (_, _, true) => return Err(Error::Corrupt("an incomplete entry")),
                (DATABASE, ..) => self.database(&mut bytes)?,
                (SWAPPED, ..) => self.swapped(&mut bytes)?,
                (REMOVALS, ..) => self.removals(&mut bytes)?,
                (SELECT, ..) if self.version > VERSION_WITH_SEQUENTIAL_DATABASES => {
                    self.select(&mut bytes)?
                }
                (ENTRY, ..) => self.entry(&mut bytes)?,
                (END, ..) => self.end(&mut bytes)?,
                (tag, ..) => return Err(Error::Unknown { what: "record", tag }),
            }
        }
        Ok(())
    }

    /// The keyspace, once the last block was taken.
    pub fn finish(self) -> Result<Keyspace, Error> {
        match self.keyspace {
            Some(keyspace) if self.ended => Ok(keyspace),
            _ => Err(Error::Truncated("the sequence of blocks")),
        }
    }

    fn header(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        if bytes.array::<4>("the header")? != *MAGIC {
            return Err(Error::Magic);
        }
        let version = u16::from_le_bytes(bytes.array("the header")?);
        if !(1..=VERSION).contains(&version) {
            return Err(Error::Version(version));
        }
        let seed = Seed(bytes.array("the header")?);
        let [databases] = bytes.array("the header")?;
        if usize::from(databases) != DATABASES {
            return Err(Error::Corrupt("the database count does not match"));
        }
        (self.keyspace, self.version) = (Some(Keyspace::new(seed)), version);
        Ok(())
    }

    fn database(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        let [index] = bytes.array("a database")?;
        let index = DbIndex::new(i64::from(index))
            .filter(|index| index.index() < DATABASES || self.version > VERSION_WITH_DEFAULT_DATABASES)
            .ok_or(Error::Corrupt("a database index out of range"))?;
        if self.declared.is_some_and(|before| before >= index) {
            return Err(Error::Corrupt("databases out of order"));
        }
        (self.declared, self.db) = (Some(index), Some(index));
        let floor = u64::from_le_bytes(bytes.array("a database")?);
        let (keyspace, db) = self.current_db()?;
        keyspace.db_mut(db).removals.raise_floor(crate::Version(floor));
        Ok(())
    }

    fn select(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        let [index] = bytes.array("a database")?;
        let index = DbIndex::new(i64::from(index)).filter(|index| Some(*index) <= self.declared);
        self.db = Some(index.ok_or(Error::Corrupt("databases out of order"))?);
        Ok(())
    }

    fn swapped(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        let version = u64::from_le_bytes(bytes.array("a database swap")?);
        let (keyspace, db) = self.current_db()?;
        keyspace.db_mut(db).removals.record_swap(crate::Version(version));
        Ok(())
    }

    fn removals(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        let count = u16::from_le_bytes(bytes.array("removals")?);
        let (keyspace, db) = self.current_db()?;
        for _ in 0..count {
            let prefix = u16::from_le_bytes(bytes.array("removals")?);
            let version = u64::from_le_bytes(bytes.array("removals")?);
            if usize::from(prefix) >= PREFIXES {
                return Err(Error::Corrupt("a removal out of range"));
            }
            keyspace.db_mut(db).removals.record_prefix(usize::from(prefix), crate::Version(version));
        }
        Ok(())
    }

    fn entry(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        self.current_db()?;
        let [tag] = bytes.array("an entry")?;
        let expires = match tag & EXPIRES {
            0 => None,
            _ => Some(Millis(i64::from_le_bytes(bytes.array("an entry")?))),
        };
        if expires == Some(Millis(i64::MIN)) {
            return Err(Error::Corrupt("an expiry with the reserved value for none"));
        }
        let accessed = match tag & ACCESSED {
            0 => 0,
            _ => u32::from_le_bytes(bytes.array("an entry")?),
        };
        let version = crate::Version(bytes.varint("an entry")?);
        let key_left = bytes.varint("an entry")?;
        let value_left = bytes.varint("an entry")?;
        let value = ValueDecoder::new(tag & !(EXPIRES | ACCESSED), self.current_db()?.0.seed())?;
        self.partial =
            Some(Partial { expires, accessed, version, key_left, key: Vec::new(), value_left, value });
        self.piece(bytes)
    }

    fn piece(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        let Some(mut partial) = self.partial.take() else { return Ok(()) };
        partial.key.extend_from_slice(bytes.up_to(&mut partial.key_left));
        if partial.key_left == 0 {
            partial.value.push(bytes.up_to(&mut partial.value_left))?;
            partial.value.reserve(partial.value_left);
        }
        if partial.key_left > 0 || partial.value_left > 0 {
            self.partial = Some(partial);
            return Ok(());
        }
        let value = partial.value.finish()?;
        let (keyspace, db) = self.current_db()?;
        let entry = Entry::new(value, partial.expires, partial.version, partial.accessed);
        if keyspace.db_mut(db).put(&partial.key, entry).is_some() {
            return Err(Error::Corrupt("a duplicate key"));
        }
        self.keys += 1;
        Ok(())
    }

    fn end(&mut self, bytes: &mut BlockReader<'_>) -> Result<(), Error> {
        if u64::from_le_bytes(bytes.array("the end")?) != self.keys {
            return Err(Error::Corrupt("the key count does not match"));
        }
        self.ended = true;
        Ok(())
    }

    /// Returns the keyspace and the database that is being decoded.
    fn current_db(&mut self) -> Result<(&mut Keyspace, DbIndex), Error> {
        match (&mut self.keyspace, self.db) {
            (Some(keyspace), Some(db)) => Ok((keyspace, db)),
            _ => Err(Error::Corrupt("an entry outside of a database")),
        }
    }
}

/// An entry that is only partly decoded.
#[derive(Debug)]
struct Partial {
    expires: Option<Millis>,
    accessed: u32,
    version: crate::Version,
    key_left: u64,
    key: Vec<u8>,
    value_left: u64,
    value: ValueDecoder,
}

/// A value's declared length is trusted once this many of its bytes have arrived.
const PROVEN_BYTES_MIN: usize = 1 << 20;
/// The largest single reservation: the length of the longest string.
const RESERVED_BYTES_MAX: u64 = 512 << 20;

/// A value being decoded. Up to [`PROVEN_BYTES_MIN`], its buffer grows with the bytes received, not the declared
/// length.
#[derive(Debug)]
struct ValueDecoder {
    tag: u8,
    parts: Parts,
    /// The bytes not yet parsed into `parts`.
    rest: Vec<u8>,
}

/// The pieces parsed so far.
#[derive(Debug)]
enum Parts {
    /// Nothing: the value comes in one piece.
    None,
    Pairs(CowMap<Blob>),
    /// The pairs, and the expiries of the fields that have one.
    Records(CowMap<Blob>, Vec<(Blob, Millis)>),
    Members(CowMap<()>),
    Blocks(Blocks),
    Scored(SortedSetValue),
    Stream(Box<StreamDecoder>),
}

impl ValueDecoder {
    fn new(tag: u8, seed: Seed) -> Result<ValueDecoder, Error> {
        let parts = match tag {
            INTEGER | BYTES | RAW | PACKED | LIST_PACKED | SET_INTS | SET_PACKED | PACKED_SCORES
            | TIMED_PACK => Parts::None,
            LIST_BLOCKS => Parts::Blocks(Blocks::default()),
            TABLE => Parts::Pairs(CowMap::new(seed)),
            TIMED_TABLE => Parts::Records(CowMap::new(seed), Vec::new()),
            SET_TABLE => Parts::Members(CowMap::new(seed)),
            SCORE_TREE => Parts::Scored(SortedSetValue::new_tree(seed)),
            STREAM => Parts::Stream(Box::default()),
            tag => return Err(Error::Unknown { what: "type of value", tag }),
        };
        Ok(ValueDecoder { tag, parts, rest: Vec::new() })
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.rest.extend_from_slice(bytes);
        let mut used = 0;
        while let Some(taken) = self.parts.take(&self.rest[used..])? {
            used += taken;
        }
        self.rest.drain(..used);
        Ok(())
    }

    /// Allocates the rest of a long string at once: growing it step by step would hold it twice.
    fn reserve(&mut self, left: u64) {
        if matches!(self.parts, Parts::None) && self.rest.len() >= PROVEN_BYTES_MIN {
            // If this fails, the buffer grows as the bytes arrive.
            let _ = self.rest.try_reserve_exact(left.min(RESERVED_BYTES_MAX) as usize);
        }
    }

    fn finish(self) -> Result<Value, Error> {
        let ValueDecoder { tag, parts, rest } = self;
        match parts {
            Parts::None => decode_contiguous(tag, rest),
            Parts::Pairs(map) if rest.is_empty() && !map.is_empty() => {
                Ok(Value::hash(HashValue::from_table(map)))
            }
            Parts::Pairs(_) => Err(Error::Corrupt("a hash table")),
            Parts::Records(map, expiries) if rest.is_empty() => HashValue::from_timed_table(map, expiries)
                .map(Value::hash)
                .ok_or(Error::Corrupt("a hash table without expiries")),
            Parts::Records(..) => Err(Error::Corrupt("a hash table with expiries")),
            Parts::Members(map) if rest.is_empty() && !map.is_empty() => {
                Ok(Value::set(SetValue::from_table(map)))
            }
            Parts::Members(_) => Err(Error::Corrupt("a set table")),
            Parts::Blocks(blocks) if rest.is_empty() && !blocks.is_empty() => {
                Ok(Value::list(ListValue::from_blocks(blocks)))
            }
            Parts::Blocks(_) => Err(Error::Corrupt("a list of blocks")),
            Parts::Scored(set) if rest.is_empty() && !set.is_empty() => Ok(Value::sorted_set(set)),
            Parts::Scored(_) => Err(Error::Corrupt("a sorted set")),
            Parts::Stream(build) if rest.is_empty() => {
                build.finish().map(Value::stream).ok_or(Error::Corrupt("a stream"))
            }
            Parts::Stream(_) => Err(Error::Corrupt("a truncated stream")),
        }
    }
}

impl Parts {
    /// Consumes the first piece and returns its length, or `None` if it is incomplete.
    fn take(&mut self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        match self {
            Parts::None => Ok(None),
            Parts::Pairs(map) => {
                let Some((field, value, after)) = split_pair(bytes) else { return Ok(None) };
                if map.insert(field, Blob::new(value)).is_some() {
                    return Err(Error::Corrupt("a duplicate field"));
                }
                Ok(Some(bytes.len() - after.len()))
            }
            Parts::Records(map, expiries) => {
                let Some((record, after)) = Record::split(bytes) else { return Ok(None) };
                if map.insert(record.field, Blob::new(record.value)).is_some() {
                    return Err(Error::Corrupt("a duplicate field"));
                }
                expiries.extend(record.expires.map(|at| (Blob::new(record.field), at)));
                Ok(Some(bytes.len() - after.len()))
            }
            Parts::Members(map) => {
                let Some((member, after)) = packed::split_one(bytes) else { return Ok(None) };
                if map.insert(member, ()).is_some() {
                    return Err(Error::Corrupt("a duplicate member"));
                }
                Ok(Some(bytes.len() - after.len()))
            }
            Parts::Blocks(blocks) => {
                let Some((data, after)) = packed::split_one(bytes) else { return Ok(None) };
                blocks.push_block(Listpack::from_data(data.to_vec()).ok_or(Error::Corrupt("a block"))?);
                Ok(Some(bytes.len() - after.len()))
            }
            Parts::Scored(set) => {
                let Some((member, score, after)) = split_scored(bytes) else { return Ok(None) };
                if !set.push_last(member, score) {
                    return Err(Error::Corrupt("a member out of order"));
                }
                Ok(Some(bytes.len() - after.len()))
            }
            Parts::Stream(build) => build.take(bytes),
        }
    }
}

/// Decodes a value whose type is stored in one piece.
fn decode_contiguous(tag: u8, bytes: Vec<u8>) -> Result<Value, Error> {
    match tag {
        INTEGER => {
            let bytes = bytes.try_into().map_err(|_| Error::Corrupt("an integer of the wrong width"))?;
            Ok(Value::integer(i64::from_le_bytes(bytes)))
        }
        BYTES => Ok(Value::String(StringValue::Bytes(Blob::from(bytes)))),
        RAW => Ok(Value::String(StringValue::Raw(bytes.into()))),
        LIST_PACKED => ListValue::from_packed(bytes).map(Value::list).ok_or(Error::Corrupt("a packed list")),
        SET_INTS => SetValue::from_ints(bytes).map(Value::set).ok_or(Error::Corrupt("a set of integers")),
        SET_PACKED => SetValue::from_packed(bytes).map(Value::set).ok_or(Error::Corrupt("a packed set")),
        TIMED_PACK => HashValue::from_timed_pack(bytes)
            .map(Value::hash)
            .ok_or(Error::Corrupt("a packed hash with expiries")),
        PACKED_SCORES => SortedSetValue::from_packed(bytes)
            .map(Value::sorted_set)
            .ok_or(Error::Corrupt("a packed sorted set")),
        _ => HashValue::from_packed(bytes).map(Value::hash).ok_or(Error::Corrupt("a packed hash")),
    }
}

fn split_pair(data: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (field, rest) = packed::split_one(data)?;
    let (value, rest) = packed::split_one(rest)?;
    Some((field, value, rest))
}

/// The unread part of a block.
struct BlockReader<'a>(&'a [u8]);

impl<'a> BlockReader<'a> {
    fn next_kind(&mut self) -> Option<u8> {
        let (kind, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*kind)
    }

    fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Error> {
        let (array, rest) = self.0.split_first_chunk::<N>().ok_or(Error::Truncated(what))?;
        self.0 = rest;
        Ok(*array)
    }

    fn varint(&mut self, what: &'static str) -> Result<u64, Error> {
        let mut number = 0;
        for i in 0..VARINT_BYTES_MAX {
            let [byte] = self.array(what)?;
            number |= u64::from(byte & 0x7f) << (7 * i);
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(Error::Corrupt("an unterminated varint"))
    }

    /// Reads at most `left` bytes, and subtracts their number from `left`.
    fn up_to(&mut self, left: &mut u64) -> &'a [u8] {
        let len = usize::try_from(*left).unwrap_or(usize::MAX).min(self.0.len());
        let (bytes, rest) = self.0.split_at(len);
        self.0 = rest;
        *left -= len as u64;
        bytes
    }
}

//! Reads one value of an RDB file: a small one as a `DUMP` payload, a large one in parts.
//!
//! The value's bytes are recorded while it is skipped. Once they exceed [`WHOLE_BYTES_MAX`], they are decoded into the
//! first part, and the rest is decoded as it arrives.
//!
//! Newer encodings are converted to types that Redis 7.2 reads: streams lose what later versions added, and template
//! hashes get their field names.

use std::io::Read;
use std::ops::Range;
use std::sync::Arc;

use quorate_commands::Settings;
use quorate_commands::rdb::kind::*;
use quorate_commands::rdb::{self, LoadOptions, Source, crc64};
use quorate_keyspace::{Seed, Value};

use super::input::Input;
use super::newer::{HASH_TEMPLATE_LISTPACK_REFERENCE, HASH_TEMPLATE_REFERENCE};
use super::repair::repair_stream;
use super::{PART_BYTES, STREAM_BYTES_MAX, Templates, WHOLE_BYTES_MAX};
use crate::Error;

pub(super) const MODULE_1: u8 = 6;
pub(super) const MODULE_2: u8 = 7;
/// The opcode that ends a module value.
const MODULE_END: u64 = 0;
/// Payload versions: Redis 7.0, the types added in 7.2, and the streams of Redis 8.8.
pub(crate) const PAYLOAD_VERSION: u16 = 10;
pub(crate) const PAYLOAD_VERSION_NEWER: u16 = 11;
/// Payload versions for hashes with field expiries, in Redis 7.4 and in Valkey 9.
const PAYLOAD_VERSION_EXPIRIES: u16 = 12;
const PAYLOAD_VERSION_VALKEY: u16 = 80;
const PAYLOAD_VERSION_STREAM_5: u16 = 14;
/// A payload ends with its version and its checksum.
pub(crate) const FOOTER_BYTES: usize = 2 + 8;
/// A private number for Valkey's hash with field expiries, whose real number Redis uses for another format.
const HASH_VALKEY: u8 = HASH_METADATA_PRE_GA | 0x80;

/// The latest time at which a field may expire; Valkey knows later ones.
pub(crate) const FIELD_EXPIRES_MAX: i64 = (1 << 46) - 1;

/// Maps Valkey's type number to [`HASH_VALKEY`] where it collides with Redis'.
pub(super) fn disambiguate(kind: u8, version: u16) -> u8 {
    let is_valkey = version >= PAYLOAD_VERSION_VALKEY;
    if is_valkey && kind == HASH_METADATA_PRE_GA { HASH_VALKEY } else { kind }
}

/// The type of a value that arrives in parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    /// A string.
    String,
    /// A list.
    List,
    /// A set.
    Set,
    /// A hash.
    Hash,
    /// A sorted set.
    SortedSet,
}

/// A part of a value.
#[derive(Debug, Clone, PartialEq)]
pub enum Part {
    /// Bytes of a string, elements of a list, or members of a set, in order.
    Elements(Vec<Vec<u8>>),
    /// Fields and values.
    Pairs(Vec<(Vec<u8>, Vec<u8>)>),
    /// Members and scores.
    Scores(Vec<(Vec<u8>, f64)>),
    /// Expiries of fields from earlier parts, in Unix milliseconds.
    Expiries(Vec<(Vec<u8>, i64)>),
}

/// Decodes the name from a module type's id: nine characters of six bits, then ten bits of version.
pub(super) fn module_name(id: u64) -> String {
    const CHARACTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|i| char::from(CHARACTERS[(id >> (58 - 6 * i) & 63) as usize])).collect()
}

/// Decodes the name of a class of key metadata: four characters of six bits, then a byte of version and flags.
pub(super) fn class_name(class: u32) -> String {
    module_name(u64::from(class >> 8) << 40)[..4].to_owned()
}

/// Skips a module's data, including its EOF opcode.
pub(super) fn skip_module(input: &mut Input<impl Read>) -> Result<(), Error> {
    loop {
        match input.length()? {
            MODULE_END => return Ok(()),
            1 | 2 => drop(input.length()?),
            3 => input.skip(4)?,
            4 => input.skip(8)?,
            5 => input.skip_string()?,
            other => return Err(input.corrupt(format!("corrupt module value: unknown opcode {other}"))),
        }
    }
}

/// The result of [`begin`].
pub(super) enum Begun {
    Empty,
    Whole(Vec<u8>),
    Parts(PartReader),
}

/// A value that is handed out in parts.
#[derive(Debug)]
pub(super) struct PartReader {
    kind: u8,
    /// Elements, pairs or nodes that were not yet read.
    left: u64,
    /// The field names of a template hash.
    names: Option<Arc<[Vec<u8>]>>,
    part: PartBuffer,
    /// The earliest field expiry, to which the others are relative.
    first: i64,
}

/// Reads a value, or as much of it as fits.
pub(super) fn begin(kind: u8, input: &mut Input<impl Read>, templates: &Templates) -> Result<Begun, Error> {
    if (HASH_TEMPLATE_LISTPACK..=HASH_TEMPLATE_REFERENCE).contains(&kind) {
        return begin_with_names(kind, input, templates);
    }
    input.record();
    if is_stream(kind) {
        let newer = skip_stream(kind, input)?;
        let record = input.take_record();
        return Ok(Begun::Whole(match newer.has_released {
            false => repaired(payload(kind.min(STREAM_3), &newer.cut_from(record))),
            true => as_older(kind, &record).ok_or_else(|| input.corrupt("corrupt stream"))?,
        }));
    }
    let first = first_expiry(kind, input)?;
    let count = if is_counted(kind) { input.length()? } else { 1 };
    let mut read = 0;
    while read < count && input.recorded_bytes() <= WHOLE_BYTES_MAX {
        skip_unit(kind, input)?;
        read += 1;
    }
    let offset = input.offset();
    let record = input.take_record();
    if count == 0 || record.len() <= EMPTY_BYTES_MAX && is_empty(kind, &record, count) {
        return Ok(Begun::Empty);
    }
    if read == count && record.len() <= WHOLE_BYTES_MAX {
        return Ok(Begun::Whole(payload(kind, &record)));
    }
    let mut open = PartReader { first, ..PartReader::new(kind, read) };
    let mut again = Input::new(&record[..], Vec::new(), offset - record.len() as u64);
    first_expiry(kind, &mut again)?;
    if is_counted(kind) {
        again.length()?;
    }
    while open.left > 0 {
        open.unit(&mut again)?;
    }
    open.left = count - read;
    Ok(Begun::Parts(open))
}

/// Reads a template hash, whose field names precede its values or are elsewhere in the file.
fn begin_with_names(kind: u8, input: &mut Input<impl Read>, templates: &Templates) -> Result<Begun, Error> {
    let is_packed = matches!(kind, HASH_TEMPLATE_LISTPACK | HASH_TEMPLATE_LISTPACK_REFERENCE);
    let mut names = None;
    if matches!(kind, HASH_TEMPLATE_LISTPACK | HASH_TEMPLATE) {
        names = Some(match input.length()? {
            0 => elements(HASH_LISTPACK, input)?,
            1 => (0..input.length()?).map(|_| input.string()).collect::<Result<_, _>>()?,
            other => {
                return Err(
                    input.corrupt(format!("corrupt hash: unknown encoding {other} of its field names"))
                );
            }
        });
    }
    let mut values = if is_packed { elements(HASH_LISTPACK, input)? } else { Vec::new() };
    let number = if !is_packed && names.is_none() {
        Some(input.length()?)
    } else if is_packed && !values.is_empty() {
        std::str::from_utf8(&values.remove(0)).ok().and_then(|number| number.parse().ok())
    } else {
        None
    };
    let names = match names {
        Some(names) => Some(names.into()),
        None => number.and_then(|number| templates.get(&number)).map(Arc::clone),
    };
    let Some(names) = names.filter(|names| !is_packed || names.len() == values.len()) else {
        return Err(input.corrupt("corrupt hash: its template is missing or does not match its values"));
    };
    let mut open = PartReader::new(HASH, names.len() as u64);
    if is_packed {
        open.left = 0;
        for (name, value) in names.iter().zip(values) {
            open.push(name.clone());
            open.push(value);
        }
    } else {
        open.names = Some(names);
        while open.left > 0 && open.part.bytes <= WHOLE_BYTES_MAX {
            open.unit(input)?;
        }
    }
    if open.left > 0 || open.part.bytes > WHOLE_BYTES_MAX {
        return Ok(Begun::Parts(open));
    }
    let mut record = Vec::with_capacity(open.part.bytes + 16);
    rdb::write_length(open.part.elements.len() as u64 / 2, &mut record);
    open.part.elements.iter().for_each(|element| rdb::write_string(element, &mut record));
    Ok(if open.part.elements.is_empty() { Begun::Empty } else { Begun::Whole(payload(HASH, &record)) })
}

/// Reads a packed string, such as a listpack, and returns its elements.
fn elements(kind: u8, input: &mut Input<impl Read>) -> Result<Vec<Vec<u8>>, Error> {
    let bytes = input.string()?;
    let mut found = Vec::new();
    let walk = rdb::visit(kind, &bytes, &mut |element| {
        found.push(element.to_vec());
        Ok(())
    });
    walk.map_err(|error| input.corrupt(error.to_string()))?;
    Ok(found)
}

/// Only a value up to this size, a few empty nodes, is tested for being empty.
const EMPTY_BYTES_MAX: usize = 64;

/// Whether a packed value has no elements.
fn is_empty(kind: u8, record: &[u8], count: u64) -> bool {
    let mut open = PartReader::new(kind, count);
    // Pass the bytes as read-ahead, to avoid allocating a read buffer for every small value.
    let mut again = Input::new(std::io::empty(), record.to_vec(), 0);
    let is_packed =
        !matches!(kind, STRING | LIST | SET | SORTED_SET | SORTED_SET_2 | HASH) && !has_field_expiries(kind);
    if first_expiry(kind, &mut again).is_err() || is_counted(kind) && again.length().is_err() {
        return false;
    }
    // A value that cannot be decoded is left for `RESTORE` to reject.
    is_packed && open.part(&mut again).is_ok_and(|part| part.is_none())
}

fn payload(kind: u8, value: &[u8]) -> Vec<u8> {
    let version = match kind {
        HASH_VALKEY => PAYLOAD_VERSION_VALKEY,
        HASH_METADATA_PRE_GA..=HASH_LISTPACK_EX => PAYLOAD_VERSION_EXPIRIES,
        SET_LISTPACK.. => PAYLOAD_VERSION_NEWER,
        _ => PAYLOAD_VERSION,
    };
    with_footer(kind, value, version)
}

/// Decodes a `DUMP` payload as a server with default settings does.
pub(crate) fn decode(payload: &[u8]) -> Result<Value, rdb::Error> {
    rdb::restore(payload, LoadOptions { seed: Seed([0; 16]), settings: &Settings::default() })
}

/// Builds a `DUMP` payload from a type and its encoded value.
pub(crate) fn with_footer(kind: u8, value: &[u8], version: u16) -> Vec<u8> {
    let mut payload = Vec::with_capacity(value.len() + 11);
    payload.push(if kind == HASH_VALKEY { HASH_METADATA_PRE_GA } else { kind });
    payload.extend_from_slice(value);
    payload.extend(version.to_le_bytes());
    let checksum = crc64(&payload);
    payload.extend(checksum.to_le_bytes());
    payload
}

fn is_counted(kind: u8) -> bool {
    matches!(kind, LIST | SET | SORTED_SET | SORTED_SET_2 | HASH | LIST_QUICKLIST | LIST_QUICKLIST_2)
        || has_field_expiries(kind)
}

/// Whether this is a hash type that stores an expiry with each field.
fn has_field_expiries(kind: u8) -> bool {
    matches!(kind, HASH_METADATA_PRE_GA | HASH_METADATA | HASH_VALKEY)
}

/// The earliest expiry of a field, where a value begins with it.
fn first_expiry(kind: u8, input: &mut Input<impl Read>) -> Result<i64, Error> {
    let is_there = matches!(kind, HASH_METADATA | HASH_LISTPACK_EX);
    if is_there { input.array().map(i64::from_le_bytes) } else { Ok(0) }
}

fn skip_unit(kind: u8, input: &mut Input<impl Read>) -> Result<(), Error> {
    match kind {
        HASH => {
            input.skip_string()?;
            input.skip_string()
        }
        HASH_METADATA | HASH_METADATA_PRE_GA => {
            input.length()?;
            input.skip_string()?;
            input.skip_string()
        }
        HASH_VALKEY => {
            input.skip_string()?;
            input.skip_string()?;
            input.skip(8)
        }
        SORTED_SET => {
            input.skip_string()?;
            input.text_score().map(drop)
        }
        SORTED_SET_2 => {
            input.skip_string()?;
            input.skip(8)
        }
        LIST_QUICKLIST_2 => {
            node(input)?;
            input.skip_string()
        }
        _ => input.skip_string(),
    }
}

fn node(input: &mut Input<impl Read>) -> Result<u64, Error> {
    match input.length()? {
        node @ (NODE_PLAIN | NODE_PACKED) => Ok(node),
        node => Err(input.corrupt(format!("corrupt list: unknown node type {node}"))),
    }
}

pub(super) fn is_stream(kind: u8) -> bool {
    matches!(kind, STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5)
}

/// The ranges of a recorded stream that Redis 7.2 does not know.
#[derive(Default)]
struct Newer {
    parts: Vec<Range<usize>>,
    /// Whether they hold data that must be kept: entries that consumers have released.
    has_released: bool,
}

impl Newer {
    fn cut_from(&self, record: Vec<u8>) -> Vec<u8> {
        if self.parts.is_empty() {
            return record;
        }
        let (mut older, mut at) = (Vec::with_capacity(record.len()), 0);
        for part in &self.parts {
            older.extend_from_slice(&record[at..part.start]);
            at = part.end;
        }
        older.extend_from_slice(&record[at..]);
        older
    }
}

fn skip_stream(kind: u8, input: &mut Input<impl Read>) -> Result<Newer, Error> {
    const IDS: [u64; 3] = [2, 7, 7];
    let newer = usize::from(kind != STREAM) + usize::from(kind >= STREAM_3);
    let (start, mut more) = (input.offset(), Newer::default());
    for _ in 0..input.length()? {
        input.skip_string()?;
        input.skip_string()?;
        bound_stream(input, start)?;
    }
    // The length; the last id; the first, the highest that was deleted, and how many there ever were.
    for _ in 0..1 + IDS[newer] {
        input.length()?;
    }
    for _ in 0..input.length()? {
        input.skip_string()?;
        for _ in 0..2 + newer.min(1) {
            input.length()?;
        }
        for _ in 0..input.length()? {
            input.skip(16 + 8)?;
            input.length()?;
            bound_stream(input, start)?;
        }
        for _ in 0..input.length()? {
            input.skip_string()?;
            input.skip(if kind >= STREAM_3 { 16 } else { 8 })?;
            for _ in 0..input.length()? {
                input.skip(16)?;
                bound_stream(input, start)?;
            }
            bound_stream(input, start)?;
        }
        if kind >= STREAM_5 {
            let at = input.recorded_bytes();
            for _ in 0..input.length()? {
                more.has_released = true;
                input.skip(16)?;
                bound_stream(input, start)?;
            }
            more.parts.push(at..input.recorded_bytes());
        }
    }
    if kind >= STREAM_4 {
        let at = input.recorded_bytes();
        skip_producers(input, start)?;
        more.parts.push(at..input.recorded_bytes());
    }
    Ok(more)
}

/// Skips a stream's producer records.
fn skip_producers(input: &mut Input<impl Read>, start: u64) -> Result<(), Error> {
    input.length()?;
    input.length()?;
    for _ in 0..input.length()? {
        input.skip_string()?;
        for _ in 0..input.length()? {
            input.skip_string()?;
            input.length()?;
            input.length()?;
            bound_stream(input, start)?;
        }
    }
    input.length()?;
    input.length().map(drop)
}

fn bound_stream(input: &Input<impl Read>, start: u64) -> Result<(), Error> {
    if input.offset() - start > STREAM_BYTES_MAX as u64 {
        let what = format!("a stream of more than {STREAM_BYTES_MAX} bytes");
        return Err(Error::Unsupported { offset: input.offset(), what });
    }
    Ok(())
}

fn repaired(stream: Vec<u8>) -> Vec<u8> {
    repair_stream(&stream).unwrap_or(stream)
}

/// Re-encodes a stream with released entries in the format of older servers.
fn as_older(kind: u8, record: &[u8]) -> Option<Vec<u8>> {
    let newer = repaired(with_footer(kind, record, PAYLOAD_VERSION_STREAM_5));
    Some(rdb::dump(&decode(&newer).ok()?))
}

/// Decoded elements that have not been returned yet.
#[derive(Debug, Default)]
struct PartBuffer {
    bytes: usize,
    elements: Vec<Vec<u8>>,
    scores: Vec<f64>,
    expiries: Vec<(Vec<u8>, i64)>,
}

impl PartReader {
    fn new(kind: u8, left: u64) -> PartReader {
        PartReader { kind, left, names: None, part: PartBuffer::default(), first: 0 }
    }

    pub(super) fn kind(&self) -> Type {
        match self.kind {
            STRING => Type::String,
            LIST | LIST_ZIPLIST | LIST_QUICKLIST | LIST_QUICKLIST_2 => Type::List,
            SET | SET_INTSET | SET_LISTPACK => Type::Set,
            HASH | HASH_ZIPMAP | HASH_ZIPLIST | HASH_LISTPACK | HASH_VALKEY => Type::Hash,
            HASH_METADATA_PRE_GA..=HASH_LISTPACK_EX => Type::Hash,
            _ => Type::SortedSet,
        }
    }

    /// The next part; none at the value's end.
    pub(super) fn part(&mut self, input: &mut Input<impl Read>) -> Result<Option<Part>, Error> {
        if self.part.elements.is_empty() && !self.part.expiries.is_empty() {
            return Ok(Some(Part::Expiries(std::mem::take(&mut self.part.expiries))));
        }
        while self.left > 0 && self.part.bytes < PART_BYTES {
            self.unit(input)?;
        }
        if self.part.elements.is_empty() {
            return Ok(None);
        }
        // The contents of one node or one string may exceed a part.
        let mut end = 0;
        let mut bytes = 0;
        let step = if matches!(self.kind(), Type::Hash) { 2 } else { 1 };
        while end < self.part.elements.len() && bytes < PART_BYTES {
            bytes += self.part.elements[end..].iter().take(step).map(Vec::len).sum::<usize>() + step;
            end = (end + step).min(self.part.elements.len());
        }
        let rest = self.part.elements.split_off(end);
        let elements = std::mem::replace(&mut self.part.elements, rest);
        self.part.bytes = self.part.bytes.saturating_sub(bytes);
        Ok(Some(match self.kind() {
            Type::Hash => {
                let mut elements = elements.into_iter();
                let mut pairs = Vec::with_capacity(end / 2);
                while let (Some(field), Some(value)) = (elements.next(), elements.next()) {
                    pairs.push((field, value));
                }
                Part::Pairs(pairs)
            }
            Type::SortedSet => {
                let rest = self.part.scores.split_off(end);
                let scores = std::mem::replace(&mut self.part.scores, rest);
                Part::Scores(elements.into_iter().zip(scores).collect())
            }
            _ => Part::Elements(elements),
        }))
    }

    fn unit(&mut self, input: &mut Input<impl Read>) -> Result<(), Error> {
        self.left -= 1;
        match self.kind {
            STRING => {
                let string = input.string()?;
                for piece in string.chunks(PART_BYTES) {
                    self.push(piece.to_vec());
                }
            }
            LIST | SET => self.push(input.string()?),
            HASH => {
                let name = match &self.names {
                    // `left` counts from the end.
                    Some(names) => names[names.len() - 1 - self.left as usize].clone(),
                    None => input.string()?,
                };
                self.push(name);
                self.push(input.string()?);
            }
            HASH_METADATA | HASH_METADATA_PRE_GA => {
                let after = input.length()?;
                let expires = rdb::expiry(self.kind, self.first, after);
                let expires = expires.ok_or_else(|| input.corrupt("corrupt hash: invalid field expiry"))?;
                let (field, value) = (input.string()?, input.string()?);
                self.expiring(field, value, expires.map(|at| at.0));
            }
            HASH_VALKEY => {
                let (field, value) = (input.string()?, input.string()?);
                let at = i64::from_le_bytes(input.array()?);
                self.expiring(field, value, (at != -1).then_some(at));
            }
            HASH_LISTPACK_EX | HASH_LISTPACK_EX_PRE_GA => {
                let bytes = input.string()?;
                let walk = rdb::records(&bytes, &mut |field, value, expires| {
                    self.expiring(field.to_vec(), value.to_vec(), expires.map(|at| at.0));
                    Ok(())
                });
                walk.map_err(|error| input.corrupt(error.to_string()))?;
            }
            SORTED_SET | SORTED_SET_2 => {
                let member = input.string()?;
                let score = match self.kind {
                    SORTED_SET => input.text_score()?,
                    _ => f64::from_le_bytes(input.array()?),
                };
                self.push(member);
                self.score(score, input)?;
            }
            LIST_QUICKLIST_2 if node(input)? == NODE_PLAIN => self.push(input.string()?),
            _ => self.packed(input)?,
        }
        Ok(())
    }

    fn packed(&mut self, input: &mut Input<impl Read>) -> Result<(), Error> {
        let found = elements(self.kind, input)?;
        let has_pairs = matches!(self.kind(), Type::Hash | Type::SortedSet);
        if has_pairs && found.len() % 2 == 1 {
            return Err(input.corrupt("corrupt hash or sorted set: odd number of elements"));
        }
        let mut found = found.into_iter();
        while let Some(element) = found.next() {
            self.push(element);
            if self.kind() == Type::SortedSet {
                let score = found.next().unwrap_or_default();
                let score = std::str::from_utf8(&score).ok().and_then(|score| score.parse().ok());
                self.score(score.unwrap_or(f64::NAN), input)?;
            }
        }
        Ok(())
    }

    fn expiring(&mut self, field: Vec<u8>, value: Vec<u8>, expires: Option<i64>) {
        let expires = expires.map(|at| at.clamp(0, FIELD_EXPIRES_MAX));
        self.part.expiries.extend(expires.map(|at| (field.clone(), at)));
        self.push(field);
        self.push(value);
    }

    fn push(&mut self, element: Vec<u8>) {
        // Count even an empty element.
        self.part.bytes += element.len() + 1;
        self.part.elements.push(element);
    }

    fn score(&mut self, score: f64, input: &Input<impl Read>) -> Result<(), Error> {
        if score.is_nan() {
            return Err(input.corrupt("corrupt sorted set: a score is not a number"));
        }
        self.part.scores.push(score);
        Ok(())
    }
}

//! Loads RDB values of every encoding.

use quorate_keyspace::{HashValue, ListBuilder, ListLimit, Millis, SetValue, SortedSetBuilder, Value};

use super::kind::*;
use super::packed::{self, Visit};
use super::{Dialect, Error, LoadOptions, Reader, Source, field_expiry, streams, templates};

/// Reads a value of this type.
pub fn load(kind: u8, reader: &mut Reader<'_>, shape: LoadOptions<'_>) -> Result<Value, Error> {
    match kind {
        STRING => Ok(Value::string(&reader.string()?)),
        LIST | LIST_ZIPLIST | LIST_QUICKLIST | LIST_QUICKLIST_2 => list(kind, reader, shape),
        SET | SET_INTSET | SET_LISTPACK => set(kind, reader, shape),
        HASH | HASH_ZIPMAP | HASH_ZIPLIST | HASH_LISTPACK => hash(kind, reader, shape),
        SORTED_SET | SORTED_SET_2 | SORTED_SET_ZIPLIST | SORTED_SET_LISTPACK => {
            sorted_set(kind, reader, shape)
        }
        STREAM | STREAM_2 | STREAM_3 => streams::load(kind, reader).map(Value::stream),
        // The remaining types differ between Redis and Valkey.
        HASH_METADATA_PRE_GA if reader.dialect() != Dialect::Shared => hash(kind, reader, shape),
        HASH_LISTPACK_EX_PRE_GA..=HASH_LISTPACK_EX if reader.dialect() == Dialect::Redis => {
            hash(kind, reader, shape)
        }
        HASH_TEMPLATE | HASH_TEMPLATE_LISTPACK if reader.dialect() == Dialect::Redis => {
            hash(kind, reader, shape)
        }
        STREAM_4 | STREAM_5 if reader.dialect() == Dialect::Redis => {
            streams::load(kind, reader).map(Value::stream)
        }
        kind => Err(Error::Type(kind)),
    }
}

fn list(kind: u8, reader: &mut Reader<'_>, shape: LoadOptions<'_>) -> Result<Value, Error> {
    let limit = ListLimit::from_setting(shape.settings.list_max_listpack_size());
    let (mut list, budget) = (ListBuilder::new(limit), reader.budget());
    let mut push = |element: &[u8]| {
        list.push(element);
        budget.check(list.heap_bytes())
    };
    match kind {
        LIST => {
            for _ in 0..reader.length()? {
                push(&reader.string()?)?;
            }
        }
        LIST_ZIPLIST => packed::ziplist(&reader.string()?, &mut push)?,
        LIST_QUICKLIST => {
            for _ in 0..reader.length()? {
                packed::ziplist(&reader.string()?, &mut push)?;
            }
        }
        _ => {
            for _ in 0..reader.length()? {
                match reader.length()? {
                    NODE_PLAIN => push(&reader.string()?)?,
                    NODE_PACKED => packed::listpack(&reader.string()?, &mut push)?,
                    _ => return Err(Error::Corrupt("a list node")),
                }
            }
        }
    }
    let list = list.finish();
    if list.is_empty() { Err(Error::Corrupt("a list")) } else { Ok(Value::list(list)) }
}

fn set(kind: u8, reader: &mut Reader<'_>, shape: LoadOptions<'_>) -> Result<Value, Error> {
    let limits = shape.settings.set_limits();
    let (mut set, budget) = (SetValue::new(), reader.budget());
    let mut insert = |member: &[u8]| match set.insert(member, limits, shape.seed) {
        true => budget.check(set.heap_bytes()),
        false => Err(Error::Corrupt("a set with a duplicate member")),
    };
    match kind {
        SET => {
            for _ in 0..reader.length()? {
                insert(&reader.string()?)?;
            }
        }
        SET_INTSET => packed::intset(&reader.string()?, &mut insert)?,
        _ => packed::listpack(&reader.string()?, &mut insert)?,
    }
    if set.is_empty() { Err(Error::Corrupt("a set")) } else { Ok(Value::set(set)) }
}

fn hash(kind: u8, reader: &mut Reader<'_>, shape: LoadOptions<'_>) -> Result<Value, Error> {
    let limits = shape.settings.hash_limits();
    let (mut hash, budget) = (HashValue::new(), reader.budget());
    let mut expiring: Vec<(Vec<u8>, Millis)> = Vec::new();
    let mut insert = |field: &[u8], value: &[u8]| match hash.insert(field, value, limits, shape.seed) {
        true => budget.check(hash.heap_bytes()),
        false => Err(Error::Corrupt("a hash with a duplicate field")),
    };
    if kind == HASH {
        for _ in 0..reader.length()? {
            insert(&reader.string()?, &reader.string()?)?;
        }
    } else if matches!(kind, HASH_METADATA_PRE_GA..=HASH_LISTPACK_EX) {
        field_expiry::load(kind, reader, &mut |field, value, expires| {
            insert(field, value)?;
            expiring.extend(expires.map(|at| (field.to_vec(), at)));
            Ok(())
        })?;
    } else if matches!(kind, HASH_TEMPLATE | HASH_TEMPLATE_LISTPACK) {
        templates::load(kind, reader, insert)?;
    } else {
        pairs(kind, reader, insert)?;
    }
    // Set the expiries after the hash has its final encoding.
    for (field, at) in expiring {
        hash.set_expires(&field, Some(at));
        budget.check(hash.heap_bytes())?;
    }
    if hash.is_empty() { Err(Error::Corrupt("a hash")) } else { Ok(Value::hash(hash)) }
}

fn sorted_set(kind: u8, reader: &mut Reader<'_>, shape: LoadOptions<'_>) -> Result<Value, Error> {
    let limits = shape.settings.sorted_set_limits();
    let (mut set, budget) = (SortedSetBuilder::new(limits, shape.seed), reader.budget());
    let mut insert = |member: &[u8], score: f64| {
        if score.is_nan() || set.insert(member, score).is_some() {
            return Err(Error::Corrupt("a sorted set with a duplicate member or a missing score"));
        }
        budget.check(set.heap_bytes())
    };
    if kind == SORTED_SET || kind == SORTED_SET_2 {
        for _ in 0..reader.length()? {
            let member = reader.string()?;
            let score = if kind == SORTED_SET { reader.text_double()? } else { reader.double()? };
            insert(&member, score)?;
        }
    } else {
        pairs(kind, reader, |member, score| {
            let score = std::str::from_utf8(score).ok().and_then(|score| score.parse().ok());
            insert(member, score.ok_or(Error::Corrupt("a score"))?)
        })?;
    }
    let set = set.finish();
    if set.is_empty() { Err(Error::Corrupt("a sorted set")) } else { Ok(Value::sorted_set(set)) }
}

/// Visits the pairs of a value that is kept in one string.
fn pairs(
    kind: u8,
    reader: &mut Reader<'_>,
    mut visit_pair: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut first: Option<Vec<u8>> = None;
    visit(kind, &reader.string()?, &mut |element| match first.take() {
        None => {
            first = Some(element.to_vec());
            Ok(())
        }
        Some(first) => visit_pair(&first, element),
    })?;
    if first.is_some() { Err(Error::Corrupt("a list of pairs")) } else { Ok(()) }
}

/// Visits the elements of a packed encoding: a whole value of this type, or one list node. A pair takes two visits.
///
/// # Errors
/// The bytes are corrupt, or the type has no packed encoding.
pub fn visit(kind: u8, bytes: &[u8], visit: Visit<'_>) -> Result<(), Error> {
    match kind {
        HASH_ZIPMAP => packed::zipmap(bytes, visit),
        LIST_ZIPLIST | LIST_QUICKLIST | HASH_ZIPLIST | SORTED_SET_ZIPLIST => packed::ziplist(bytes, visit),
        SET_INTSET => packed::intset(bytes, visit),
        LIST_QUICKLIST_2 | SET_LISTPACK | HASH_LISTPACK | SORTED_SET_LISTPACK => {
            packed::listpack(bytes, visit)
        }
        kind => Err(Error::Type(kind)),
    }
}

//! `SINTER`, `SUNION`, `SDIFF` and their variants.
//!
//! A missing key is an empty set. Every existing key must hold a set, even if the result does not depend on it.

use std::fmt::NumBuffer;

use quorate_keyspace::{Item, Seed, SetEncoding, SetLimits, SetProbe, SetValue, Value};
use quorate_resp::Reply;

use super::reading::write_set;
use crate::items::write_item;
use crate::operands::distinct;
use crate::{Args, Error, EventClass, Read, Write};

/// `SINTER key [key ...]`
pub(crate) fn sinter(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let sets = operands(read, args.from(1))?;
    let header = reply.deferred();
    let mut count = 0;
    if let Some(sets) = by_size(&sets) {
        intersect(args, &sets, |member| {
            write_item(member, reply);
            count += 1;
            true
        });
    }
    reply.finish_set(header, count);
    Ok(())
}

/// `SINTERCARD numkeys key [key ...] [LIMIT limit]`
pub(crate) fn sintercard(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let too_few = || Error::text("ERR numkeys should be greater than 0");
    let keys = args.integer(1).ok().filter(|keys| *keys > 0).ok_or_else(too_few)?;
    let keys = usize::try_from(keys).unwrap_or(usize::MAX);
    if keys > args.len() - 2 {
        return Err(Error::text("ERR Number of keys can't be greater than number of args"));
    }
    let mut limit = usize::MAX;
    let mut i = 2 + keys;
    while i < args.len() {
        if !args.is(i, "LIMIT") || i + 1 == args.len() {
            return Err(Error::Syntax);
        }
        let negative = || Error::text("ERR LIMIT can't be negative");
        let number = args.integer(i + 1).ok().filter(|limit| *limit >= 0).ok_or_else(negative)?;
        limit = match usize::try_from(number) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        i += 2;
    }
    let sets = operands(read, &args.from(2)[..keys])?;
    let mut count = 0;
    if let Some(sets) = by_size(&sets) {
        intersect(args, &sets, |_| {
            count += 1;
            count < limit
        });
    }
    reply.count(count);
    Ok(())
}

/// `SINTERSTORE destination key [key ...]`
pub(crate) fn sinterstore(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (limits, seed) = (write.state.settings.set_limits(), write.state.keyspace.seed());
    let sets = operands(&write.as_read(), args.from(2))?;
    let mut result = SetValue::new();
    if let Some(sets) = by_size(&sets) {
        // Like Redis, choose the result's initial encoding from the smallest set.
        if sets[0].encoding() != SetEncoding::Intset {
            result = SetValue::with_first(b"", 1, limits, seed);
        }
        let (mut digits, bytes_max) = (NumBuffer::new(), write.state.growth_bytes_max());
        intersect(args, &sets, |member| {
            result.insert(member.text(&mut digits), limits, seed) && result.heap_bytes() <= bytes_max
        });
        write.state.check_growth(result.heap_bytes())?;
        result.try_convert_to_intset(limits);
    }
    store(write, &args[1], result, "sinterstore", reply);
    Ok(())
}

/// `SUNION key [key ...]`
pub(crate) fn sunion(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let sets = operands(read, args.from(1))?;
    // The encoding is not observable here, so start from the largest set.
    let largest = sets.iter().copied().flatten().max_by_key(|set| set.len());
    let limits = SetLimits { ints_max: largest.map_or(0, SetValue::len), ..SetLimits::default() };
    // With one set nothing is added, so nothing of it is copied.
    let is_shared = distinct(sets.iter().copied().flatten()).len() == 1;
    let bytes_max = if is_shared { usize::MAX } else { read.buffer_bytes_max() };
    write_set(&union(args, largest, &sets, limits, read.state.keyspace.seed(), bytes_max)?, reply);
    Ok(())
}

/// `SUNIONSTORE destination key [key ...]`
pub(crate) fn sunionstore(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (limits, seed) = (write.state.settings.set_limits(), write.state.keyspace.seed());
    let sets = operands(&write.as_read(), args.from(2))?;
    let result = union(args, None, &sets, limits, seed, write.state.growth_bytes_max())?;
    store(write, &args[1], result, "sunionstore", reply);
    Ok(())
}

/// `SDIFF key [key ...]`
pub(crate) fn sdiff(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let sets = operands(read, args.from(1))?;
    // Probing needs no copy of the first set.
    if should_probe(&sets) || sets[0].is_some_and(|first| first.heap_bytes() > read.buffer_bytes_max()) {
        let header = reply.deferred();
        let mut count = 0;
        subtract(args, &sets, |member| {
            write_item(member, reply);
            count += 1;
        });
        reply.finish_set(header, count);
    } else {
        let first = sets[0].map_or_else(SetValue::new, SetValue::clone);
        write_set(&remove_others(args, first, &sets), reply);
    }
    Ok(())
}

/// `SDIFFSTORE destination key [key ...]`
pub(crate) fn sdiffstore(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (limits, seed) = (write.state.settings.set_limits(), write.state.keyspace.seed());
    let sets = operands(&write.as_read(), args.from(2))?;
    let mut digits = NumBuffer::new();
    let mut result = SetValue::new();
    let bytes_max = write.state.growth_bytes_max();
    let mut add = |member: Item<'_>| {
        if result.heap_bytes() <= bytes_max {
            result.insert(member.text(&mut digits), limits, seed);
        }
    };
    if should_probe(&sets) {
        subtract(args, &sets, add);
        write.state.check_growth(result.heap_bytes())?;
    } else {
        sets[0].iter().for_each(|first| charge(args, first, first.len()));
        sets[0].iter().flat_map(|set| set.iter()).for_each(&mut add);
        write.state.check_growth(result.heap_bytes())?;
        result = remove_others(args, result, &sets);
    }
    store(write, &args[1], result, "sdiffstore", reply);
    Ok(())
}

/// The sets at these keys.
fn operands<'a>(read: &Read<'a>, keys: &[&[u8]]) -> Result<Vec<Option<&'a SetValue>>, Error> {
    keys.iter().map(|key| read.set(key)).collect()
}

/// Returns the distinct sets, smallest first, or `None` if one is missing.
fn by_size<'a>(sets: &[Option<&'a SetValue>]) -> Option<Vec<&'a SetValue>> {
    let mut sets = distinct(sets.iter().copied().collect::<Option<Vec<_>>>()?);
    sets.sort_by_key(|set| set.len());
    Some(sets)
}

/// Visits the common members until `visit` returns `false`.
fn intersect(args: Args<'_>, sets: &[&SetValue], mut visit: impl FnMut(Item<'_>) -> bool) {
    let (smallest, others) = sets.split_first().expect("commands have at least one key");
    let mut others: Vec<SetProbe<'_>> = others.iter().copied().map(SetProbe::new).collect();
    let mut visited = 0;
    for member in smallest.iter() {
        visited += 1;
        if others.iter_mut().all(|other| other.contains(member)) && !visit(member) {
            break;
        }
    }
    charge(args, smallest, visited * sets.len());
}

/// Charges a script for handling `count` members of a set.
fn charge(args: Args<'_>, set: &SetValue, count: usize) {
    args.charge_elements(count, set.len(), set.heap_bytes());
}

/// Adds the members of all sets to a copy of `start`, unless the result takes more than `bytes_max`.
fn union(
    args: Args<'_>,
    start: Option<&SetValue>,
    sets: &[Option<&SetValue>],
    limits: SetLimits,
    seed: Seed,
    bytes_max: usize,
) -> Result<SetValue, Error> {
    let mut digits = NumBuffer::new();
    let sets = distinct(sets.iter().copied().flatten());
    sets.iter().for_each(|set| charge(args, set, set.len()));
    let mut to = start.cloned().unwrap_or_default();
    let others = sets.into_iter().filter(|set| !start.is_some_and(|start| std::ptr::eq(start, *set)));
    for member in others.flat_map(SetValue::iter) {
        to.insert(member.text(&mut digits), limits, seed);
        if to.heap_bytes() > bytes_max {
            return Err(Error::MemoryCeiling);
        }
    }
    Ok(to)
}

/// Whether to compute a difference by probing the other sets for each member of the first, rather than by removing
/// their members. Uses Redis' cost estimate.
fn should_probe(sets: &[Option<&SetValue>]) -> bool {
    let first = sets[0].map_or(0, SetValue::len);
    let others = sets.iter().flatten();
    let probing = first * others.clone().count() / 2;
    let removing: usize = others.map(|set| set.len()).sum();
    probing <= removing
}

/// Visits the members of the first set that no other set has.
fn subtract(args: Args<'_>, sets: &[Option<&SetValue>], visit: impl FnMut(Item<'_>)) {
    let Some((Some(first), others)) = sets.split_first() else { return };
    let mut others = distinct(others.iter().copied().flatten());
    if others.iter().any(|other| std::ptr::eq(*other, *first)) {
        return;
    }
    charge(args, first, first.len() * others.len().max(1));
    // The largest is the likeliest to have a member.
    others.sort_by_key(|set| std::cmp::Reverse(set.len()));
    let mut others: Vec<SetProbe<'_>> = others.into_iter().map(SetProbe::new).collect();
    first.iter().filter(|member| !others.iter_mut().any(|other| other.contains(*member))).for_each(visit);
}

/// Removes the members of all sets but the first.
fn remove_others(args: Args<'_>, mut from: SetValue, sets: &[Option<&SetValue>]) -> SetValue {
    let mut digits = NumBuffer::new();
    for other in distinct(sets[1..].iter().copied().flatten()) {
        charge(args, other, if from.is_empty() { 0 } else { other.len() });
        for member in other.iter() {
            if from.is_empty() {
                return from;
            }
            from.remove(member.text(&mut digits));
        }
    }
    from
}

/// Replaces the destination with the result, or deletes it if the result is empty.
fn store(write: &mut Write<'_>, key: &[u8], result: SetValue, event: &'static str, reply: &mut Reply) {
    reply.count(result.len());
    if !result.is_empty() {
        write.set(key, Value::set(result), None);
        write.notify(EventClass::Set, event, key);
    } else if write.remove(key).is_some() {
        write.notify(EventClass::Generic, "del", key);
    }
}

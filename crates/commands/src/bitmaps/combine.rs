//! `BITOP`.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_keyspace::{StringValue, Value};
use quorate_resp::Reply;

use crate::context::check_option_level;
use crate::{Args, Error, EventClass, Write};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// In the first and in none of the others.
    Diff,
    /// In any of the others and not in the first.
    Diff1,
    /// In the first and in any of the others.
    AndOr,
    /// In exactly one.
    One,
}

impl Operation {
    const ALL: [(&'static str, Operation); 8] = [
        ("AND", Operation::And),
        ("OR", Operation::Or),
        ("XOR", Operation::Xor),
        ("NOT", Operation::Not),
        ("DIFF", Operation::Diff),
        ("DIFF1", Operation::Diff1),
        ("ANDOR", Operation::AndOr),
        ("ONE", Operation::One),
    ];

    /// Whether the first source has a different role from the rest.
    fn is_asymmetric(self) -> bool {
        matches!(self, Operation::Diff | Operation::Diff1 | Operation::AndOr)
    }
}

/// `BITOP AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE destination key [key ...]`
///
/// Shorter strings are padded with zeros. An empty result deletes the destination.
pub(crate) fn bitop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let named = Operation::ALL.into_iter().find(|(name, _)| args.is(1, name));
    let (name, operation) = named.ok_or(Error::Syntax)?;
    if operation.is_asymmetric() || operation == Operation::One {
        check_option_level(write.state, "bitop", name)?;
    }
    let (destination, keys) = (&args[2], args.from(3));
    if operation == Operation::Not && keys.len() != 1 {
        return Err(Error::text("ERR BITOP NOT must be called with a single source key."));
    }
    if operation.is_asymmetric() && keys.len() < 2 {
        return Err(Error::text(format!("ERR BITOP {name} must be called with at least two source keys.")));
    }
    let mut sources = Vec::with_capacity(keys.len());
    for key in keys {
        sources.push(write.string(key)?);
    }
    let buffers = if operation == Operation::One || operation.is_asymmetric() { 2 } else { 1 };
    write.state.check_growth(buffers * len_max(&sources))?;
    distinct(sources.iter().copied().flatten()).for_each(|(string, _)| args.charge_bytes(string.len()));
    let result = match operation {
        Operation::Diff | Operation::Diff1 | Operation::AndOr => combine_with_first(operation, &sources),
        Operation::One => combine_exactly_one(&sources),
        _ => combine(operation, &sources),
    };
    let len = result.len();
    if len > 0 {
        write.set(destination, Value::String(StringValue::Raw(Arc::new(result))), None);
        write.notify(EventClass::String, "set", destination);
    } else if write.remove(destination).is_some() {
        write.notify(EventClass::Generic, "del", destination);
    }
    reply.count(len);
    Ok(())
}

/// Returns each distinct string and its number of occurrences.
fn distinct<'a>(
    sources: impl Iterator<Item = &'a StringValue>,
) -> impl Iterator<Item = (&'a StringValue, usize)> {
    let mut times: BTreeMap<usize, (&StringValue, usize)> = BTreeMap::new();
    // Addresses identify the strings. Their order does not affect the result.
    sources.for_each(|string| times.entry(std::ptr::from_ref(string).addr()).or_insert((string, 0)).1 += 1);
    times.into_values()
}

/// Removes repeated sources, keeping the order: AND and OR ignore a repetition, and XOR cancels it.
fn deduplicate_sources<'a>(
    operation: Operation,
    sources: &[Option<&'a StringValue>],
) -> Vec<Option<&'a StringValue>> {
    let address =
        |source: &Option<&StringValue>| source.map_or(0, |string| std::ptr::from_ref(string).addr());
    let mut times: BTreeMap<usize, usize> = BTreeMap::new();
    sources.iter().for_each(|source| *times.entry(address(source)).or_default() += 1);
    let counts = |source: &Option<&StringValue>| match times.remove(&address(source)) {
        Some(times) => operation != Operation::Xor || times % 2 == 1,
        None => false,
    };
    sources.iter().copied().filter(counts).collect()
}

fn len_max(sources: &[Option<&StringValue>]) -> usize {
    sources.iter().map(|source| source.map_or(0, StringValue::len)).max().unwrap_or(0)
}

/// Combines the first source with the OR of the others.
fn combine_with_first(operation: Operation, sources: &[Option<&StringValue>]) -> Vec<u8> {
    let mut result = combine(Operation::Or, &sources[1..]);
    result.resize(len_max(sources), 0);
    let first = sources[0].map(StringValue::bytes).unwrap_or_default();
    // Pad the first source with zeros.
    let first = first.iter().copied().chain(std::iter::repeat(0));
    for (others, first) in result.iter_mut().zip(first) {
        *others = match operation {
            Operation::Diff => first & !*others,
            Operation::Diff1 => *others & !first,
            _ => first & *others,
        };
    }
    result
}

/// Returns the bits that are set in exactly one source.
fn combine_exactly_one(sources: &[Option<&StringValue>]) -> Vec<u8> {
    let mut result = vec![0; len_max(sources)];
    let mut more = result.clone();
    for (string, times) in distinct(sources.iter().copied().flatten()) {
        string.with_bytes(|bytes| {
            for ((one, more), byte) in result.iter_mut().zip(&mut more).zip(bytes) {
                *more |= if times > 1 { *byte } else { *one & byte };
                *one |= byte;
            }
        });
    }
    result.iter_mut().zip(more).for_each(|(one, more)| *one &= !more);
    result
}

fn combine(operation: Operation, sources: &[Option<&StringValue>]) -> Vec<u8> {
    let mut result = vec![0; len_max(sources)];
    for (i, source) in deduplicate_sources(operation, sources).into_iter().enumerate() {
        let mut merge = |bytes: &[u8]| {
            let (covered, rest) = result.split_at_mut(bytes.len());
            match operation {
                _ if i == 0 => covered.copy_from_slice(bytes),
                Operation::And => {
                    covered.iter_mut().zip(bytes).for_each(|(to, from)| *to &= from);
                    rest.fill(0);
                }
                Operation::Or => covered.iter_mut().zip(bytes).for_each(|(to, from)| *to |= from),
                _ => {
                    covered.iter_mut().zip(bytes).for_each(|(to, from)| *to ^= from);
                }
            }
        };
        match source {
            Some(string) => string.with_bytes(merge),
            None => merge(b""),
        }
    }
    if operation == Operation::Not {
        result.iter_mut().for_each(|byte| *byte = !*byte);
    }
    result
}

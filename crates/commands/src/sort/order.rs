//! Element extraction and comparison for `SORT`.

use std::cmp::Ordering;
use std::ops::Range;

use quorate_keyspace::{Blob, Item, Value};
use quorate_resp::parse_f64;

use crate::Error;
use crate::args::c_string;

/// Returns the length of a list, set or sorted set.
pub(super) fn len(value: &Value) -> Result<usize, Error> {
    match value {
        Value::List(list) => Ok(list.len()),
        Value::Set(set) => Ok(set.len()),
        Value::SortedSet(set) => Ok(set.len()),
        _ => Err(Error::WrongType),
    }
}

/// Returns a range of elements in the value's own order. Sets ignore `reverse`.
pub(super) fn native(value: &Value, range: Range<usize>, reverse: bool) -> Vec<Blob> {
    let count = range.len();
    match value {
        Value::List(list) if reverse => {
            list.iter_back_from(list.len() - range.start).take(count).map(Item::to_blob).collect()
        }
        Value::List(list) => list.iter_from(range.start).take(count).map(Item::to_blob).collect(),
        Value::Set(set) => set.iter().skip(range.start).take(count).map(Item::to_blob).collect(),
        Value::SortedSet(set) => {
            let blob = |(member, _): (&[u8], f64)| Blob::new(member);
            if reverse {
                let end = set.len() - range.start;
                set.range_backwards(end - count..end).map(blob).collect()
            } else {
                set.range(range).map(blob).collect()
            }
        }
        _ => Vec::new(),
    }
}

/// Sorts lexicographically.
pub(super) fn by_itself(elements: &mut [Blob], descending: bool) {
    elements.sort_by(|a, b| directed(a.cmp(b), descending));
}

/// Sorts by a looked-up string. Elements without one sort lowest.
pub(super) fn by_text(
    elements: &mut Vec<Blob>,
    descending: bool,
    mut text: impl FnMut(&Blob) -> Result<Option<Blob>, Error>,
) -> Result<(), Error> {
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements.drain(..) {
        weighted.push((text(&element)?, element));
    }
    weighted.sort_by(|(a, _), (b, _)| directed(a.cmp(b), descending));
    elements.extend(weighted.into_iter().map(|(_, element)| element));
    Ok(())
}

/// Sorts by a looked-up number, 0 if missing. Ties are broken lexicographically.
pub(super) fn by_number(
    elements: &mut Vec<Blob>,
    descending: bool,
    text: impl Fn(&Blob) -> Option<Blob>,
) -> Result<(), Error> {
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements.drain(..) {
        let number = match text(&element) {
            Some(text) => {
                number(&text).ok_or(Error::text("ERR One or more scores can't be converted into double"))?
            }
            None => 0.0,
        };
        weighted.push((number, element));
    }
    weighted.sort_by(|(a, one), (b, other)| {
        let by_number = a.partial_cmp(b).expect("no number is NaN");
        directed(by_number.then_with(|| one.cmp(other)), descending)
    });
    elements.extend(weighted.into_iter().map(|(_, element)| element));
    Ok(())
}

fn directed(order: Ordering, descending: bool) -> Ordering {
    if descending { order.reverse() } else { order }
}

/// Parses a whole string like C's `strtod`: empty is 0, leading whitespace is skipped, and a NUL ends it.
fn number(text: &[u8]) -> Option<f64> {
    let text = c_string(text);
    if text.is_empty() {
        return Some(0.0);
    }
    let spaces = text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
    parse_f64(&text[spaces..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_strtod_reads_them() {
        for (text, expected) in [
            ("", Some(0.0)),
            ("0", Some(0.0)),
            ("-1.5e2", Some(-150.0)),
            (" \t\n5", Some(5.0)),
            ("5\0x", Some(5.0)),
            ("\0", Some(0.0)),
            ("inf", Some(f64::INFINITY)),
            ("-Infinity", Some(f64::NEG_INFINITY)),
            ("0x10", Some(16.0)),
            (" ", None),
            ("5 ", None),
            ("nan", None),
            ("1e999", None),
            ("x", None),
        ] {
            assert_eq!(number(text.as_bytes()), expected, "{text:?}");
        }
    }
}

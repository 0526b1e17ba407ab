//! Score ranges and lexicographic ranges: parsing, and conversion to ranks.

use std::cmp::Ordering;
use std::ops::Range;

use quorate_keyspace::{SortedSetEncoding, SortedSetValue};
use quorate_resp::parse_f64;

use crate::Error;
use crate::args::c_string;

/// Scores between two bounds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScoreRange {
    min: Bound<f64>,
    max: Bound<f64>,
}

/// A lexicographic range, meant for members with equal scores.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LexRange<'a> {
    min: LexBound<'a>,
    max: LexBound<'a>,
}

#[derive(Debug, Clone, Copy)]
struct Bound<T> {
    at: T,
    exclusive: bool,
}

#[derive(Debug, Clone, Copy)]
enum LexBound<'a> {
    /// Before every name.
    Lowest,
    At(Bound<&'a [u8]>),
    /// After every name.
    Highest,
}

impl ScoreRange {
    /// Parses both bounds. A leading `(` makes a bound exclusive.
    pub(crate) fn parse(min: &[u8], max: &[u8]) -> Result<ScoreRange, Error> {
        let bound = |text| score_bound(text).ok_or(Error::text("ERR min or max is not a float"));
        Ok(ScoreRange { min: bound(min)?, max: bound(max)? })
    }

    /// Scores from `min` to `max`, without the latter if `max_exclusive`.
    pub(crate) fn between(min: f64, max: f64, max_exclusive: bool) -> ScoreRange {
        ScoreRange {
            min: Bound { at: min, exclusive: false },
            max: Bound { at: max, exclusive: max_exclusive },
        }
    }

    /// The ranks of the members in the range.
    pub(crate) fn ranks(&self, set: &SortedSetValue) -> Range<usize> {
        let ScoreRange { min, max } = *self;
        let start = set.partition_point(|_, at| if min.exclusive { at <= min.at } else { at < min.at });
        let end = set.partition_point(|_, at| if max.exclusive { at < max.at } else { at <= max.at });
        start..end.max(start)
    }
}

/// Redis calls `strtod` and checks only the remainder: leading whitespace is skipped, empty is 0, and overflow is
/// infinite.
fn score_bound(text: &[u8]) -> Option<Bound<f64>> {
    let (exclusive, text) = match text {
        [b'(', text @ ..] => (true, text),
        text => (false, text),
    };
    let text = c_string(text);
    if text.is_empty() {
        return Some(Bound { at: 0.0, exclusive });
    }
    let text = text.trim_ascii_start();
    let at = parse_f64(text).or_else(|| {
        let digits = text.strip_prefix(b"-").or_else(|| text.strip_prefix(b"+")).unwrap_or(text);
        let is_number = digits.first().is_some_and(|byte| byte.is_ascii_digit() || *byte == b'.');
        is_number.then(|| std::str::from_utf8(text).ok()?.parse().ok()).flatten()
    })?;
    Some(Bound { at, exclusive })
}

impl<'a> LexRange<'a> {
    /// Parses both bounds: `-`, `+`, `[name` (inclusive) or `(name` (exclusive).
    pub(crate) fn parse(min: &'a [u8], max: &'a [u8]) -> Result<LexRange<'a>, Error> {
        let bound = |text| lex_bound(text).ok_or(Error::text("ERR min or max not valid string range item"));
        Ok(LexRange { min: bound(min)?, max: bound(max)? })
    }

    /// Returns the ranks in the range. `backwards` is the caller's iteration direction.
    pub(crate) fn ranks(&self, set: &SortedSetValue, backwards: bool) -> Range<usize> {
        if set.encoding() == SortedSetEncoding::Listpack {
            return self.ranks_by_scan(set, backwards);
        }
        let start = first_rank_without(set, |name| !self.above_min(name));
        let end = first_rank_without(set, |name| self.below_max(name));
        start..end.max(start)
    }

    /// Scans from one end, as Redis does for a listpack. If scores differ, names are unordered and the direction
    /// matters.
    fn ranks_by_scan(&self, set: &SortedSetValue, backwards: bool) -> Range<usize> {
        let mut names = set.iter().map(|(name, _)| name);
        let outside = names.clone().next_back().is_none_or(|last| !self.above_min(last))
            || names.clone().next().is_none_or(|first| !self.below_max(first));
        if self.is_empty() || outside {
            return 0..0;
        }
        if backwards {
            let end = names.rposition(|name| self.below_max(name)).map_or(0, |last| last + 1);
            let count = set.iter().take(end).rev().take_while(|(name, _)| self.above_min(name)).count();
            return end - count..end;
        }
        let start = names.position(|name| self.above_min(name)).unwrap_or(set.len());
        let count = set.iter().skip(start).take_while(|(name, _)| self.below_max(name)).count();
        start..start + count
    }

    fn is_empty(&self) -> bool {
        match (self.min, self.max) {
            (LexBound::Highest, LexBound::Lowest | LexBound::At(_)) => true,
            (LexBound::At(_), LexBound::Lowest) => true,
            (LexBound::Lowest, LexBound::Lowest) | (LexBound::Highest, LexBound::Highest) => false,
            (LexBound::Lowest, _) | (_, LexBound::Highest) => false,
            (LexBound::At(min), LexBound::At(max)) => match min.at.cmp(max.at) {
                Ordering::Less => false,
                Ordering::Equal => min.exclusive || max.exclusive,
                Ordering::Greater => true,
            },
        }
    }

    fn above_min(&self, name: &[u8]) -> bool {
        match self.min {
            LexBound::Lowest => true,
            LexBound::At(min) => name > min.at || name == min.at && !min.exclusive,
            LexBound::Highest => false,
        }
    }

    fn below_max(&self, name: &[u8]) -> bool {
        match self.max {
            LexBound::Lowest => false,
            LexBound::At(max) => name < max.at || name == max.at && !max.exclusive,
            LexBound::Highest => true,
        }
    }
}

/// Binary search by rank for the first name that fails `has`. If scores differ, names are unordered, and the result of
/// [`SortedSetValue::partition_point`] would depend on the tree's shape, which differs after a snapshot restore.
fn first_rank_without(set: &SortedSetValue, has: impl Fn(&[u8]) -> bool) -> usize {
    let mut ranks = 0..set.len();
    while !ranks.is_empty() {
        let middle = ranks.start + ranks.len() / 2;
        let (name, _) = set.get(middle).expect("a rank below the length");
        if has(name) {
            ranks.start = middle + 1;
        } else {
            ranks.end = middle;
        }
    }
    ranks.start
}

fn lex_bound(text: &[u8]) -> Option<LexBound<'_>> {
    match text {
        b"-" => Some(LexBound::Lowest),
        b"+" => Some(LexBound::Highest),
        [b'[', at @ ..] => Some(LexBound::At(Bound { at, exclusive: false })),
        [b'(', at @ ..] => Some(LexBound::At(Bound { at, exclusive: true })),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn score_bounds_are_read_as_strtod_reads_them() {
        for (text, expected) in [
            ("1", Some((1.0, false))),
            ("(1.5", Some((1.5, true))),
            ("(-inf", Some((f64::NEG_INFINITY, true))),
            ("+inf", Some((f64::INFINITY, false))),
            ("Infinity", Some((f64::INFINITY, false))),
            ("0x10", Some((16.0, false))),
            ("", Some((0.0, false))),
            ("(", Some((0.0, true))),
            (" 3", Some((3.0, false))),
            ("( 3", Some((3.0, true))),
            ("1e400", Some((f64::INFINITY, false))),
            ("-1e400", Some((f64::NEG_INFINITY, false))),
            ("1e-400", Some((0.0, false))),
            ("5\0x", Some((5.0, false))),
            ("nan", None),
            ("-nan", None),
            ("3 ", None),
            ("((3", None),
            ("--3", None),
            ("1e", None),
            ("x", None),
            (" ", None),
        ] {
            assert_eq!(score_bound(text.as_bytes()).map(|b| (b.at, b.exclusive)), expected, "{text:?}");
        }
    }
}

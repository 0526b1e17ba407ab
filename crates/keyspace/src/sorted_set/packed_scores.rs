//! Scored members in one allocation, ordered by (score, member): a small sorted set.
//!
//! ```text
//! scored := score member
//! score  := count (one byte, 0 to 8) bytes       the first `count` bytes of the double, which is
//!                                                big-endian here; the others are zero
//! member := length (LEB128, at most 5 bytes) bytes
//! ```
//!
//! So small whole numbers take two or three bytes. The same bytes are the set's payload in a
//! snapshot, so loading one checks every length, every score and the order.

use std::cmp::Ordering;
use std::ops::Range;

use super::compare;
use crate::compact::{Compact, Progress, Step};
use crate::{packed, size_class};

/// A list of scored members, searched linearly.
#[derive(Clone, Debug, Default)]
pub(crate) struct PackedScores {
    data: Vec<u8>,
    members: u32,
}

/// The rank, score and byte range of one member.
pub(crate) struct MemberSpan {
    pub(crate) rank: usize,
    pub(crate) score: f64,
    bytes: Range<usize>,
}

impl PackedScores {
    pub(crate) fn len(&self) -> usize {
        self.members as usize
    }

    pub(crate) fn data(&self) -> &[u8] {
        &self.data
    }

    /// Wraps bytes that are known to be valid, sorted members.
    pub(crate) fn of(data: Vec<u8>) -> PackedScores {
        let members = PackedScoresIter::new(&data).count();
        PackedScores {
            data,
            members: u32::try_from(members).expect("members are counted before they are kept"),
        }
    }

    pub(crate) fn into_data(self) -> Vec<u8> {
        self.data
    }

    /// Loads untrusted bytes. Returns `None` if they are malformed, unsorted or empty. A member that appears with two
    /// scores is not detected: the check would cost more than the rest of loading.
    pub(crate) fn from_data(data: Vec<u8>) -> Option<PackedScores> {
        let mut rest = &data[..];
        let mut last: Option<(&[u8], f64)> = None;
        let mut count = 0u32;
        while !rest.is_empty() {
            let (member, score, after) = split_scored(rest)?;
            rest = after;
            if last.is_some_and(|(name, other)| compare((other, name), (score, member)) != Ordering::Less) {
                return None;
            }
            last = Some((member, score));
            count = count.checked_add(1)?;
        }
        (count > 0).then_some(PackedScores { members: count, data })
    }

    pub(crate) fn find(&self, member: &[u8]) -> Option<MemberSpan> {
        self.iter().find_member(member)
    }

    /// Sets the score of a member that was looked for with `find`; returns the old one.
    pub(crate) fn set(&mut self, found: Option<MemberSpan>, member: &[u8], score: f64) -> Option<f64> {
        // As in Redis' compact form, -0 is 0 here.
        let score = score + 0.0;
        let old = found.as_ref().map(|place| place.score);
        if old == Some(score) {
            return old;
        }
        match found {
            Some(place) => drop(self.data.drain(place.bytes)),
            None => self.members += 1,
        }
        let mut members = self.iter();
        let mut at = 0;
        while let Some((name, other)) = members.next() {
            if compare((other, name), (score, member)) == Ordering::Greater {
                break;
            }
            at = self.data.len() - members.rest.len();
        }
        let mut scored = Vec::with_capacity(SCORE_BYTES_MAX + packed::LENGTH_BYTES_MAX + member.len());
        push_scored(&mut scored, member, score);
        size_class::reserve(&mut self.data, scored.len());
        self.data.splice(at..at, scored);
        old
    }

    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let place = self.find(member)?;
        self.data.drain(place.bytes);
        self.members -= 1;
        size_class::shrink_excess(&mut self.data);
        Some(place.score)
    }

    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        let offset = |rank: usize| {
            let mut members = self.iter();
            if let Some(passed) = rank.checked_sub(1) {
                members.nth(passed);
            }
            self.data.len() - members.rest.len()
        };
        let bytes = offset(ranks.start)..offset(ranks.end);
        self.data.drain(bytes);
        self.members -= u32::try_from(ranks.len()).expect("the ranks are in bounds");
        size_class::shrink_excess(&mut self.data);
    }

    pub(crate) fn iter(&self) -> PackedScoresIter<'_> {
        PackedScoresIter::new(&self.data)
    }
}

impl Compact for PackedScores {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let PackedScores { data, members: _ } = self;
        data.compact(step)
    }
}

/// Longest score: its count and all bytes.
const SCORE_BYTES_MAX: usize = 9;

/// Iterates over valid scored members.
#[derive(Clone, Debug)]
pub(crate) struct PackedScoresIter<'a> {
    rest: &'a [u8],
}

impl<'a> PackedScoresIter<'a> {
    pub(crate) fn new(data: &'a [u8]) -> PackedScoresIter<'a> {
        PackedScoresIter { rest: data }
    }

    /// Searches the remaining members.
    pub(crate) fn find_member(mut self, member: &[u8]) -> Option<MemberSpan> {
        let total = self.rest.len();
        let mut rank = 0;
        loop {
            let start = total - self.rest.len();
            let (name, score) = self.next()?;
            if packed::is_same(name, member) {
                return Some(MemberSpan { rank, score, bytes: start..total - self.rest.len() });
            }
            rank += 1;
        }
    }
}

impl<'a> Iterator for PackedScoresIter<'a> {
    type Item = (&'a [u8], f64);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let (member, score, rest) = split_unchecked(self.rest)?;
        self.rest = rest;
        Some((member, score))
    }
}

/// Appends one scored member.
pub(crate) fn push_scored(out: &mut Vec<u8>, member: &[u8], score: f64) {
    let bytes = score.to_bits().to_be_bytes();
    let count = score_bytes(score);
    out.push(count as u8);
    out.extend_from_slice(&bytes[..count]);
    packed::push(out, member);
}

/// How many bytes `push_scored` appends for a member of this length.
pub(crate) fn encoded_bytes(score: f64, member_bytes: usize) -> usize {
    1 + score_bytes(score) + packed::encoded_bytes(member_bytes)
}

fn score_bytes(score: f64) -> usize {
    8 - (score.to_bits().trailing_zeros() / 8) as usize
}

/// Splits off the first scored member. Returns `None` if it is incomplete or malformed.
pub(crate) fn split_scored(data: &[u8]) -> Option<(&[u8], f64, &[u8])> {
    let (member, score, rest) = split_unchecked(data)?;
    // One score has one form, so that equal sets have equal bytes.
    (!score.is_nan() && score_bytes(score) == usize::from(data[0])).then_some((member, score, rest))
}

/// Like [`split_scored`], but accepts any score. A caller that ignores the score does not pay for decoding it.
#[inline(always)]
fn split_unchecked(data: &[u8]) -> Option<(&[u8], f64, &[u8])> {
    let (&count, scored) = data.split_first()?;
    let (significant, rest) = scored.split_at_checked(usize::from(count))?;
    let bits = match scored.first_chunk() {
        // One load is faster than a copy of variable length.
        Some(word) => u64::from_be_bytes(*word) & !u64::MAX.unbounded_shr(8 * u32::from(count)),
        None => significant.iter().rev().fold(0, |bits, byte| bits >> 8 | u64::from(*byte) << 56),
    };
    let (member, rest) = packed::split_one(rest)?;
    Some((member, f64::from_bits(bits), rest))
}

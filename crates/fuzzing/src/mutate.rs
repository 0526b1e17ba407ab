//! Structure-aware mutations of valid inputs: length-prefixed parts, textual and binary numbers, and lines.

use std::ops::Range;

use rand_xoshiro::rand_core::Rng;

use crate::{Draw, INPUT_BYTES_MAX, SplitMix64};

/// Boundary values as text.
const TEXT_NUMBERS: &[&str] = &[
    "0",
    "-0",
    "1",
    "-1",
    "2",
    "7",
    "15",
    "16",
    "17",
    "64",
    "127",
    "128",
    "255",
    "256",
    "1000",
    "1024",
    "65535",
    "65536",
    "1048576",
    "2147483647",
    "2147483648",
    "-2147483648",
    "4294967295",
    "4294967296",
    "536870912",
    "1700000000000",
    "9007199254740993",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775808",
    "18446744073709551615",
    "18446744073709551616",
    "99999999999999999999999999",
    "0.5",
    "-1.5",
    "1e3",
    "1e308",
    "-1e309",
    "5e-324",
    "inf",
    "-inf",
    "nan",
    "+1",
    "01",
    " 1",
    "0x10",
    "",
];

/// Boundary values for binary integers.
const BINARY_NUMBERS: &[u64] = &[
    0,
    1,
    2,
    7,
    8,
    15,
    16,
    31,
    32,
    63,
    64,
    127,
    128,
    255,
    256,
    1023,
    1024,
    4096,
    32_767,
    32_768,
    65_535,
    65_536,
    0xff_ffff,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_ffff,
    0x1_0000_0000,
    0x7fff_ffff_ffff_ffff,
    0x8000_0000_0000_0000,
    u64::MAX - 1,
    u64::MAX,
];

const WIDTHS: [usize; 4] = [1, 2, 4, 8];

/// Mutates the inputs of one parser.
pub(crate) struct Mutator<'a> {
    pub(crate) valid: &'a [Vec<u8>],
    pub(crate) words: &'a [Vec<u8>],
}

impl Mutator<'_> {
    /// Applies one mutation.
    pub(crate) fn mutate(&self, input: &mut Vec<u8>, rng: &mut SplitMix64) {
        match rng.below(16) {
            0 | 1 => self.change_length_prefixed(input, rng),
            2 | 3 => change_text_number(input, rng),
            4 | 5 => change_number(input, rng),
            6 => self.splice(input, rng),
            7 => change_lines(input, rng),
            _ => self.change_bytes(input, rng),
        }
    }

    /// Applies a small mutation at a random position.
    fn change_bytes(&self, input: &mut Vec<u8>, rng: &mut SplitMix64) {
        let at = rng.below(input.len() + 1);
        let part = at..at + rng.below((input.len() - at).min(32) + 1);
        match rng.below(8) {
            0 | 1 if at < input.len() => input[at] ^= 1 << rng.below(8),
            2 if at < input.len() => input[at] = rng.next_u64() as u8,
            3 => drop(input.drain(part)),
            4 => {
                let copy = input[part].to_vec();
                let to = rng.below(input.len() + 1);
                insert(input, to, &copy);
            }
            5 => input.truncate(at),
            6 if !self.words.is_empty() => {
                let word = rng.pick(self.words).clone();
                // Replace a range, or insert.
                if rng.below(2) == 0 {
                    input.splice(part, word);
                } else {
                    insert(input, at, &word);
                }
            }
            _ => {
                let some: Vec<u8> = (0..=rng.below(8)).map(|_| rng.next_u64() as u8).collect();
                insert(input, at, &some);
            }
        }
    }

    /// Joins a prefix of this input with a suffix of another.
    fn splice(&self, input: &mut Vec<u8>, rng: &mut SplitMix64) {
        let other = rng.pick(self.valid);
        let (from, to) = (rng.below(other.len() + 1), rng.below(input.len() + 1));
        input.truncate(to);
        insert(input, to, &other[from..]);
    }

    /// Mutates a length-prefixed part and updates its length, so that the surrounding structure stays valid.
    fn change_length_prefixed(&self, input: &mut Vec<u8>, rng: &mut SplitMix64) {
        for _ in 0..16 {
            let at = rng.below(input.len());
            let Some((length, body)) = length_prefix_at(input, at, rng) else { continue };
            let mut part = input[body.clone()].to_vec();
            self.change_bytes(&mut part, rng);
            let count = match &length {
                Length::Text(_) => part.len().to_string().into_bytes(),
                Length::Binary(range, is_big) => {
                    let mut word = (part.len() as u64).to_le_bytes()[..range.len()].to_vec();
                    if *is_big {
                        word.reverse();
                    }
                    word
                }
            };
            let (Length::Text(prefix) | Length::Binary(prefix, _)) = length;
            input.splice(body, part);
            input.splice(prefix, count);
            return;
        }
        self.change_bytes(input, rng);
    }
}

/// The position of a length prefix.
enum Length {
    /// In decimal digits.
    Text(Range<usize>),
    /// In binary, and whether it is big-endian.
    Binary(Range<usize>, bool),
}

/// Tries to read a length prefix at `at`. Returns it and the range that it covers.
fn length_prefix_at(input: &[u8], at: usize, rng: &mut SplitMix64) -> Option<(Length, Range<usize>)> {
    let digits = input[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    if digits > 0 && input[at + digits..].starts_with(b"\r\n") {
        let start = at + digits + 2;
        let count: usize = std::str::from_utf8(&input[at..at + digits]).ok()?.parse().ok()?;
        let end = start.checked_add(count).filter(|end| *end <= input.len())?;
        return Some((Length::Text(at..at + digits), start..end));
    }
    let (width, is_big) = (*rng.pick(&WIDTHS), rng.below(4) == 0);
    let mut word = [0; 8];
    word[..width].copy_from_slice(input.get(at..at + width)?);
    if is_big {
        word[..width].reverse();
    }
    let count = usize::try_from(u64::from_le_bytes(word)).ok().filter(|count| *count > 0)?;
    let start = at + width;
    let end = start.checked_add(count).filter(|end| *end <= input.len())?;
    Some((Length::Binary(at..start, is_big), start..end))
}

/// Sets a binary integer to a boundary value, or changes it slightly.
fn change_number(input: &mut [u8], rng: &mut SplitMix64) {
    let width = *rng.pick(&WIDTHS);
    let Some(last) = input.len().checked_sub(width) else { return };
    let at = rng.below(last + 1);
    let bytes = &mut input[at..at + width];
    let mut word = [0; 8];
    word[..width].copy_from_slice(bytes);
    let is_big = rng.below(4) == 0;
    if is_big {
        word[..width].reverse();
    }
    let number = u64::from_le_bytes(word);
    let number = match rng.below(4) {
        0 => number.wrapping_add(1 + rng.below(3) as u64),
        1 => number.wrapping_sub(1 + rng.below(3) as u64),
        _ => *rng.pick(BINARY_NUMBERS),
    };
    bytes.copy_from_slice(&number.to_le_bytes()[..width]);
    if is_big {
        bytes.reverse();
    }
}

/// Replaces a decimal number with a boundary value.
fn change_text_number(input: &mut Vec<u8>, rng: &mut SplitMix64) {
    let from = rng.below(input.len());
    let is_digit = |byte: &u8| byte.is_ascii_digit();
    let Some(start) = input[from..].iter().position(is_digit).map(|skipped| from + skipped) else { return };
    let end = start + input[start..].iter().take_while(|byte| is_digit(byte)).count();
    input.splice(start..end, rng.pick(TEXT_NUMBERS).bytes());
}

/// Removes a line, duplicates one, or swaps two.
fn change_lines(input: &mut Vec<u8>, rng: &mut SplitMix64) {
    let mut lines: Vec<&[u8]> = input.split_inclusive(|byte| *byte == b'\n').collect();
    if lines.is_empty() {
        return;
    }
    let (from, to) = (rng.below(lines.len()), rng.below(lines.len()));
    match rng.below(3) {
        0 => drop(lines.remove(from)),
        1 => lines.insert(to, lines[from]),
        _ => lines.swap(from, to),
    }
    *input = lines.concat();
}

fn insert(input: &mut Vec<u8>, at: usize, part: &[u8]) {
    input.splice(at..at, part.iter().copied());
}

/// Repeats a part until the input has the maximum length.
pub(crate) fn lengthen(input: &mut Vec<u8>, rng: &mut SplitMix64) {
    let at = rng.below(input.len());
    let end = at + 1 + rng.below((input.len().saturating_sub(at + 1)).min(256));
    let Some(part) = input.get(at..end).map(<[u8]>::to_vec) else { return };
    let times = (INPUT_BYTES_MAX.saturating_sub(input.len())) / part.len();
    insert(input, end, &part.repeat(times));
}

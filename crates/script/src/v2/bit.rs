//! `bit`: operations on 32-bit integers, as in LuaBitOp.

use quorate_lua::Raise;

use super::args::{Args, Native};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("tobit", |_, args| push_word(args, word(args, 1)?)),
    ("bnot", |_, args| push_word(args, !word(args, 1)?)),
    ("bswap", |_, args| push_word(args, word(args, 1)?.swap_bytes())),
    ("band", |_, args| fold(args, |a, b| a & b)),
    ("bor", |_, args| fold(args, |a, b| a | b)),
    ("bxor", |_, args| fold(args, |a, b| a ^ b)),
    ("lshift", |_, args| shift(args, |a, n| a << n)),
    ("rshift", |_, args| shift(args, |a, n| (a as u32 >> n) as i32)),
    ("arshift", |_, args| shift(args, |a, n| a >> n)),
    ("rol", |_, args| shift(args, i32::rotate_left)),
    ("ror", |_, args| shift(args, i32::rotate_right)),
    ("tohex", |_, args| tohex(args)),
];

/// The low 32 bits of a number, rounded to the nearest integer first.
fn word(args: Args<'_>, number: usize) -> Result<i32, Raise> {
    // Adding 2^52 + 2^51 leaves the integer, rounded to even, in the low bits of the fraction.
    Ok((args.number(number)? + 6_755_399_441_055_744.0).to_bits() as i32)
}

fn push_word(args: Args<'_>, word: i32) -> Result<(), Raise> {
    args.push_result(f64::from(word))
}

fn fold(args: Args<'_>, operation: impl Fn(i32, i32) -> i32) -> Result<(), Raise> {
    let mut result = word(args, 1)?;
    for number in 2..args.count() + 1 {
        result = operation(result, word(args, number)?);
    }
    push_word(args, result)
}

fn shift(args: Args<'_>, operation: impl Fn(i32, u32) -> i32) -> Result<(), Raise> {
    push_word(args, operation(word(args, 1)?, word(args, 2)? as u32 & 31))
}

fn tohex(args: Args<'_>) -> Result<(), Raise> {
    let value = word(args, 1)? as u32;
    let count = if args.get(2).is_nil() { 8 } else { word(args, 2)? };
    let digits = if count < 0 { b"0123456789ABCDEF" } else { b"0123456789abcdef" };
    let text: [u8; 8] = std::array::from_fn(|i| digits[(value >> (28 - 4 * i) & 15) as usize]);
    args.push_bytes(&text[8 - count.unsigned_abs().min(8) as usize..])
}

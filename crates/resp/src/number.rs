//! Parsing and formatting of numbers, as in Redis' arguments and replies.
//!
//! The results are the same on every platform: nothing here uses the locale or the C library. The long double
//! arithmetic of `INCRBYFLOAT` is in `commands`.

use std::fmt::{NumBuffer, Write as _};
use std::iter::repeat_n;

use smallvec::SmallVec;

use crate::inline::hex_digit;

/// A number's text, on the stack.
pub type NumberText = SmallVec<u8, 32>;

/// An integer in decimal.
pub fn format_integer(value: i64) -> NumberText {
    NumberText::from(value.format_into(&mut NumBuffer::new()).as_bytes())
}

/// A double as Redis 7.2 writes it in replies and in `OBJECT`-like texts: `inf`, `-inf`, `nan`, `-0`, integers up to
/// 2^62 in full, and otherwise the shortest digits that read back as the same double, in the layout `fpconv` uses
/// (an exponent once more than about seven zeros would be needed).
pub fn format_double(value: f64) -> NumberText {
    if value.is_nan() {
        return NumberText::from(b"nan");
    }
    if value.is_infinite() {
        return NumberText::from(if value > 0.0 { b"inf".as_slice() } else { b"-inf" });
    }
    if value == 0.0 {
        return NumberText::from(if value.is_sign_negative() { b"-0".as_slice() } else { b"0" });
    }
    match exact_integer(value) {
        Some(integer) => format_integer(integer),
        None => format_shortest(value),
    }
}

/// Parses a signed integer as strictly as Redis does: decimal, no plus sign, no leading zeros, no spaces, no `-0`.
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        b"0" => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    // 19 digits hold every i64, and so no unsigned overflow can happen below.
    if !matches!(digits.first(), Some(b'1'..=b'9')) || digits.len() > 19 {
        return None;
    }
    let mut value = 0_u64;
    for &byte in digits {
        value = value * 10 + u64::from(decimal_digit(byte)?);
    }
    if negative { 0_i64.checked_sub_unsigned(value) } else { i64::try_from(value).ok() }
}

/// Parses a cursor or stream id as Redis does, like C's `strtoull`: a sign and leading zeros are accepted, and `-1`
/// wraps to `u64::MAX`. Spaces, empty input and overflow are rejected.
pub fn parse_u64(text: &[u8]) -> Option<u64> {
    let (negative, digits) = split_sign(text);
    if digits.is_empty() {
        return None;
    }
    let mut value = 0_u64;
    for &byte in digits {
        value = value.checked_mul(10)?.checked_add(u64::from(decimal_digit(byte)?))?;
    }
    Some(if negative { value.wrapping_neg() } else { value })
}

/// Parses a score or increment as Redis does, like C's `strtod` over the whole text: `inf`, `+inf`, `infinity` in any
/// case and hexadecimal are accepted. Spaces, `nan`, overflow and underflow to zero are rejected.
pub fn parse_f64(text: &[u8]) -> Option<f64> {
    let (negative, magnitude) = split_sign(text);
    // The standard library's parser would accept a second sign.
    if matches!(magnitude.first(), Some(b'-' | b'+')) {
        return None;
    }
    let value = match magnitude {
        [b'0', b'x' | b'X', tail @ ..] => parse_hexadecimal(tail)?,
        _ => parse_decimal(magnitude)?,
    };
    Some(if negative { -value } else { value })
}

/// Strips one leading sign, and returns whether it was a minus.
fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    }
}

fn decimal_digit(byte: u8) -> Option<u8> {
    byte.is_ascii_digit().then(|| byte - b'0')
}

fn parse_decimal(text: &[u8]) -> Option<f64> {
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let named = text.first().is_some_and(u8::is_ascii_alphabetic);
    let mantissa = text.split(|byte| matches!(byte, b'e' | b'E')).next().unwrap_or_default();
    let underflow = value == 0.0 && mantissa.iter().any(|byte| matches!(byte, b'1'..=b'9'));
    let overflow = value.is_infinite() && !named;
    (!value.is_nan() && !underflow && !overflow).then_some(value)
}

/// The part of a hexadecimal double behind `0x`: digits, an optional point, an optional binary exponent.
fn parse_hexadecimal(text: &[u8]) -> Option<f64> {
    let (digits, exponent) = match text.iter().position(|byte| matches!(byte, b'p' | b'P')) {
        Some(at) => (text.get(..at)?, parse_exponent(text.get(at.checked_add(1)?..)?)?),
        None => (text, 0),
    };
    let (mut mantissa, mut scale, mut lost) = (0_u64, exponent, false);
    let (mut any, mut point) = (false, false);
    for &byte in digits {
        if byte == b'.' && !point {
            point = true;
            continue;
        }
        let digit = hex_digit(byte)?;
        any = true;
        if mantissa >> 60 == 0 {
            mantissa = mantissa << 4 | u64::from(digit);
            scale -= if point { 4 } else { 0 };
        } else {
            // The mantissa is full. For rounding, it only matters whether a dropped digit is nonzero.
            lost |= digit != 0;
            scale += if point { 0 } else { 4 };
        }
    }
    if any { assemble(mantissa, scale, lost) } else { None }
}

/// A decimal exponent, clamped far outside of what a double can hold.
fn parse_exponent(text: &[u8]) -> Option<i64> {
    const CLAMP: i64 = 1 << 40;
    let (negative, digits) = split_sign(text);
    if digits.is_empty() {
        return None;
    }
    let mut value = 0_i64;
    for &byte in digits {
        value = CLAMP.min(value * 10 + i64::from(decimal_digit(byte)?));
    }
    Some(if negative { -value } else { value })
}

/// Returns `mantissa * 2^scale`, rounded half to even, or `None` if it is out of range. `lost` means that nonzero
/// digits beyond the mantissa were dropped.
fn assemble(mantissa: u64, scale: i64, lost: bool) -> Option<f64> {
    if mantissa == 0 {
        return Some(0.0);
    }
    let width = 64 - i64::from(mantissa.leading_zeros());
    let exponent = scale + width - 1;
    if exponent > 1023 {
        return None;
    }
    // Subnormal numbers have fewer bits; at zero bits rounding may still give the smallest one.
    let bits = 53.min(53 - (-1022 - exponent));
    if bits < 0 {
        return None;
    }
    let cut = width - bits;
    let rounded = if cut <= 0 {
        mantissa << u32::try_from(-cut).ok()?
    } else {
        let cut = u32::try_from(cut).ok()?;
        let kept = mantissa.checked_shr(cut).unwrap_or(0);
        let half = 1_u64 << (cut - 1);
        let rest = if cut == 64 { mantissa } else { mantissa & ((1 << cut) - 1) };
        let up = rest > half || (rest == half && (lost || kept & 1 == 1));
        kept + u64::from(up)
    };
    // A carry out of the mantissa lands in the exponent, which is just what rounding up to a power of two means.
    let biased = if exponent < -1022 { 0 } else { u64::try_from(exponent + 1022).ok()? };
    let value = f64::from_bits((biased << 52) + rounded);
    (value.is_finite() && value != 0.0).then_some(value)
}

/// The value as an integer, where Redis prints it as one.
fn exact_integer(value: f64) -> Option<i64> {
    const MAX: f64 = 4_611_686_018_427_387_904.0; // 2^62
    if !(-MAX..=MAX).contains(&value) || value.fract() != 0.0 {
        return None;
    }
    #[expect(clippy::as_conversions, reason = "whole and within range, both just checked")]
    Some(value as i64)
}

fn format_shortest(value: f64) -> NumberText {
    // The library writes `d.ddde-7` with the shortest digits; only the layout differs from Redis'.
    let mut text = Ascii(NumberText::new());
    let written = write!(text, "{:e}", value.abs());
    debug_assert!(written.is_ok(), "writing to memory does not fail");
    let mut parts = text.0.split(|&byte| byte == b'e');
    let digits: NumberText =
        parts.next().unwrap_or_default().iter().copied().filter(|&b| b != b'.').collect();
    let exponent = parts.next().and_then(parse_i64).unwrap_or(0);

    let mut out = NumberText::new();
    if value.is_sign_negative() {
        out.push(b'-');
    }
    lay_out(&digits, exponent, &mut out);
    out
}

/// Writes `d.ddd * 10^exponent`, its digits given without the point.
fn lay_out(digits: &[u8], exponent: i64, out: &mut NumberText) {
    let count = i64::try_from(digits.len()).unwrap_or(i64::MAX);
    let shift = exponent - (count - 1); // the value is the digits as an integer, times 10^shift
    if shift >= 0 && exponent < count + 7 {
        out.extend_from_slice_copy(digits);
        out.extend(repeat_n(b'0', usize::try_from(shift).unwrap_or(0)));
    } else if shift < 0 && (shift > -7 || exponent.abs() < 4) {
        match usize::try_from(exponent + 1) {
            Ok(whole @ 1..) => {
                let (whole, fraction) = digits.split_at_checked(whole).unwrap_or((digits, &[]));
                out.extend_from_slice_copy(whole);
                out.push(b'.');
                out.extend_from_slice_copy(fraction);
            }
            _ => {
                out.extend_from_slice_copy(b"0.");
                out.extend(repeat_n(b'0', usize::try_from(-exponent - 1).unwrap_or(0)));
                out.extend_from_slice_copy(digits);
            }
        }
    } else {
        let (first, fraction) = digits.split_at_checked(1).unwrap_or((digits, &[]));
        out.extend_from_slice_copy(first);
        if !fraction.is_empty() {
            out.push(b'.');
            out.extend_from_slice_copy(fraction);
        }
        out.extend_from_slice_copy(if exponent < 0 { b"e-" } else { b"e+" });
        out.extend_from_slice_copy(&format_integer(exponent.abs()));
    }
}

/// A `fmt::Write` adapter for a buffer on the stack.
struct Ascii(NumberText);

impl std::fmt::Write for Ascii {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        self.0.extend_from_slice_copy(text.as_bytes());
        Ok(())
    }
}

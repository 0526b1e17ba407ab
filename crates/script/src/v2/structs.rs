//! `struct`: packing and unpacking of binary data, with the sizes and default byte order of x86-64 on every CPU.

use quorate_lua::{Raise, Value};

use super::args::{Args, Native, RESULTS_MAX, message};
use super::run::Run;
use crate::codec::structs::{Errors, Format, integer};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[("pack", pack), ("unpack", unpack), ("size", size)];

const TOO_SHORT: &str = "data string too short";

impl Errors for Args<'_> {
    type Error = Raise;

    fn message(&self, text: &str) -> Raise {
        message(text)
    }

    fn argument(&self, number: usize, text: &str) -> Raise {
        self.bad_argument(number, text)
    }
}

fn pack(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let text = args.bytes(1)?;
    args.charge(text.len())?;
    let mut format = Format::new(args, &text);
    let (mut out, mut next) = (Vec::with_capacity(64), 2);
    while let Some((option, size)) = format.next()? {
        out.resize(out.len() + format.padding(out.len(), option, size), 0);
        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                let number = args.number(next)?;
                let value = if number < 0.0 { number as i64 as u64 } else { number as u64 };
                let start = out.len();
                out.extend((0..size).map(|i| if i < 8 { (value >> (8 * i)) as u8 } else { 0 }));
                if format.big_endian {
                    out[start..].reverse();
                }
            }
            b'f' => out.extend(format.ordered(single_bits(args.number(next)?).to_le_bytes())),
            b'd' => out.extend(format.ordered(args.number(next)?.to_le_bytes())),
            b'c' | b's' => {
                let bytes = args.bytes(next)?;
                let size = if size == 0 { bytes.len() } else { size };
                let bytes =
                    bytes.get(..size).ok_or_else(|| args.bad_argument(next + 1, "string too short"))?;
                args.charge(size / 32)?;
                run.check_copies(out.len() + size)?;
                out.extend_from_slice(bytes);
                out.extend((option == b's').then_some(0));
            }
            b'x' => {
                out.push(0);
                continue;
            }
            other => {
                format.control(other)?;
                continue;
            }
        }
        next += 1;
    }
    args.push_bytes(out)
}

/// The bits of a number as a `float`. Rust does not specify those of a converted NaN.
fn single_bits(number: f64) -> u32 {
    if number.is_nan() { 0xffc0_0000 } else { (number as f32).to_bits() }
}

fn unpack(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let (text, data) = (args.bytes(1)?, args.bytes(2)?);
    args.charge(text.len())?;
    let mut format = Format::new(args, &text);
    let start = usize::try_from(args.integer_or(3, 1)?).ok().and_then(|at| at.checked_sub(1));
    let mut at = start.ok_or_else(|| args.bad_argument(3, "offset must be 1 or greater"))?;
    let mut results = Vec::new();
    while let Some((option, mut size)) = format.next()? {
        at = at.saturating_add(format.padding(at, option, size));
        let rest = data
            .get(at..)
            .filter(|rest| rest.len() >= size)
            .ok_or_else(|| args.bad_argument(2, TOO_SHORT))?;
        if results.len() >= RESULTS_MAX {
            return Err(message("stack overflow (too many results)"));
        }
        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                results.push(Value::Number(integer(
                    &rest[..size],
                    format.big_endian,
                    option.is_ascii_lowercase(),
                )));
            }
            b'f' => {
                let bytes = format.ordered(*rest.first_chunk().expect("its size is 4"));
                results.push(f64::from(f32::from_le_bytes(bytes)).into());
            }
            b'd' => results
                .push(f64::from_le_bytes(format.ordered(*rest.first_chunk().expect("its size is 8"))).into()),
            b'c' => {
                if size == 0 {
                    let previous = results.pop().and_then(|value| args.to_number(value));
                    size = previous.ok_or_else(|| message("format 'c0' needs a previous size"))? as usize;
                }
                results.push(
                    args.string(rest.get(..size).ok_or_else(|| args.bad_argument(2, TOO_SHORT))?)?.into(),
                );
            }
            b's' => {
                let end = rest.iter().position(|byte| *byte == 0);
                args.charge(end.unwrap_or(rest.len()) / 16)?;
                let end = end.ok_or_else(|| message("unfinished string in data"))?;
                results.push(args.string(&rest[..end])?.into());
                size = end + 1;
            }
            b'x' => {}
            other => format.control(other)?,
        }
        at += size;
    }
    results.into_iter().chain([(at + 1).into()]).try_for_each(|value| args.push_result(value))
}

fn size(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let text = args.bytes(1)?;
    args.charge(text.len())?;
    let mut format = Format::new(args, &text);
    let mut at: usize = 0;
    while let Some((option, size)) = format.next()? {
        match option {
            b's' => return Err(args.bad_argument(1, "option 's' has no fixed size")),
            b'c' if size == 0 => return Err(args.bad_argument(1, "option 'c0' has no fixed size")),
            other if !other.is_ascii_alphanumeric() => format.control(other)?,
            _ => {}
        }
        at = at.saturating_add(format.padding(at, option, size)).saturating_add(size);
    }
    args.push_result(at)
}

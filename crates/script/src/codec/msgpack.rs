//! The parts of `cmsgpack` that need no Lua: the encoding of single items.

/// A scalar, or the head of a container.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Item<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    /// The number of elements.
    Array(usize),
    /// The number of pairs.
    Map(usize),
}

/// Redis' error messages.
pub(crate) const MISSING_BYTES: &str = "Missing bytes in input.";
pub(crate) const BAD_FORMAT: &str = "Bad data format in input.";

/// Takes one item from the start of `rest`.
pub(crate) fn read<'a>(rest: &mut &'a [u8]) -> Result<Item<'a>, &'static str> {
    let [code] = take(rest)?;
    let number = match code {
        0..=0x7f => f64::from(code),
        0xe0..=0xff => f64::from(code as i8),
        0xcc => f64::from(u8::from_be_bytes(take(rest)?)),
        0xcd => f64::from(u16::from_be_bytes(take(rest)?)),
        0xce => f64::from(u32::from_be_bytes(take(rest)?)),
        0xcf => u64::from_be_bytes(take(rest)?) as f64,
        0xd0 => f64::from(i8::from_be_bytes(take(rest)?)),
        0xd1 => f64::from(i16::from_be_bytes(take(rest)?)),
        0xd2 => f64::from(i32::from_be_bytes(take(rest)?)),
        0xd3 => i64::from_be_bytes(take(rest)?) as f64,
        0xca => f64::from(f32::from_be_bytes(take(rest)?)),
        0xcb => f64::from_be_bytes(take(rest)?),
        0xc0 => return Ok(Item::Nil),
        0xc2 | 0xc3 => return Ok(Item::Boolean(code == 0xc3)),
        0x90..=0x9f | 0xdc | 0xdd => return length(code, rest).map(Item::Array),
        0x80..=0x8f | 0xde | 0xdf => return length(code, rest).map(Item::Map),
        0xa0..=0xbf | 0xd9..=0xdb | 0xc4..=0xc6 => {
            let len = length(code, rest)?;
            return rest.split_off(..len).map(Item::String).ok_or(MISSING_BYTES);
        }
        _ => return Err(BAD_FORMAT),
    };
    Ok(Item::Number(number))
}

fn length(code: u8, rest: &mut &[u8]) -> Result<usize, &'static str> {
    Ok(match code {
        0x80..=0x9f => usize::from(code & 15),
        0xa0..=0xbf => usize::from(code & 31),
        0xd9 | 0xc4 => usize::from(u8::from_be_bytes(take(rest)?)),
        0xda | 0xc5 | 0xdc | 0xde => usize::from(u16::from_be_bytes(take(rest)?)),
        _ => u32::from_be_bytes(take(rest)?) as usize,
    })
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], &'static str> {
    let (bytes, after) = rest.split_first_chunk().ok_or(MISSING_BYTES)?;
    *rest = after;
    Ok(*bytes)
}

/// Appends one item.
pub(crate) fn write(out: &mut Vec<u8>, item: Item<'_>) {
    match item {
        Item::Nil => out.push(0xc0),
        Item::Boolean(truth) => out.push(if truth { 0xc3 } else { 0xc2 }),
        Item::Number(number) => encode_number(out, number),
        Item::String(bytes) => {
            head(out, bytes.len(), (0xa0, 32), Some(0xd9), 0xda);
            out.extend_from_slice(bytes);
        }
        Item::Array(len) => head(out, len, (0x90, 16), None, 0xdc),
        Item::Map(len) => head(out, len, (0x80, 16), None, 0xde),
    }
}

/// A length, in the shortest form: within the first byte, or in 1, 2 or 4 bytes after it.
fn head(out: &mut Vec<u8>, len: usize, (fixed, below): (u8, usize), byte: Option<u8>, word: u8) {
    match (byte, u8::try_from(len), u16::try_from(len)) {
        _ if len < below => out.push(fixed | len as u8),
        (Some(code), Ok(len), _) => out.extend([code, len]),
        (_, _, Ok(len)) => {
            out.push(word);
            out.extend(len.to_be_bytes());
        }
        _ => {
            out.push(word + 1);
            out.extend((len as u32).to_be_bytes());
        }
    }
}

fn encode_number(out: &mut Vec<u8>, number: f64) {
    let integer = number as i64;
    if integer as f64 != number || number == 9_223_372_036_854_775_808.0 {
        let short = number as f32;
        if f64::from(short) == number {
            out.push(0xca);
            out.extend(short.to_be_bytes());
        } else {
            out.push(0xcb);
            out.extend(number.to_be_bytes());
        }
        return;
    }
    match integer {
        0..=0x7f => out.push(integer as u8),
        0x80..=0xff => out.extend([0xcc, integer as u8]),
        0x100..=0xffff => {
            out.push(0xcd);
            out.extend((integer as u16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(0xce);
            out.extend((integer as u32).to_be_bytes());
        }
        0x1_0000_0000.. => {
            out.push(0xcf);
            out.extend(integer.to_be_bytes());
        }
        -32..=-1 => out.push(integer as u8),
        -128..=-33 => out.extend([0xd0, integer as u8]),
        -32768..=-129 => {
            out.push(0xd1);
            out.extend((integer as i16).to_be_bytes());
        }
        -2_147_483_648..=-32769 => {
            out.push(0xd2);
            out.extend((integer as i32).to_be_bytes());
        }
        _ => {
            out.push(0xd3);
            out.extend(integer.to_be_bytes());
        }
    }
}

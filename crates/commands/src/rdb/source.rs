//! Lengths, strings and old numbers as RDB has them, from whatever gives the bytes: a payload in memory, or a file that
//! arrives in pieces.
//!
//! ```text
//! length := 00llllll | 01llllll llllllll | 0x80 u32be | 0x81 u64be
//! string := length bytes… | 0xC0 i8 | 0xC1 i16le | 0xC2 i32le | 0xC3 packed:length whole:length lzf…
//! ```
//!
//! For: saying this once. Leaves to its implementers where bytes come from, how a string is held, and how an error says
//! what is wrong. Invariant: nothing in the bytes is trusted; how much a length may ask for is the implementer's
//! to bound, in [`Source::take`] and [`Source::unpacks`].

use std::ops::Deref;

use super::lzf::decompress;

/// A length, or how a string is kept that has none.
enum Length {
    Of(u64),
    Encoded(u8),
}

const INT8: u8 = 0;
const INT16: u8 = 1;
const INT32: u8 = 2;
const LZF: u8 = 3;

/// What is wrong with the bytes, where they are not merely cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Malformed {
    /// No length begins with this byte.
    Length,
    /// A length is expected, and something begins that only a string can be.
    NotALength,
    /// No string is kept in this way.
    Encoding(u8),
    /// A compressed string does not become what it says.
    Compressed,
    /// A text is no number.
    Number,
}

/// A source of bytes.
pub trait Source {
    /// Why it cannot go on.
    type Error;
    /// How it gives a string.
    type Bytes: Deref<Target = [u8]> + From<Vec<u8>>;

    /// So many bytes.
    ///
    /// # Errors
    /// The source ends before, or fails.
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Self::Error>;

    /// As many bytes as a length says.
    ///
    /// # Errors
    /// As of [`Source::array`]; or it is more than the source takes.
    fn take(&mut self, len: u64) -> Result<Self::Bytes, Self::Error>;

    /// Whether it takes so many bytes from a compressed string, which may have said anything.
    fn allow_decompression(&mut self, len: u64) -> bool;

    /// What it says of bytes that are wrong.
    fn malformed(&self, wrong: Malformed) -> Self::Error;

    /// One byte.
    ///
    /// # Errors
    /// As of [`Source::array`].
    fn byte(&mut self) -> Result<u8, Self::Error> {
        self.array().map(|[byte]| byte)
    }

    /// A length, a count, or a number kept as one.
    ///
    /// # Errors
    /// As of [`Source::array`]; or there is none.
    fn length(&mut self) -> Result<u64, Self::Error> {
        match any_length(self)? {
            Length::Of(length) => Ok(length),
            Length::Encoded(_) => Err(self.malformed(Malformed::NotALength)),
        }
    }

    /// A string, however it is kept.
    ///
    /// # Errors
    /// As of [`Source::take`]; or there is none.
    fn string(&mut self) -> Result<Self::Bytes, Self::Error> {
        let number = match any_length(self)? {
            Length::Of(length) => return self.take(length),
            Length::Encoded(INT8) => i32::from(i8::from_le_bytes(self.array()?)),
            Length::Encoded(INT16) => i32::from(i16::from_le_bytes(self.array()?)),
            Length::Encoded(INT32) => i32::from_le_bytes(self.array()?),
            Length::Encoded(LZF) => {
                let (packed, whole) = (self.length()?, self.length()?);
                let packed = self.take(packed)?;
                let whole = usize::try_from(whole).ok().filter(|_| self.allow_decompression(whole));
                let unpacked = whole.and_then(|whole| decompress(&packed, whole));
                return unpacked.map(Self::Bytes::from).ok_or_else(|| self.malformed(Malformed::Compressed));
            }
            Length::Encoded(encoding) => return Err(self.malformed(Malformed::Encoding(encoding))),
        };
        Ok(itoa::Buffer::new().format(number).as_bytes().to_vec().into())
    }

    /// How many bytes a string takes from here on, its head, which is read, left out.
    ///
    /// # Errors
    /// As of [`Source::array`]; or there is none.
    fn string_bytes(&mut self) -> Result<u64, Self::Error> {
        match any_length(self)? {
            Length::Of(len) => Ok(len),
            Length::Encoded(INT8) => Ok(1),
            Length::Encoded(INT16) => Ok(2),
            Length::Encoded(INT32) => Ok(4),
            Length::Encoded(LZF) => {
                let (packed, _whole) = (self.length()?, self.length()?);
                Ok(packed)
            }
            Length::Encoded(encoding) => Err(self.malformed(Malformed::Encoding(encoding))),
        }
    }

    /// A double as text, as Redis wrote it before 4.0.
    ///
    /// # Errors
    /// As of [`Source::take`]; or the text is no number.
    fn text_double(&mut self) -> Result<f64, Self::Error> {
        match self.byte()? {
            255 => Ok(f64::NEG_INFINITY),
            254 => Ok(f64::INFINITY),
            253 => Ok(f64::NAN),
            len => {
                let text = self.take(len.into())?;
                let number = std::str::from_utf8(&text).ok().and_then(|text| text.parse().ok());
                number.ok_or_else(|| self.malformed(Malformed::Number))
            }
        }
    }
}

fn any_length<S: Source + ?Sized>(source: &mut S) -> Result<Length, S::Error> {
    let first = source.byte()?;
    let low = u64::from(first & 0x3f);
    match first >> 6 {
        0 => Ok(Length::Of(low)),
        1 => Ok(Length::Of(low << 8 | u64::from(source.byte()?))),
        2 if first == 0x80 => Ok(Length::Of(u32::from_be_bytes(source.array()?).into())),
        2 if first == 0x81 => Ok(Length::Of(u64::from_be_bytes(source.array()?))),
        3 => Ok(Length::Encoded(first & 0x3f)),
        _ => Err(source.malformed(Malformed::Length)),
    }
}

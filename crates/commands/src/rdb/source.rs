//! Decodes RDB lengths, strings and text doubles from any byte source: a payload in memory, or a streamed file.
//!
//! ```text
//! length := 00llllll | 01llllll llllllll | 0x80 u32be | 0x81 u64be
//! string := length bytes… | 0xC0 i8 | 0xC1 i16le | 0xC2 i32le | 0xC3 packed:length whole:length lzf…
//! ```
//!
//! Input is untrusted. Implementations must bound allocations in [`Source::take`] and [`Source::allow_decompression`].

use std::fmt::NumBuffer;
use std::ops::Deref;

use super::lzf::decompress;

/// A plain length, or a special string encoding.
enum Length {
    Of(u64),
    Encoded(u8),
}

const INT8: u8 = 0;
const INT16: u8 = 1;
const INT32: u8 = 2;
const LZF: u8 = 3;

/// A kind of corruption other than truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Malformed {
    /// An invalid first byte of a length.
    Length,
    /// A string encoding where a length is expected.
    NotALength,
    /// An unknown string encoding.
    Encoding(u8),
    /// A compressed string that is invalid or too large.
    Compressed,
    /// An invalid number.
    Number,
}

/// A source of bytes.
pub trait Source {
    /// The error type.
    type Error;
    /// The type of returned strings.
    type Bytes: Deref<Target = [u8]> + From<Vec<u8>>;

    /// Reads `N` bytes.
    ///
    /// # Errors
    /// The source ends early or fails.
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Self::Error>;

    /// Reads `len` bytes.
    ///
    /// # Errors
    /// As for [`Source::array`], or `len` exceeds the source's limit.
    fn take(&mut self, len: u64) -> Result<Self::Bytes, Self::Error>;

    /// Whether a string may be decompressed to this untrusted length.
    fn allow_decompression(&mut self, len: u64) -> bool;

    /// Creates the error for malformed input.
    fn malformed(&self, wrong: Malformed) -> Self::Error;

    /// Reads one byte.
    ///
    /// # Errors
    /// As for [`Source::array`].
    fn byte(&mut self) -> Result<u8, Self::Error> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a length-encoded number.
    ///
    /// # Errors
    /// As for [`Source::array`], or the length is malformed.
    fn length(&mut self) -> Result<u64, Self::Error> {
        match any_length(self)? {
            Length::Of(length) => Ok(length),
            Length::Encoded(_) => Err(self.malformed(Malformed::NotALength)),
        }
    }

    /// Reads a string in any encoding.
    ///
    /// # Errors
    /// As for [`Source::take`], or the string is malformed.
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
        Ok(number.format_into(&mut NumBuffer::new()).as_bytes().to_vec().into())
    }

    /// Reads a string's header and returns the size of its encoded body.
    ///
    /// # Errors
    /// As for [`Source::array`], or the header is malformed.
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

    /// Reads a double stored as text, as Redis wrote it before 4.0.
    ///
    /// # Errors
    /// As for [`Source::take`], or the text is not a number.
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

//! The parts of `struct` that need no Lua: format strings and integers.

/// Widest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;
/// The alignment of `!` without a number.
const ALIGN_DEFAULT: usize = 8;

/// How a runtime raises errors.
pub(crate) trait Errors {
    type Error;

    fn message(&self, text: &str) -> Self::Error;

    /// `bad argument #number to …`
    fn argument(&self, number: usize, text: &str) -> Self::Error;
}

/// The parser of a format string, with the byte order and alignment that it has set so far.
pub(crate) struct Format<'a, E> {
    errors: E,
    rest: &'a [u8],
    pub(crate) big_endian: bool,
    align: usize,
}

impl<'a, E: Errors> Format<'a, E> {
    pub(crate) fn new(errors: E, format: &'a [u8]) -> Format<'a, E> {
        let end = format.iter().position(|byte| *byte == 0).unwrap_or(format.len());
        Format { errors, rest: &format[..end], big_endian: false, align: 1 }
    }

    pub(crate) fn error<T>(&self, text: impl AsRef<str>) -> Result<T, E::Error> {
        Err(self.errors.message(text.as_ref()))
    }

    pub(crate) fn bad_argument<T>(&self, number: usize, text: &str) -> Result<T, E::Error> {
        Err(self.errors.argument(number, text))
    }

    /// The next option and its size.
    pub(crate) fn next(&mut self) -> Result<Option<(u8, usize)>, E::Error> {
        let Some((option, rest)) = self.rest.split_first() else { return Ok(None) };
        self.rest = rest;
        let size = match option {
            b'B' | b'b' | b'x' => 1,
            b'H' | b'h' => 2,
            b'L' | b'l' | b'T' | b'd' => 8,
            b'f' => 4,
            b'c' => self.number(1)?,
            b'i' | b'I' => {
                let size = self.number(4)?;
                if size > INTEGER_BYTES_MAX {
                    return self
                        .error(format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"));
                }
                size
            }
            _ => 0,
        };
        Ok(Some((*option, size)))
    }

    fn number(&mut self, default: usize) -> Result<usize, E::Error> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if digits == 0 {
            return Ok(default);
        }
        let (text, rest) = self.rest.split_at(digits);
        self.rest = rest;
        let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<i32>().ok());
        match number.and_then(|number| usize::try_from(number).ok()) {
            Some(number) => Ok(number),
            None => self.error("integral size overflow"),
        }
    }

    /// Returns the padding before an item of this size at this offset.
    pub(crate) fn padding(&self, at: usize, option: u8, size: usize) -> usize {
        if size == 0 || option == b'c' {
            return 0;
        }
        let size = size.min(self.align);
        size.wrapping_sub(at & size.wrapping_sub(1)) & size.wrapping_sub(1)
    }

    pub(crate) fn control(&mut self, option: u8) -> Result<(), E::Error> {
        match option {
            b' ' => {}
            b'>' => self.big_endian = true,
            b'<' => self.big_endian = false,
            b'!' => {
                let align = self.number(ALIGN_DEFAULT)?;
                if !align.is_power_of_two() {
                    return self.error(format!("alignment {align} is not a power of 2"));
                }
                self.align = align;
            }
            other => return self.bad_argument(1, &format!("invalid format option '{}'", char::from(other))),
        }
        Ok(())
    }

    pub(crate) fn ordered<const N: usize>(&self, mut bytes: [u8; N]) -> [u8; N] {
        if self.big_endian {
            bytes.reverse();
        }
        bytes
    }
}

/// The low 64 bits of an integer of any width.
pub(crate) fn integer(bytes: &[u8], big_endian: bool, signed: bool) -> f64 {
    let word = |value: u64, byte: &u8| value << 8 | u64::from(*byte);
    let value = if big_endian { bytes.iter().fold(0, word) } else { bytes.iter().rev().fold(0, word) };
    if !signed || bytes.is_empty() {
        return value as f64;
    }
    let shift = 64_usize.saturating_sub(bytes.len() * 8);
    ((value << shift) as i64 >> shift) as f64
}

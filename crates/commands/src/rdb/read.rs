//! A [`Source`] over an untrusted payload in memory.

use std::borrow::Cow;

use super::source::{Malformed, Source};
use super::{Dialect, Error, VERSION_SHARED};

/// The limit on a payload's decompressed strings in total, equal to the size limit of an argument. Otherwise input
/// could expand 88-fold, and to 4 GiB strings that no value can hold.
const DECOMPRESSED_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// A cursor over a payload.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    rest: &'a [u8],
    version: u16,
    /// The remaining allowance for decompressed bytes.
    decompressed_bytes_left: u64,
    budget: Budget,
    /// The budget of a whole stream. It is not built from temporary buffers, so it can be larger than `budget`.
    stream_budget: Budget,
    /// Whether a compressed string was rejected because of the budget.
    is_over_budget: bool,
}

/// The memory that a value may take while it is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn check(self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.0 { Ok(()) } else { Err(Error::TooLarge) }
    }

    /// Returns what is left after `bytes`.
    pub(super) fn after(self, bytes: usize) -> Result<Budget, Error> {
        self.0.checked_sub(bytes).map(Budget).ok_or(Error::TooLarge)
    }
}

impl<'a> Reader<'a> {
    /// Creates a reader for the types that Redis and Valkey share.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader::of_version(bytes, VERSION_SHARED)
    }

    /// A reader of bytes from a payload or a file of this version.
    pub fn of_version(bytes: &'a [u8], version: u16) -> Reader<'a> {
        let (decompressed_bytes_left, budget) = (DECOMPRESSED_BYTES_MAX, Budget(usize::MAX));
        Reader {
            rest: bytes,
            version,
            decompressed_bytes_left,
            budget,
            stream_budget: budget,
            is_over_budget: false,
        }
    }

    /// The same reader, for a value of at most this many bytes.
    pub(crate) fn within(self, bytes_max: usize) -> Reader<'a> {
        Reader { budget: Budget(bytes_max), ..self }
    }

    /// The same reader, for a stream of at most this many bytes.
    pub(super) fn with_stream_within(self, bytes_max: usize) -> Reader<'a> {
        Reader { stream_budget: Budget(bytes_max), ..self }
    }

    pub(super) fn budget(&self) -> Budget {
        self.budget
    }

    pub(super) fn stream_budget(&self) -> Budget {
        self.stream_budget
    }

    /// Takes memory that the stream's own size does not include from its budget.
    pub(super) fn charge_stream(&mut self, bytes: usize) -> Result<(), Error> {
        self.stream_budget = self.stream_budget.after(bytes)?;
        Ok(())
    }

    /// Returns the dialect of the payload's version.
    pub fn dialect(&self) -> Dialect {
        Dialect::of(self.version)
    }

    /// Returns the unread bytes.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// A double of eight bytes.
    pub fn double(&mut self) -> Result<f64, Error> {
        self.array().map(f64::from_le_bytes)
    }

    /// A time in milliseconds.
    pub fn millis(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_le_bytes)
    }
}

impl<'a> Source for Reader<'a> {
    type Error = Error;
    type Bytes = Cow<'a, [u8]>;

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(Error::Truncated)?;
        self.rest = rest;
        Ok(*array)
    }

    fn take(&mut self, len: u64) -> Result<Cow<'a, [u8]>, Error> {
        let len = usize::try_from(len).map_err(|_| Error::Truncated)?;
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(Error::Truncated)?;
        self.rest = rest;
        Ok(Cow::Borrowed(bytes))
    }

    fn allow_decompression(&mut self, len: u64) -> bool {
        let left = self.decompressed_bytes_left.checked_sub(len);
        self.decompressed_bytes_left = left.unwrap_or(self.decompressed_bytes_left);
        let unpacked = (DECOMPRESSED_BYTES_MAX - self.decompressed_bytes_left) as usize;
        self.is_over_budget = left.is_some() && self.budget.check(unpacked).is_err();
        left.is_some() && !self.is_over_budget
    }

    fn malformed(&self, wrong: Malformed) -> Error {
        if self.is_over_budget {
            return Error::TooLarge;
        }
        Error::Corrupt(match wrong {
            Malformed::Length | Malformed::NotALength => "a length",
            Malformed::Encoding(_) => "a string",
            Malformed::Compressed => "a compressed string",
            Malformed::Number => "a number",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_and_strings() {
        let length = |bytes: &[u8]| Reader::new(bytes).length().ok();
        assert_eq!(length(b"\x3f"), Some(63));
        assert_eq!(length(b"\x41\x02"), Some(258));
        assert_eq!(length(b"\x80\x00\x01\x00\x00"), Some(65_536));
        assert_eq!(length(b"\x81\xff\xff\xff\xff\xff\xff\xff\xff"), Some(u64::MAX));
        for corrupted in [&b""[..], b"\x41", b"\x80\0\0", b"\x82\0\0\0\0", b"\xc0\0"] {
            assert_eq!(length(corrupted), None, "{corrupted:?}");
        }
        let string = |bytes: &[u8]| Reader::new(bytes).string().ok().map(Cow::into_owned);
        assert_eq!(string(b"\x02ab"), Some(b"ab".to_vec()));
        assert_eq!(string(b"\xc0\x85"), Some(b"-123".to_vec()));
        assert_eq!(string(b"\xc1\x39\x30"), Some(b"12345".to_vec()));
        assert_eq!(string(b"\xc2\x15\xcd\x5b\x07"), Some(b"123456789".to_vec()));
        assert_eq!(string(b"\xc3\x04\x04\x00x\x20\x00"), Some(b"xxxx".to_vec()));
        for corrupted in
            [&b"\x02a"[..], b"\xc4", b"\xc1\0", b"\xc3\x01\x05\x00", b"\x81\xff\xff\xff\xff\xff\xff\xff\xff"]
        {
            assert_eq!(string(corrupted), None, "{corrupted:?}");
        }
    }

    #[test]
    fn decompressed_size_is_bounded() {
        // One literal byte, then `references` back-references of 264 bytes each.
        let packed = |references: usize| {
            let packed = [&b"\x00x"[..], &b"\xe0\xff\x00".repeat(references)].concat();
            let (len, whole) = (packed.len() as u32, 1 + 264 * references as u64);
            let lengths = [&b"\xc3\x80"[..], &len.to_be_bytes(), b"\x81", &whole.to_be_bytes()].concat();
            [lengths, packed].concat()
        };
        let small = packed(2);
        let mut reader = Reader::new(&small);
        assert_eq!(reader.string().as_deref(), Ok(&[b'x'; 529][..]));
        assert_eq!(reader.decompressed_bytes_left, DECOMPRESSED_BYTES_MAX - 529);
        // The limit applies to all strings together.
        let mut reader = Reader { decompressed_bytes_left: 528, ..Reader::new(&small) };
        assert_eq!(reader.string(), Err(Error::Corrupt("a compressed string")));
        let large = packed(1 + DECOMPRESSED_BYTES_MAX as usize / 264);
        assert_eq!(Reader::new(&large).string(), Err(Error::Corrupt("a compressed string")));
    }
}

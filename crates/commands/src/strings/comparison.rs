//! Value conditions of `SET`, `DELEX` and `DELIFEQ`: `IFEQ`, `IFNE`, `IFDEQ` and `IFDNE`.
//!
//! The digest is 64-bit XXH3, as in Redis, so that clients can compute it.

use quorate_keyspace::StringValue;
use quorate_resp::Reply;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Args, Error, Read};

/// Digits of a digest.
const DIGEST_LEN: usize = 16;

/// A condition on a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison<'a> {
    /// The option's name.
    pub(super) option: &'static str,
    by_digest: bool,
    /// Whether equality or inequality is required.
    equal: bool,
    with: &'a [u8],
}

impl<'a> Comparison<'a> {
    /// Equal to this value.
    pub(super) fn equal(with: &'a [u8]) -> Comparison<'a> {
        Comparison { option: "IFEQ", by_digest: false, equal: true, with }
    }

    /// Parses a comparison option.
    pub(super) fn from_option(word: &[u8], with: &'a [u8]) -> Option<Comparison<'a>> {
        [("IFEQ", false, true), ("IFNE", false, false), ("IFDEQ", true, true), ("IFDNE", true, false)]
            .into_iter()
            .find(|(option, ..)| word.eq_ignore_ascii_case(option.as_bytes()))
            .map(|(option, by_digest, equal)| Comparison { option, by_digest, equal, with })
    }

    /// Whether the condition holds. A missing key is unequal to every value.
    pub(super) fn holds(self, string: Option<&StringValue>, args: Args<'_>) -> Result<bool, Error> {
        let Some(string) = string else { return Ok(!self.equal) };
        let is_equal = if self.by_digest {
            if self.with.len() != DIGEST_LEN {
                return Err(Error::text("ERR must be exactly 16 hexadecimal characters"));
            }
            digest(string, args).as_bytes().eq_ignore_ascii_case(self.with)
        } else {
            string.with_bytes(|bytes| bytes == self.with)
        };
        Ok(is_equal == self.equal)
    }
}

/// `DIGEST key`
pub(crate) fn show_digest(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    match read.string(&args[1])? {
        Some(string) => reply.bulk(digest(string, args).as_bytes()),
        None => reply.null(),
    }
    Ok(())
}

fn digest(string: &StringValue, args: Args<'_>) -> String {
    args.charge_bytes(string.len());
    string.with_bytes(|bytes| format!("{:0DIGEST_LEN$x}", xxh3_64(bytes)))
}

//! The archive's files: their names, the frame that encloses each, and the bodies inside it.
//!
//! Decoding never panics. `docs/formats.md` adds the rules that span files.

pub(crate) mod body;
pub(crate) mod frame;
mod name;

pub(crate) use self::name::{DIRECTORIES, GAPS, LOG, Name, PARTS, SNAPSHOTS, Upload};

/// The version of the archive format that this binary writes.
pub const FORMAT_VERSION: u32 = 1;

/// The uncompressed size of every part of a snapshot but the last.
pub(crate) const PART_BYTES: u64 = 8 << 20;

/// Returns the CRC-32C of the bytes.
pub(crate) fn crc(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

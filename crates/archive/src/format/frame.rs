//! The frame of every file: a header, the file's own name, and the compressed body.
//!
//! ```text
//! offset size  field                                          little-endian
//!     0    8  magic "QRARCHIV"
//!     8    4  format version, 1
//!    12    4  length of the name
//!    16   16  cluster id, most significant byte first
//!    32    8  length of the file
//!    40    8  length of the body, uncompressed
//!    48    4  CRC-32C of the bytes from 56 on
//!    52    4  CRC-32C of the bytes 0..52
//!    56    …  the name, then the body as one Zstandard frame
//! ```
//!
//! Later versions keep the magic, the version and the header's checksum at these offsets. A corrupt version field is
//! therefore never mistaken for a newer format.

use std::io::{self, Write};

use bytes::{Buf, BufMut, Bytes};

use super::{FORMAT_VERSION, Name, PART_BYTES, crc};
use crate::{ClusterId, Defect};

const MAGIC: &[u8; 8] = b"QRARCHIV";
pub(crate) const HEADER_BYTES: usize = 56;
/// The leader compresses while it serves clients, so speed matters more than size.
const COMPRESSION_LEVEL: i32 = 1;
/// A segment may exceed its target size by one entry, and an entry's length has 32 bits.
const SEGMENT_BYTES_MAX: u64 = 5 << 30;

/// Returns the size limit of a file's body.
pub(crate) fn body_bytes_max(name: Name) -> u64 {
    if matches!(name, Name::Segment { .. }) { SEGMENT_BYTES_MAX } else { PART_BYTES }
}

/// Compresses a body, and returns the file.
pub(crate) fn encode(cluster: ClusterId, name: Name, body: &[u8]) -> io::Result<Bytes> {
    encode_with(cluster, name, body.len(), |compressor| compressor.write_all(body))
}

/// Like [`encode`], for a body of `body_bytes` that `write` supplies in pieces. Only the file is held in memory.
pub(crate) fn encode_with(
    cluster: ClusterId,
    name: Name,
    body_bytes: usize,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<Bytes> {
    let name = name.to_string();
    let mut file =
        Vec::with_capacity(HEADER_BYTES + name.len() + zstd::zstd_safe::compress_bound(body_bytes));
    file.put_slice(MAGIC);
    file.put_u32_le(FORMAT_VERSION);
    file.put_u32_le(name.len() as u32);
    file.put_u128(cluster.0);
    file.put_u64_le(0);
    file.put_u64_le(body_bytes as u64);
    file.put_u64_le(0);
    file.put_slice(name.as_bytes());
    let mut compressor = zstd::stream::write::Encoder::new(file, COMPRESSION_LEVEL)?;
    compressor.set_pledged_src_size(Some(body_bytes as u64))?;
    write(&mut compressor)?;
    let mut file = compressor.finish()?;
    let length = file.len() as u64;
    file[32..40].copy_from_slice(&length.to_le_bytes());
    seal(&mut file);
    Ok(file.into())
}

/// Fills in the checksums of a file that has a complete header.
pub(crate) fn seal(file: &mut [u8]) {
    let contents = crc(&file[HEADER_BYTES..]);
    file[48..52].copy_from_slice(&contents.to_le_bytes());
    let header = crc(&file[..52]);
    file[52..HEADER_BYTES].copy_from_slice(&header.to_le_bytes());
}

/// Verifies that a file is intact and was written by this cluster under this name, and returns its body.
pub(crate) fn decode(cluster: ClusterId, name: Name, file: &[u8]) -> Result<Bytes, Defect> {
    let truncated = |expected| Defect::Truncated { bytes: file.len() as u64, expected };
    if !MAGIC.starts_with(&file[..file.len().min(MAGIC.len())]) {
        return Err(Defect::Corrupt("it does not start with QRARCHIV"));
    }
    let (header, contents) = file.split_at_checked(HEADER_BYTES).ok_or(truncated(HEADER_BYTES as u64))?;
    let mut fields = &header[MAGIC.len()..];
    let (version, name_bytes) = (fields.get_u32_le(), fields.get_u32_le());
    let owner = ClusterId(fields.get_u128());
    let (length, body_bytes) = (fields.get_u64_le(), fields.get_u64_le());
    let (contents_crc, header_crc) = (fields.get_u32_le(), fields.get_u32_le());
    if header_crc != crc(&header[..52]) {
        return Err(Defect::Corrupt("header checksum mismatch"));
    }
    if version != FORMAT_VERSION {
        return Err(Defect::Version(version));
    }
    if (file.len() as u64) < length {
        return Err(truncated(length));
    }
    if file.len() as u64 > length {
        return Err(Defect::Corrupt("it is longer than its header states"));
    }
    if contents_crc != crc(contents) {
        return Err(Defect::Corrupt("checksum mismatch"));
    }
    if owner != cluster {
        return Err(Defect::OtherCluster(owner));
    }
    let compressed = match contents.split_at_checked(name_bytes as usize) {
        Some((written, compressed)) if written == name.to_string().as_bytes() => compressed,
        _ => return Err(Defect::Corrupt("it was written under another name")),
    };
    let capacity = usize::try_from(body_bytes).ok().filter(|_| body_bytes <= body_bytes_max(name));
    let capacity = capacity.ok_or(Defect::Corrupt("its body is too large"))?;
    match zstd::bulk::decompress(compressed, capacity) {
        Ok(body) if body.len() == capacity => Ok(body.into()),
        _ => Err(Defect::Corrupt("its body cannot be decompressed")),
    }
}

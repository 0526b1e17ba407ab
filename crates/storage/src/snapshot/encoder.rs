//! Encoding a snapshot from start to end, for a file or for the network. No I/O.

use bytes::Bytes;

use super::{
    Manifest, SnapshotInfo,
    format::{self, BLOCK_BYTES_MAX, BLOCK_HEADER_BYTES, FORMAT_VERSION, HEADER_BYTES},
};
use crate::{crc::Crc, error::Error, id::LogId};

/// Produces the bytes of a snapshot file that surround its blocks.
pub struct SnapshotEncoder {
    blocks: u64,
    bytes: u64,
    crc: Crc,
}

impl SnapshotEncoder {
    /// Returns the encoder, and the first bytes of the file.
    #[must_use]
    pub fn start() -> (Self, Vec<u8>) {
        (Self { blocks: 0, bytes: 0, crc: Crc::new() }, format::encode_header())
    }

    /// Adds a block, and returns the bytes that precede it in the file. An empty block is skipped.
    ///
    /// # Errors
    /// [`Error::TooLarge`] above [`BLOCK_BYTES_MAX`].
    pub fn block(&mut self, block: &[u8]) -> Result<Option<[u8; BLOCK_HEADER_BYTES]>, Error> {
        if block.is_empty() {
            return Ok(None);
        }
        if block.len() > BLOCK_BYTES_MAX {
            let (bytes, bytes_max) = (block.len() as u64, BLOCK_BYTES_MAX as u64);
            return Err(Error::TooLarge { what: "snapshot block", bytes, bytes_max });
        }
        self.crc.update(block);
        self.blocks += 1;
        self.bytes += block.len() as u64;
        Ok(Some(format::encode_block_header(block)))
    }

    /// Returns the last bytes of the file, and its metadata.
    ///
    /// # Errors
    /// The manifest cannot be encoded.
    pub fn end(
        &self,
        last_log_id: Option<LogId>,
        membership: Bytes,
        created_ms: u64,
    ) -> Result<(Vec<u8>, SnapshotInfo), Error> {
        let manifest = Manifest {
            format: FORMAT_VERSION,
            min_reader: FORMAT_VERSION,
            last_log_id,
            membership,
            blocks: self.blocks,
            bytes: self.bytes,
            crc: self.crc.finish(),
            created_ms,
        };
        let frame = format::encode_manifest(&manifest)?;
        let blocks_end = HEADER_BYTES + self.blocks * BLOCK_HEADER_BYTES as u64 + self.bytes;
        let trailer = format::encode_trailer(blocks_end + BLOCK_HEADER_BYTES as u64, frame.len() as u32);
        let end = [&format::encode_block_header(&[])[..], &frame[..], &trailer[..]].concat();
        let (id, file_bytes) = (format::id_of(&manifest, &frame), blocks_end + end.len() as u64);
        Ok((end, SnapshotInfo { id, manifest, file_bytes }))
    }
}

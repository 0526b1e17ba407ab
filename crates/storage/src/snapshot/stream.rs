//! Reading a snapshot from start to end, as it arrives from the network.

use std::io::Read;

use bytes::Bytes;

use super::{
    SnapshotInfo,
    format::{self, BLOCK_BYTES_MAX, BLOCK_HEADER_BYTES, HEADER_BYTES, TRAILER_BYTES},
};
use crate::{crc::Crc, error::Error};

/// A snapshot that is read once, in order. The blocks are known to be complete only after [`SnapshotStream::finish`].
pub struct SnapshotStream<R> {
    name: String,
    input: R,
    offset: u64,
    version: u32,
    blocks: u64,
    bytes: u64,
    crc: Crc,
    is_after_blocks: bool,
}

impl<R: Read> SnapshotStream<R> {
    /// Reads the header. `name` appears in errors.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Version`] or an I/O error.
    pub fn open(name: &str, input: R) -> Result<Self, Error> {
        let mut stream = Self {
            name: name.to_owned(),
            input,
            offset: 0,
            version: 0,
            blocks: 0,
            bytes: 0,
            crc: Crc::new(),
            is_after_blocks: false,
        };
        stream.version = format::check_header(name, &stream.read_exact(HEADER_BYTES as usize)?)?;
        Ok(stream)
    }

    /// Reads and verifies the next block. Returns `None` after the last.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or an I/O error. The stream must not be used afterwards.
    pub fn next_block(&mut self) -> Result<Option<Bytes>, Error> {
        if self.is_after_blocks {
            return Ok(None);
        }
        let offset = self.offset;
        let block = match format::decode_block_header(&self.read_exact(BLOCK_HEADER_BYTES)?) {
            Some((length, crc)) => {
                Some(self.read_exact(length)?).filter(|block| format::is_block_valid(block, crc))
            }
            None => None,
        };
        let block =
            block.ok_or_else(|| Error::corrupt(&self.name, offset, "the block has a wrong checksum"))?;
        self.is_after_blocks = block.is_empty();
        self.crc.update(&block);
        self.blocks += u64::from(!block.is_empty());
        self.bytes += block.len() as u64;
        Ok((!block.is_empty()).then(|| block.into()))
    }

    /// Reads the rest of the file, and checks the blocks against the manifest.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or an I/O error.
    pub fn finish(mut self) -> Result<SnapshotInfo, Error> {
        while self.next_block()?.is_some() {}
        let manifest_at = self.offset;
        let rest = self.read_up_to(BLOCK_BYTES_MAX)?;
        let name = self.name.as_str();
        let (frame, trailer) = rest
            .split_last_chunk::<{ TRAILER_BYTES as usize }>()
            .ok_or_else(|| Error::corrupt(name, self.offset, "the file is truncated"))?;
        let trailer_at = self.offset - TRAILER_BYTES;
        let (offset, length) = format::decode_trailer(name, trailer_at, trailer)?;
        if (offset, length as usize) != (manifest_at, frame.len()) {
            return Err(Error::corrupt(name, trailer_at, "the trailer does not match the file"));
        }
        let manifest = format::decode_manifest(self.version, frame, name)?;
        if (self.blocks, self.bytes, self.crc.finish()) != (manifest.blocks, manifest.bytes, manifest.crc) {
            return Err(Error::corrupt(name, manifest_at, "the blocks do not match the manifest"));
        }
        Ok(SnapshotInfo { id: format::id_of(&manifest, frame), manifest, file_bytes: self.offset })
    }

    fn read_exact(&mut self, length: usize) -> Result<Vec<u8>, Error> {
        let bytes = self.read_up_to(length)?;
        if bytes.len() < length {
            return Err(Error::corrupt(&self.name, self.offset, "the file is truncated"));
        }
        Ok(bytes)
    }

    /// The buffer grows with the input, because the length is not verified yet.
    fn read_up_to(&mut self, length: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        let read = self.input.by_ref().take(length as u64).read_to_end(&mut bytes);
        self.offset += read.map_err(|error| Error::io("read", &self.name, error))? as u64;
        Ok(bytes)
    }
}

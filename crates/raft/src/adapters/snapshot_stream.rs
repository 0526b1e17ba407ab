//! A snapshot file that is encoded from a capture while it is read, and takes no disk space.

use bytes::Bytes;
use quorate_storage::{LogId, SnapshotEncoder};
use tokio::sync::OwnedSemaphorePermit;

use crate::Capture;

/// Captures that may be streamed at a time. Each keeps replaced values in memory.
pub(super) const STREAMS_MAX: usize = 1;
/// A chunk takes no further block once it holds this many bytes.
const CHUNK_BYTES_MIN: usize = 256 << 10;

/// The chunks of a snapshot file, in order. Encoding a chunk blocks, and so may dropping the rest.
pub struct CapturedSnapshot {
    /// `None` after the last chunk, or an error.
    capture: Option<(Box<dyn Capture>, OwnedSemaphorePermit)>,
    encoder: SnapshotEncoder,
    /// Empty after the first chunk.
    header: Vec<u8>,
    last: LogId,
    membership: Bytes,
}

impl CapturedSnapshot {
    pub(super) fn new(
        capture: Box<dyn Capture>,
        last: LogId,
        membership: Bytes,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let (encoder, header) = SnapshotEncoder::start();
        Self { capture: Some((capture, permit)), encoder, header, last, membership }
    }

    /// Returns the next chunk, and whether another follows.
    fn encode(&mut self, capture: &mut dyn Capture) -> Result<(Vec<u8>, bool), quorate_storage::Error> {
        let mut chunk = std::mem::take(&mut self.header);
        while chunk.len() < CHUNK_BYTES_MIN {
            let Some(block) = capture.next_block() else {
                let time_ms = capture.cluster_time_ms();
                chunk.extend(self.encoder.end(Some(self.last), self.membership.clone(), time_ms)?.0);
                return Ok((chunk, false));
            };
            chunk.extend(self.encoder.block(&block)?.into_iter().flatten());
            chunk.extend_from_slice(&block);
        }
        Ok((chunk, true))
    }
}

impl Iterator for CapturedSnapshot {
    type Item = Result<Bytes, quorate_storage::Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut capture, permit) = self.capture.take()?;
        let encoded = self.encode(capture.as_mut());
        if matches!(encoded, Ok((_, true))) {
            self.capture = Some((capture, permit));
        }
        Some(encoded.map(|(chunk, _)| chunk.into()))
    }
}

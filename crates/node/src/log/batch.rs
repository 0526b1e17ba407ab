//! The bytes of a log entry's data: batches of client requests, and the leader's ticks.
//!
//! What it leaves to others: which requests travel together ([`crate::requests::pipeline`]), what the stamp says
//! ([`crate::host::clock`]), what the requests do ([`crate::state::machine`]).
//!
//! The node that took the requests writes them out when it sends the batch, and again if that has to go to another
//! leader. Log, network and storage pass on the same bytes. Only the leader writes into them: its stamp, in a place kept
//! free for it.
//!
//! ```text
//! offset size  field                                          little-endian
//!      0    1  format version, 1
//!      1    1  kind: 1 batch, 2 tick, 3 check, 4 silence, 5 level
//!      2    2  zero
//!      4    4  number of requests; of a level the feature level that the cluster has from here on; else 0
//!      8    8  stamp: agreed time, milliseconds since the Unix epoch
//!     16    8  stamp: random seed
//! ------- ticks, checks and levels end here --------
//!     24    8  origin: node id
//!     32    8  origin: incarnation
//!     40    8  sequence number, from 1, without gaps per origin and incarnation
//! ------- a silence ends here: its origin is the node that has not been heard of; its sequence number is 0 --------
//!     48    …  requests: u32 length of what follows, u8 database, u8 flags, u16 zero, then by the flags
//!              0: u32 number of arguments, then per argument u32 length and its bytes
//!              1, a transaction: u32 number of watched keys, then per key u8 database, three zero bytes,
//!                 u64 version, u32 length and its bytes; u32 number of requests, then those, flags 0
//!              2, a request that waited before: i64 deadline in milliseconds since the Unix epoch (its least value:
//!                 none), then as 0
//!              4, the end of a wait: u64 ticket, u8 how (0 timeout, 1 error, 2 the client is gone), seven zero bytes
//!              8, a request of the node itself: as 0, the first argument says what it is
//!             16, a request of a user who may not do everything, where that matters: u32 length of the user's name and
//!                 its bytes, then as 0
//! ```
//!
//! Invariants: decoding never panics, whatever the bytes; a decoded request's arguments are slices of
//! the entry. Frames and records around it carry the checksum.

use bytes::{Bytes, BytesMut};
use quorate_keyspace::Millis;
use quorate_raft::NodeId;

mod items;

pub use self::items::Watched;
pub(crate) use self::items::{BatchBuilder, BatchItem, BatchRequest, RequestArgs, Requests, WatchedKey};

/// The format version that this program writes.
pub(crate) const FORMAT_VERSION: u8 = 1;
const KIND_BATCH: u8 = 1;
const KIND_TICK: u8 = 2;
const KIND_CHECK: u8 = 3;
const KIND_NODE_TIMEOUT: u8 = 4;
const KIND_LEVEL: u8 = 5;
const STAMPED_BYTES: usize = 24;
const HEADER_BYTES: usize = 48;

/// Bits of a version for the place of a request in its batch; above them is the entry's index in the log. So every request
/// has a version of its own, and a watched key shows a change within the same batch.
pub(crate) const POSITION_BITS: u32 = 20;
/// Requests in one batch, at most. Each has a version of its own, counted from 1, and the last version of an entry is that
/// of what is done at its end. As the shortest request takes 23 bytes, only batches of more than 23 MiB get there.
pub(crate) const REQUESTS_MAX: usize = (1 << POSITION_BITS) - 2;

/// What the leader adds to an entry: the agreed time and a random seed, the same for every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timestamp {
    /// The agreed time.
    pub time: Millis,
    /// Seeds every random choice of the entry's requests.
    pub seed: u64,
}

/// Who sent a batch: a node since one of its starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Origin {
    /// The node.
    pub node: NodeId,
    /// Counted up on the node's disk at each start.
    pub incarnation: u64,
}

/// Why an entry's data cannot be read. Such an entry is a fault: the log's checksums held, so a newer
/// program wrote it or memory is broken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    /// It ends too early or its counts do not add up.
    #[error("log entry data is malformed at byte {0}")]
    Malformed(usize),
    /// A newer program wrote it.
    #[error(
        "log entry data has format version {0}, but this binary supports up to {FORMAT_VERSION}; upgrade \
         this node"
    )]
    Version(u8),
    /// A newer program wrote it.
    #[error("log entry data has unknown kind {0}")]
    Kind(u8),
}

/// A silence, still without its stamp: the waiters of a node since this start are to go, as nobody hears of it.
pub(crate) fn node_timeout(origin: Origin) -> BytesMut {
    let mut data = BytesMut::zeroed(HEADER_BYTES);
    data[0] = FORMAT_VERSION;
    data[1] = KIND_NODE_TIMEOUT;
    data[24..32].copy_from_slice(&origin.node.0.to_le_bytes());
    data[32..40].copy_from_slice(&origin.incarnation.to_le_bytes());
    data
}

/// A raise of the cluster's feature level, still without its stamp ([`crate::membership::level`]).
pub(crate) fn level(level: u32) -> BytesMut {
    let mut data = BytesMut::zeroed(STAMPED_BYTES);
    data[0] = FORMAT_VERSION;
    data[1] = KIND_LEVEL;
    data[4..8].copy_from_slice(&level.to_le_bytes());
    data
}

/// The level that a sealed entry raises the cluster to, if it is one that does.
pub(crate) fn raises_to(data: &[u8]) -> Option<u32> {
    let level = data.get(4..8).filter(|_| data[1] == KIND_LEVEL)?;
    Some(u32::from_le_bytes(level.try_into().ok()?))
}

/// Writes the leader's stamp into a sealed batch, a silence or a raise of the level.
///
/// # Errors
/// The bytes are none of these, or not of a version that this program knows.
pub(crate) fn set_timestamp(data: &mut [u8], stamp: Timestamp) -> Result<(), DecodeError> {
    let head = data.get_mut(..STAMPED_BYTES).ok_or(DecodeError::Malformed(0))?;
    if head[0] != FORMAT_VERSION {
        return Err(DecodeError::Version(head[0]));
    }
    let kind = head[1];
    if !matches!(kind, KIND_BATCH | KIND_NODE_TIMEOUT | KIND_LEVEL) {
        return Err(DecodeError::Kind(kind));
    }
    if kind != KIND_LEVEL && data.len() < HEADER_BYTES {
        return Err(DecodeError::Malformed(STAMPED_BYTES));
    }
    let head = &mut data[..STAMPED_BYTES];
    head[8..16].copy_from_slice(&stamp.time.0.to_le_bytes());
    head[16..24].copy_from_slice(&stamp.seed.to_le_bytes());
    Ok(())
}

/// The sequence number in a sealed batch's header.
#[cfg(test)]
pub(crate) fn sequence_of(data: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(data.get(40..48)?.try_into().ok()?))
}

/// A tick: nothing but a stamp, so that time goes on in an idle cluster.
pub(crate) fn tick(stamp: Timestamp) -> Bytes {
    timestamp_only(KIND_TICK, stamp)
}

/// A check: every node computes the digest of its state at this entry ([`crate::state::divergence`]).
pub(crate) fn check(stamp: Timestamp) -> Bytes {
    timestamp_only(KIND_CHECK, stamp)
}

fn timestamp_only(kind: u8, stamp: Timestamp) -> Bytes {
    let mut data = BytesMut::zeroed(STAMPED_BYTES);
    data[0] = FORMAT_VERSION;
    data[1] = kind;
    data[8..16].copy_from_slice(&stamp.time.0.to_le_bytes());
    data[16..24].copy_from_slice(&stamp.seed.to_le_bytes());
    data.freeze()
}

/// An entry's data, read.
#[derive(Debug, Clone)]
pub(crate) enum EntryData<'a> {
    /// Requests of clients.
    Batch {
        /// The leader's stamp.
        stamp: Timestamp,
        /// Who sent it.
        origin: Origin,
        /// Its number, without gaps per origin.
        sequence: u64,
        /// The requests, in order.
        requests: Requests<'a>,
    },
    /// Time alone.
    Tick(Timestamp),
    /// Time, and a digest of the state here.
    Check(Timestamp),
    /// Time, and the end of a node's waiters.
    NodeTimedOut(Timestamp, Origin),
    /// Time, and the feature level of the cluster from here on.
    Level(Timestamp, u32),
}

impl<'a> EntryData<'a> {
    /// The leader's stamp.
    pub(crate) fn timestamp(&self) -> Timestamp {
        let (EntryData::Batch { stamp, .. }
        | EntryData::Tick(stamp)
        | EntryData::Check(stamp)
        | EntryData::NodeTimedOut(stamp, _)
        | EntryData::Level(stamp, _)) = self;
        *stamp
    }

    /// Reads an entry's data.
    ///
    /// # Errors
    /// The header is malformed or of a newer version. Damage further on shows in [`Requests`].
    pub(crate) fn decode(data: &'a [u8]) -> Result<EntryData<'a>, DecodeError> {
        let head = data.get(..STAMPED_BYTES).ok_or(DecodeError::Malformed(0))?;
        if head[0] != FORMAT_VERSION {
            return Err(DecodeError::Version(head[0]));
        }
        let stamp = Timestamp { time: Millis(u64_at(head, 8) as i64), seed: u64_at(head, 16) };
        match head[1] {
            KIND_TICK => Ok(EntryData::Tick(stamp)),
            KIND_CHECK => Ok(EntryData::Check(stamp)),
            KIND_LEVEL => {
                Ok(EntryData::Level(stamp, u32::from_le_bytes([head[4], head[5], head[6], head[7]])))
            }
            kind @ (KIND_BATCH | KIND_NODE_TIMEOUT) => {
                let head = data.get(..HEADER_BYTES).ok_or(DecodeError::Malformed(STAMPED_BYTES))?;
                let count = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
                let origin = Origin { node: NodeId(u64_at(head, 24)), incarnation: u64_at(head, 32) };
                if kind == KIND_NODE_TIMEOUT {
                    return Ok(EntryData::NodeTimedOut(stamp, origin));
                }
                let requests = Requests { data, position: HEADER_BYTES, left: count };
                Ok(EntryData::Batch { stamp, origin, sequence: u64_at(head, 40), requests })
            }
            kind => Err(DecodeError::Kind(kind)),
        }
    }
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[offset..offset + 8]);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests;

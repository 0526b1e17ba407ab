//! The encoding of log entries: batches of requests, and the leader's own entries.
//!
//! The origin serialises a batch when it sends it, and again if it resends it to another leader. The log, the network
//! and storage pass the same bytes on. Only the leader changes them, by filling in the timestamp.
//!
//! ```text
//! offset size  field                                          little-endian
//!     0    1  format version, 1
//!     1    1  kind: 1 batch, 2 tick, 3 state check, 4 node timeout, 5 feature level, 6 loss report,
//!             7 batch with a deadline
//!     2    2  zero
//!     4    4  batch: number of requests; feature level: the new level; else 0
//!     8    8  timestamp: cluster time, milliseconds since the Unix epoch
//!    16    8  timestamp: random seed; from feature level 9, modulo 1,000 it is the microseconds of that time
//! ------- ticks, state checks, feature levels and loss reports end here --------
//!    24    8  origin: node id
//!    32    8  origin: incarnation
//!    40    8  sequence number, from 1, without gaps per origin
//! ------- a node timeout ends here: its origin is the unreachable node, its sequence number is 0 --------
//!    48    …  requests: u32 length of the rest, u8 database, u8 flags, u16 zero, then by flags
//!             0, plain: u32 number of arguments, then per argument u32 length and its bytes
//!             1, transaction: u32 number of watched keys, then per key u8 database, three zero bytes,
//!                u64 version, u32 length and its bytes; u32 number of requests, then those, with flags 0 or 16
//!             2, blocking again: i64 deadline in milliseconds since the Unix epoch (i64::MIN: none), then as 0
//!             4, unblock: u64 ticket, u8 reason (0 timeout, 1 error, 2 client gone), seven zero bytes
//!             8, internal: as 0; the first argument names the request
//!            16, with a restricted user: u32 length of the user's name and its bytes, then as 0
//!            32, from feature level 10, the principal of the requests behind it, which is not counted as one: nothing,
//!                or u64 version of the users, u8 credential (0 confirmed, 1 a password, followed by its SHA-256,
//!                2 anonymous) and the user's name
//!   end    8  only in kind 7: the latest timestamp with which this copy of the batch takes effect
//! ```
//!
//! Invariants: decoding never panics, and decoded arguments borrow from the entry. The enclosing frames and records
//! carry the checksums.

use bytes::{Bytes, BytesMut};
use quorate_keyspace::Millis;
use quorate_raft_types::NodeId;

mod items;

pub use self::items::Watched;
pub use self::items::{BatchBuilder, BatchItem, BatchRequest, RequestArgs, Requests, WatchedKey};

/// The format version that this binary writes.
pub const FORMAT_VERSION: u8 = 1;
const KIND_BATCH: u8 = 1;
const KIND_TICK: u8 = 2;
const KIND_CHECK: u8 = 3;
const KIND_NODE_TIMEOUT: u8 = 4;
const KIND_LEVEL: u8 = 5;
const KIND_LOSS_REPORT: u8 = 6;
const KIND_BATCH_WITH_DEADLINE: u8 = 7;
const TIMESTAMPED_BYTES: usize = 24;
const HEADER_BYTES: usize = 48;
const DEADLINE_BYTES: usize = 8;

/// The low bits of a version hold a request's position in its batch, and the high bits the log index. Every request
/// thus has its own version, so `WATCH` sees a change within the same batch.
pub const POSITION_BITS: u32 = 20;
/// The most requests in a batch. Positions count from 1, and the last is reserved for the work at the end of an entry.
/// The shortest request has 23 bytes, so only batches above 23 MiB reach this limit.
pub const REQUESTS_MAX: usize = (1 << POSITION_BITS) - 2;

/// The cluster time and the random seed that the leader writes into an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timestamp {
    pub time: Millis,
    /// Seeds every random choice of the entry's requests.
    pub seed: u64,
}

impl Timestamp {
    /// Creates the timestamp of a cluster time in microseconds.
    pub fn new(micros: i64, random: u64) -> Timestamp {
        let seed = (random >> 10) * 1000 + micros.rem_euclid(1000).cast_unsigned();
        Timestamp { time: Millis(micros.div_euclid(1000)), seed }
    }

    /// Returns cluster time in microseconds.
    pub fn micros(self) -> i64 {
        self.time.0.saturating_mul(1000).saturating_add((self.seed % 1000).cast_signed())
    }
}

/// The sender of a batch: one incarnation of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    pub node: NodeId,
    /// Incremented on the node's disk at each start.
    pub incarnation: u64,
}

/// Why an entry cannot be decoded. This is fatal: the log's checksums matched, so a newer binary wrote the entry or
/// memory is corrupt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// It is truncated, or its counts do not add up.
    #[error("log entry data is malformed at byte {0}")]
    Malformed(usize),
    #[error(
        "log entry data has format version {0}, but this binary supports up to {FORMAT_VERSION}; upgrade \
         this node"
    )]
    Version(u8),
    #[error("log entry data has unknown kind {0}")]
    Kind(u8),
}

/// Encodes a node timeout, without its timestamp. It removes the waiters of an unreachable incarnation.
pub fn node_timeout(origin: Origin) -> BytesMut {
    let mut data = BytesMut::zeroed(HEADER_BYTES);
    data[0] = FORMAT_VERSION;
    data[1] = KIND_NODE_TIMEOUT;
    data[24..32].copy_from_slice(&origin.node.0.to_le_bytes());
    data[32..40].copy_from_slice(&origin.incarnation.to_le_bytes());
    data
}

/// Encodes a raise of the feature level, without its timestamp ([`crate::level`]).
pub fn level(level: u32) -> BytesMut {
    let mut data = BytesMut::zeroed(TIMESTAMPED_BYTES);
    data[0] = FORMAT_VERSION;
    data[1] = KIND_LEVEL;
    data[4..8].copy_from_slice(&level.to_le_bytes());
    data
}

/// Encodes a state check outside the leader's schedule, without its timestamp.
pub fn requested_check() -> BytesMut {
    let mut data = BytesMut::zeroed(TIMESTAMPED_BYTES);
    data[0] = FORMAT_VERSION;
    data[1] = KIND_CHECK;
    data
}

/// Adds a deadline to a sealed batch. Needs [`quorate_commands::State::WRITE_DEADLINES`].
pub fn set_deadline(data: &mut BytesMut, deadline: Millis) {
    assert!(data.get(1) == Some(&KIND_BATCH), "only a batch has a deadline");
    data[1] = KIND_BATCH_WITH_DEADLINE;
    data.extend_from_slice(&deadline.0.to_le_bytes());
}

/// Writes the leader's timestamp into a sealed batch, a node timeout, a feature level or a state check.
///
/// # Errors
/// The bytes are none of these, or have an unknown format version.
pub fn set_timestamp(data: &mut [u8], timestamp: Timestamp) -> Result<(), DecodeError> {
    let head = data.get_mut(..TIMESTAMPED_BYTES).ok_or(DecodeError::Malformed(0))?;
    if head[0] != FORMAT_VERSION {
        return Err(DecodeError::Version(head[0]));
    }
    let bytes_min = match head[1] {
        KIND_LEVEL | KIND_CHECK => TIMESTAMPED_BYTES,
        KIND_BATCH | KIND_NODE_TIMEOUT => HEADER_BYTES,
        KIND_BATCH_WITH_DEADLINE => HEADER_BYTES + DEADLINE_BYTES,
        kind => return Err(DecodeError::Kind(kind)),
    };
    if data.len() < bytes_min {
        return Err(DecodeError::Malformed(TIMESTAMPED_BYTES));
    }
    let head = &mut data[..TIMESTAMPED_BYTES];
    head[8..16].copy_from_slice(&timestamp.time.0.to_le_bytes());
    head[16..24].copy_from_slice(&timestamp.seed.to_le_bytes());
    Ok(())
}

/// Encodes a tick: only a timestamp, which advances cluster time in an idle cluster.
pub fn tick(timestamp: Timestamp) -> Bytes {
    timestamp_only(KIND_TICK, timestamp)
}

/// Encodes a state check: every node computes its state digest at this entry.
pub fn check(timestamp: Timestamp) -> Bytes {
    timestamp_only(KIND_CHECK, timestamp)
}

/// Encodes a loss report: writes that were acknowledged after the preceding timestamp may be missing.
pub fn loss_report(timestamp: Timestamp) -> Bytes {
    timestamp_only(KIND_LOSS_REPORT, timestamp)
}

fn timestamp_only(kind: u8, timestamp: Timestamp) -> Bytes {
    let mut data = BytesMut::zeroed(TIMESTAMPED_BYTES);
    data[0] = FORMAT_VERSION;
    data[1] = kind;
    data[8..16].copy_from_slice(&timestamp.time.0.to_le_bytes());
    data[16..24].copy_from_slice(&timestamp.seed.to_le_bytes());
    data.freeze()
}

/// The decoded payload of an entry.
#[derive(Debug, Clone)]
pub enum EntryData<'a> {
    Batch {
        timestamp: Timestamp,
        origin: Origin,
        sequence: u64,
        /// With a later timestamp, this copy of the batch is skipped.
        deadline: Option<Millis>,
        requests: Requests<'a>,
    },
    /// Advances cluster time.
    Tick(Timestamp),
    /// Requests a digest of the state at this entry.
    Check(Timestamp),
    /// Removes the waiters of an unreachable node.
    NodeTimedOut(Timestamp, Origin),
    /// Raises the cluster's feature level.
    Level(Timestamp, u32),
    /// Records that acknowledged writes may be missing before this entry.
    LossReport(Timestamp),
}

impl<'a> EntryData<'a> {
    pub fn timestamp(&self) -> Timestamp {
        let (EntryData::Batch { timestamp, .. }
        | EntryData::Tick(timestamp)
        | EntryData::Check(timestamp)
        | EntryData::LossReport(timestamp)
        | EntryData::NodeTimedOut(timestamp, _)
        | EntryData::Level(timestamp, _)) = self;
        *timestamp
    }

    /// Decodes an entry's header.
    ///
    /// # Errors
    /// The header is malformed or has a newer version. [`Requests`] reports corruption after the header.
    pub fn decode(data: &'a [u8]) -> Result<EntryData<'a>, DecodeError> {
        let head = data.get(..TIMESTAMPED_BYTES).ok_or(DecodeError::Malformed(0))?;
        if head[0] != FORMAT_VERSION {
            return Err(DecodeError::Version(head[0]));
        }
        let timestamp = Timestamp { time: Millis(u64_at(head, 8) as i64), seed: u64_at(head, 16) };
        match head[1] {
            KIND_TICK => Ok(EntryData::Tick(timestamp)),
            KIND_CHECK => Ok(EntryData::Check(timestamp)),
            KIND_LOSS_REPORT => Ok(EntryData::LossReport(timestamp)),
            KIND_LEVEL => {
                Ok(EntryData::Level(timestamp, u32::from_le_bytes([head[4], head[5], head[6], head[7]])))
            }
            kind @ (KIND_BATCH | KIND_BATCH_WITH_DEADLINE | KIND_NODE_TIMEOUT) => {
                let (data, deadline) = match data.split_last_chunk::<DEADLINE_BYTES>() {
                    Some((data, end)) if kind == KIND_BATCH_WITH_DEADLINE => {
                        (data, Some(Millis(i64::from_le_bytes(*end))))
                    }
                    _ => (data, None),
                };
                let head = data.get(..HEADER_BYTES).ok_or(DecodeError::Malformed(TIMESTAMPED_BYTES))?;
                let count = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
                let origin = Origin { node: NodeId(u64_at(head, 24)), incarnation: u64_at(head, 32) };
                if kind == KIND_NODE_TIMEOUT {
                    return Ok(EntryData::NodeTimedOut(timestamp, origin));
                }
                let requests = Requests { data, position: HEADER_BYTES, left: count, principal: None };
                Ok(EntryData::Batch { timestamp, origin, sequence: u64_at(head, 40), deadline, requests })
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

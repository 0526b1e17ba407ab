//! The file `log/corrupt-tail`: an upper bound on the contents of a corrupt last commit group.
//!
//! Recovery drops such a commit group, and later groups overwrite it. The node must remember the loss across restarts
//! until it has received those entries again. The file is a [`codec`](crate::codec) frame with magic `QRTAILCO`.
//!
//! Invariant: the file is durable before the corrupt commit group is overwritten.

use crate::{
    codec::{self, Kind, LogIdV1, VoteV1},
    disk::{self, Disk},
    error::Error,
    id::{LogId, Vote},
};

const PATH: &str = "log/corrupt-tail";
const KIND: Kind = Kind { magic: b"QRTAILCO", version: 1 };

type StoredV1 = (String, u64, Option<LogIdV1>, Option<VoteV1>);

/// A last commit group that was written completely but is now corrupt. The node may have acknowledged it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CorruptTail {
    /// The segment, relative to the data directory.
    pub file: String,
    /// Where the first corrupt record begins.
    pub offset: u64,
    /// Upper bound on the last log id, including that commit group.
    pub last: Option<LogId>,
    /// The vote including that commit group, as far as it is readable.
    pub vote: Option<Vote>,
}

impl CorruptTail {
    pub(crate) fn load(disk: &dyn Disk) -> Result<Option<Self>, Error> {
        disk::read_if_exists(disk, PATH)?.map(|bytes| Self::decode(&bytes)).transpose()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let (file, offset, last, vote): StoredV1 = codec::decode(KIND, bytes, PATH)?;
        Ok(Self { file, offset, last: last.map(codec::log_id_from_v1), vote: vote.map(codec::vote_from_v1) })
    }

    /// Updates the file at startup. Merges in the newly `found` tail, and removes the file once the log's `last` entry
    /// and `vote` have caught up with it.
    pub(crate) fn update(
        disk: &dyn Disk,
        found: Option<Self>,
        last: Option<LogId>,
        vote: Option<Vote>,
    ) -> Result<(), Error> {
        let is_ahead = |tail: &Self| tail.last > last || tail.vote > vote;
        match (found.filter(is_ahead), Self::load(disk)?) {
            (Some(found), earlier) => {
                let last = found.last.max(earlier.as_ref().and_then(|earlier| earlier.last));
                let vote = found.vote.max(earlier.and_then(|earlier| earlier.vote));
                let stored: StoredV1 =
                    (found.file, found.offset, last.map(codec::log_id_to_v1), vote.map(codec::vote_to_v1));
                disk::replace(disk, PATH, &codec::encode(KIND, &stored)?)
                    .map_err(|error| Error::io("write", PATH, error))
            }
            (None, Some(earlier)) if !is_ahead(&earlier) => {
                disk.remove(PATH).map_err(|error| Error::io("remove", PATH, error))
            }
            (None, _) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn the_stored_format_is_pinned() {
        let disk = SimDisk::new(1);
        let tail = CorruptTail { file: "f".into(), offset: 9, last: Some(LogId::new(3, 2, 7)), vote: None };
        CorruptTail::update(&disk, Some(tail.clone()), None, None).unwrap();
        let word = u64::to_le_bytes;
        let body = [&word(1)[..], b"f", &word(9), &[1], &word(3), &word(2), &word(7), &[0]].concat();
        let stored = disk.content(PATH).unwrap();
        assert_eq!((&stored[..12], &stored[20..]), (&b"QRTAILCO\x01\0\0\0"[..], &body[..]));
        assert_eq!(CorruptTail::load(&disk).unwrap(), Some(tail));
    }
}

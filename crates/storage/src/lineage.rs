//! The file `lineage`: the origin of a cluster that was created by a restore.
//!
//! It is a [`codec`](crate::codec) frame with magic `QRLINEAG`. Invariant: it is written or removed before the identity
//! names a cluster, and means nothing without that identity.

use std::io;

use quorate_settings::ClusterId;

use crate::{
    codec::{self, Kind},
    disk::{self, Disk},
    error::Error,
};

const PATH: &str = "lineage";
const KIND: Kind = Kind { magic: b"QRLINEAG", version: 1 };

pub(crate) type LineageV1 = (Option<[u8; 16]>, u64, u64, u64);

/// The state from which a restored cluster started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// The cluster whose archive was restored; `None` for a backup file.
    pub parent: Option<ClusterId>,
    /// The last entry of the parent that the state includes completely.
    pub index: u64,
    /// The cluster time of the state, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Identifies the state, together with the options of the restore.
    pub fingerprint: u64,
}

impl Lineage {
    /// Reads the lineage of a data directory. `None` if its cluster was not restored.
    ///
    /// # Errors
    /// The file is unreadable or corrupt.
    pub fn load(disk: &dyn Disk) -> Result<Option<Self>, Error> {
        let Some(bytes) = disk::read_if_exists(disk, PATH)? else { return Ok(None) };
        Ok(Some(Self::from_v1(codec::decode(KIND, &bytes, PATH)?)))
    }

    /// Durably replaces the lineage of a data directory, or removes it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store(disk: &dyn Disk, lineage: Option<Self>) -> Result<(), Error> {
        let stored = match lineage {
            Some(lineage) => disk::replace(disk, PATH, &codec::encode(KIND, &lineage.to_v1())?),
            None => match disk.open(PATH) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                _ => disk.remove(PATH).and_then(|()| disk.sync_dir("")),
            },
        };
        stored.map_err(|error| Error::io("write", PATH, error))
    }

    pub(crate) fn to_v1(self) -> LineageV1 {
        (self.parent.map(ClusterId::to_le_bytes), self.index, self.time_ms, self.fingerprint)
    }

    pub(crate) fn from_v1((parent, index, time_ms, fingerprint): LineageV1) -> Self {
        Self { parent: parent.map(ClusterId::from_le_bytes), index, time_ms, fingerprint }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn the_stored_format_is_pinned() {
        let disk = SimDisk::new(1);
        let lineage = Lineage { parent: Some(ClusterId(5)), index: 6, time_ms: 7, fingerprint: 8 };
        Lineage::store(&disk, Some(lineage)).unwrap();
        let word = u64::to_le_bytes;
        let body = [&[1][..], &word(5), &word(0), &word(6), &word(7), &word(8)].concat();
        let stored = disk.content(PATH).unwrap();
        assert_eq!((&stored[..12], &stored[20..]), (&b"QRLINEAG\x01\0\0\0"[..], &body[..]));
        assert_eq!(Lineage::load(&disk).unwrap(), Some(lineage));
        for _ in 0..2 {
            Lineage::store(&disk, None).unwrap();
            assert_eq!(Lineage::load(&disk).unwrap(), None);
        }
    }
}

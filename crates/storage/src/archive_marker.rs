//! The file `archived`: the directory in which this node's cluster has started an archive.
//!
//! After a restart, it distinguishes a missing mount from a location that is new. It is a [`codec`](crate::codec) frame
//! with magic `QRARCHMK`. A missing or corrupt marker names no directory.

use std::sync::Arc;

use quorate_settings::ClusterId;

use crate::{
    DirLock,
    codec::{self, Kind},
    disk::{self, Disk},
    error::Error,
};

const PATH: &str = "archived";
const KIND: Kind = Kind { magic: b"QRARCHMK", version: 1 };

/// The cluster's id, and the location.
type MarkerV1 = ([u8; 16], String);

/// Access to the marker of an open data directory. It holds the directory's lock.
pub struct ArchiveMarker {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) _lock: DirLock,
}

impl ArchiveMarker {
    /// Returns whether the marker names this cluster and location.
    #[must_use]
    pub fn names(&self, cluster: ClusterId, location: &str) -> bool {
        let bytes = disk::read(self.disk.as_ref(), PATH).unwrap_or_default();
        codec::decode::<MarkerV1>(KIND, &bytes, PATH).is_ok_and(|stored| stored == to_v1(cluster, location))
    }

    /// Durably names a cluster and its location, unless the marker does already.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store(&self, cluster: ClusterId, location: &str) -> Result<(), Error> {
        if self.names(cluster, location) {
            return Ok(());
        }
        let frame = codec::encode(KIND, &to_v1(cluster, location))?;
        disk::replace(self.disk.as_ref(), PATH, &frame).map_err(|error| Error::io("write", PATH, error))
    }
}

fn to_v1(cluster: ClusterId, location: &str) -> MarkerV1 {
    (cluster.to_le_bytes(), location.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn the_marker_names_one_cluster_and_location_in_a_pinned_format() {
        let disk = Arc::new(SimDisk::new(1));
        let marker = ArchiveMarker { disk: disk.clone(), _lock: DirLock::take(disk.as_ref()).unwrap() };
        assert!(!marker.names(ClusterId(5), "/a"));
        marker.store(ClusterId(5), "/a").unwrap();
        assert_eq!(
            [(5, "/a"), (6, "/a"), (5, "/b")].map(|(id, at)| marker.names(ClusterId(id), at)),
            [true, false, false]
        );

        let word = u64::to_le_bytes;
        let body = [&word(5)[..], &word(0), &word(2), b"/a"].concat();
        let stored = disk.content(PATH).unwrap();
        assert_eq!((&stored[..12], &stored[20..]), (&b"QRARCHMK\x01\0\0\0"[..], &body[..]));
    }
}

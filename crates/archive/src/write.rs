//! Uploads, and the position at which a new leader continues them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

use crc_fast::CrcAlgorithm;

use quorate_mutations::Mutation;

use crate::branch::CLOSING_INDEX;
use crate::format::body::{self, ClusterRecord};
use crate::format::{GAPS, LOG, Name, PART_BYTES, PARTS, SNAPSHOTS, Upload, frame};
use crate::model::cluster_of_directory;
use crate::store::Object;
use crate::{
    Archive, Branches, ClusterId, Defect, Digest, Entry, Error, Gap, Moment, Parent, SegmentFile,
    SnapshotFile, Timeline,
};

/// The payload size at which a writer should start another segment. Readers hold several segments in memory.
pub const SEGMENT_BYTES_TARGET: usize = 8 << 20;
/// The memory of one Zstandard stream at our compression level.
const COMPRESSOR_BYTES: usize = 3 << 19;
/// Bytes per read of a snapshot file.
const READ_BYTES: usize = 128 << 10;

/// Returns the most memory that uploading a snapshot of this size holds: one compressed part.
#[must_use]
pub fn snapshot_upload_bytes(snapshot_bytes: u64) -> usize {
    body::part_bytes(snapshot_bytes, 0) + COMPRESSOR_BYTES
}

/// Returns the most memory that uploading entries of this size holds: the body, and the entries or the compressed file.
#[must_use]
pub fn segment_upload_bytes(entry_bytes: usize) -> usize {
    2 * entry_bytes + COMPRESSOR_BYTES
}

/// Returns the target size of segments with which a segment and a snapshot are uploaded together in `memory_bytes`.
#[must_use]
pub fn segment_bytes_within(memory_bytes: usize) -> usize {
    let fixed = snapshot_upload_bytes(PART_BYTES) + segment_upload_bytes(0);
    (memory_bytes.saturating_sub(fixed) / 2).clamp(READ_BYTES, SEGMENT_BYTES_TARGET)
}

/// The newest files of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct End {
    /// The last archived entry.
    pub log: Option<Moment>,
    /// A segment that ends with it.
    pub segment: Option<SegmentFile>,
    /// The newest snapshot, unless a part of it is missing.
    pub snapshot: Option<SnapshotFile>,
    /// The newest gap.
    pub gap: Option<Gap>,
    /// Whether the cluster was rolled back, and continues in another [branch](crate::Head).
    pub is_closed: bool,
}

impl End {
    /// Returns the newest moment in the log or in a snapshot.
    #[must_use]
    pub fn last(&self) -> Option<Moment> {
        let snapshot = self.snapshot.map(|snapshot| snapshot.at);
        snapshot.filter(|at| self.log.is_none_or(|log| log.index < at.index)).or(self.log)
    }

    /// Returns the entry with which the log continues, or `None` if nothing is archived.
    #[must_use]
    pub fn next_index(&self) -> Option<u64> {
        let last = self.log.map(|log| log.index).max(self.gap.map(|gap| gap.last));
        last.or(self.snapshot.map(|snapshot| snapshot.at.index)).map(|index| index + 1)
    }
}

impl Archive {
    /// Creates the archive's directory, whose parent must exist. A bucket needs none.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub async fn create(&self) -> Result<(), Error> {
        self.store.create_directory("").await
    }

    /// Creates a cluster's directory and record. Call it before any upload. An existing record is kept, and only gains
    /// a parent that it lacks.
    ///
    /// # Errors
    /// The store is unreachable, or a newer format version is in use.
    pub async fn register(
        &self,
        cluster: ClusterId,
        created_ms: i64,
        parent: Option<Parent>,
    ) -> Result<(), Error> {
        self.register_successor(cluster, created_ms, parent, &[]).await
    }

    /// Like [`Archive::register`], for a cluster that has taken over from the clusters `replaced`. Readers prefer it
    /// to them, whatever they archive later.
    ///
    /// # Errors
    /// The store is unreachable, or a newer format version is in use.
    pub async fn register_successor(
        &self,
        cluster: ClusterId,
        created_ms: i64,
        parent: Option<Parent>,
        replaced: &[ClusterId],
    ) -> Result<(), Error> {
        self.store.create_directory(&cluster.to_string()).await?;
        let record = match self.get(cluster, Name::Cluster, |_, body| body::decode_cluster(body)).await? {
            Ok(record) if record.parent.is_some() || parent.is_none() => return Ok(()),
            Ok(record) => ClusterRecord { parent, ..record },
            Err(defect @ Defect::Version(_)) => {
                return Err(self.timeline(cluster).await?.file_error(Name::Cluster, defect));
            }
            Err(_) => ClusterRecord { created_ms, parent },
        };
        if parent.is_some() && self.end(cluster).await?.next_index().is_none() {
            self.record_other_clusters(cluster, replaced).await?;
        }
        self.put(cluster, Name::Cluster, body::encode_cluster(record)).await.map(drop)
    }

    /// Records how far the other clusters have archived. That later shows, without a clock, whether they have continued.
    ///
    /// A replaced cluster counts as seen to its very end, so that earlier versions also prefer its successor.
    async fn record_other_clusters(&self, own: ClusterId, replaced: &[ClusterId]) -> Result<(), Error> {
        // Their files may be private to another user. Readers then compare timestamps.
        let names = self.store.list_root().await.unwrap_or_default();
        let listed = names.iter().filter_map(|name| cluster_of_directory(name));
        let others: BTreeSet<_> =
            listed.chain(replaced.iter().copied()).filter(|other| *other != own).collect();
        for cluster in others {
            if replaced.iter().any(|replaced| replaced.stem() == cluster.stem()) {
                self.put(own, Name::Seen { cluster, next: CLOSING_INDEX }, Vec::new()).await?;
            } else if let Ok(end) = self.end(cluster).await {
                let next =
                    end.next_index().max(end.snapshot.map(|snapshot| snapshot.at.index + 1)).unwrap_or(0);
                self.put(own, Name::Seen { cluster, next }, Vec::new()).await?;
            }
        }
        Ok(())
    }

    /// Finds a cluster's newest files. Unlike [`Archive::timeline`], it lists only the end of the log.
    ///
    /// # Errors
    /// The store is unreachable.
    pub async fn end(&self, cluster: ClusterId) -> Result<End, Error> {
        let timeline =
            move |objects: &[Object]| Timeline::new(cluster, String::new(), Err(Defect::Missing), objects);
        let mut objects = self.list(cluster, SNAPSHOTS, None).await?;
        let snapshots = timeline(&objects);
        let mut newest = snapshots.snapshots().iter().rev().map(|snapshot| snapshot.at.index);
        let (last, previous) = (newest.next(), newest.next());
        objects.extend(self.list(cluster, PARTS, last).await?);
        objects.extend(self.list(cluster, GAPS, None).await?);
        // The log may lag behind the newest snapshots.
        for from in [last, previous, None] {
            let log = self.list(cluster, LOG, from).await?;
            let is_found = log.iter().any(|object| Name::parse(&object.key).is_some());
            objects.extend(log);
            if is_found || from.is_none() {
                break;
            }
        }
        Ok(self.store.blocking.run(move || timeline(&objects).newest_files()).await)
    }

    /// Uploads consecutive committed entries, with the state digests that have become known since the last segment.
    ///
    /// # Errors
    /// The store is unreachable, or the entries are none or not consecutive.
    pub async fn put_segment(
        &self,
        cluster: ClusterId,
        mut entries: Vec<Entry>,
        digests: Vec<Digest>,
    ) -> Result<SegmentFile, Error> {
        if Mutation::EntryNotArchived.is_on()
            && let [.., previous, last] = &mut entries[..]
        {
            (last.kind, last.data) = (previous.kind, previous.data.clone());
        }
        let encoded = self.store.blocking.run(move || {
            let is_consecutive =
                entries.windows(2).all(|pair| pair[0].index.checked_add(1) == Some(pair[1].index));
            body::segment_bounds(&entries)
                .filter(|_| is_consecutive)
                .zip(body::encode_segment(&entries, &digests))
        });
        let ((first, last), body) = encoded.await.ok_or_else(|| Error::Input {
            reason: "invalid segment: expected one or more consecutive entries, each below 4 GiB".to_owned(),
        })?;
        let stored_bytes = self.put(cluster, Name::Segment { first, last }, body).await?;
        Ok(SegmentFile { first, last, stored_bytes })
    }

    /// Returns whether a segment is gone from a directory, as after a mount or unmount. A bucket is not queried.
    ///
    /// # Errors
    /// The directory is unreachable or does not exist.
    pub async fn has_disappeared(&self, cluster: ClusterId, segment: &SegmentFile) -> Result<bool, Error> {
        self.store.is_missing_from_directory(&format!("{cluster}/{}", segment.name())).await
    }

    /// Uploads a snapshot file of `bytes` bytes, one part at a time. The same `id` must always mean the same bytes: a
    /// repeated call skips the parts that have already arrived.
    ///
    /// # Errors
    /// The store is unreachable, or the file cannot be read.
    pub async fn put_snapshot(
        &self,
        cluster: ClusterId,
        at: Moment,
        id: &str,
        bytes: u64,
        mut file: impl Read + Send + 'static,
    ) -> Result<SnapshotFile, Error> {
        let mut snapshot =
            SnapshotFile { at, id: crc_fast::crc64_nvme(id.as_bytes()), bytes, stored_bytes: 0 };
        let upload = Upload::from(&snapshot);
        let uploaded = self.parts(cluster, upload).await?;
        let mut checksums = Vec::new();
        for number in 0..bytes.div_ceil(PART_BYTES) {
            let (name, is_uploaded) = (Name::Part(upload, number), uploaded.contains_key(&number));
            let read = self.store.blocking.run(move || {
                let (length, mut checksum) = (body::part_bytes(bytes, number), 0);
                let mut copy =
                    |to: &mut dyn Write| copy_part(&mut file, length, to).map(|crc| checksum = crc);
                let part = if is_uploaded {
                    copy(&mut io::sink())?;
                    None
                } else {
                    Some(frame::encode_with(cluster, name, length, copy)?)
                };
                io::Result::Ok((file, checksum, part))
            });
            let (rest, checksum, part) = read.await.map_err(|error| Error::Local {
                action: "read the snapshot",
                path: id.into(),
                error,
            })?;
            file = rest;
            checksums.push(checksum);
            if let Some(part) = part {
                self.put_encoded(cluster, name, part).await?;
            }
        }
        // Retention may have taken the parts of an earlier attempt for abandoned.
        let uploaded = self.parts(cluster, upload).await?;
        for number in 0..checksums.len() as u64 {
            snapshot.stored_bytes += uploaded.get(&number).ok_or_else(|| Error::Store {
                action: "find",
                path: self.location().describe(&format!("{cluster}/{}", Name::Part(upload, number))),
                reason: "it was deleted during the upload".to_owned(),
            })?;
        }
        snapshot.stored_bytes +=
            self.put(cluster, Name::from(&snapshot), body::encode_manifest(&checksums)).await?;
        Ok(snapshot)
    }

    /// Records that entries were purged before they were archived, so that readers do not report them as missing.
    ///
    /// # Errors
    /// The store is unreachable, or the gap is empty.
    pub async fn put_gap(&self, cluster: ClusterId, gap: Gap) -> Result<(), Error> {
        self.put(cluster, Name::Gap(gap), Vec::new()).await.map(drop)
    }

    /// Returns the sizes of an upload's parts, by number.
    async fn parts(&self, cluster: ClusterId, upload: Upload) -> Result<BTreeMap<u64, u64>, Error> {
        let objects = self.list(cluster, PARTS, Some(upload.index)).await?;
        let parts = objects.iter().filter_map(|object| match Name::parse(&object.key) {
            Some(Name::Part(owner, number)) if owner == upload => Some((number, object.bytes)),
            _ => None,
        });
        Ok(parts.collect())
    }
}

/// Copies the next `bytes` of a snapshot file, and returns their CRC-32C.
fn copy_part(from: &mut impl Read, mut bytes: usize, to: &mut dyn Write) -> io::Result<u32> {
    let mut buffer = vec![0; bytes.min(READ_BYTES)];
    let mut crc = crc_fast::Digest::new(CrcAlgorithm::Crc32Iscsi);
    while bytes > 0 {
        let piece = &mut buffer[..bytes.min(READ_BYTES)];
        from.read_exact(piece)?;
        crc.update(piece);
        to.write_all(piece)?;
        bytes -= piece.len();
    }
    Ok(crc.finalize() as u32)
}

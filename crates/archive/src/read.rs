//! Readers of the log and of snapshots. They download ahead, within a bound, and verify every byte.
//!
//! After an [`Error::Store`], calling `next` again resumes at the same position.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use bytes::Bytes;
use tokio::task::JoinHandle;

use crate::archive::Checked;
use crate::format::{Name, PART_BYTES, Upload, body, crc};
use crate::{
    Archive, ClusterId, Defect, Entry, Error, Progress, Segment, SegmentFile, SnapshotFile, Timeline, joined,
};

/// Small segments need many concurrent requests to hide the store's latency.
const PREFETCH_FILES_MAX: usize = 12;
/// No further download starts while this many bytes are in flight or unread.
const PREFETCH_BYTES_MAX: u64 = 2 * PART_BYTES;

impl Archive {
    /// Returns a reader of the entries `first..=last`.
    #[must_use]
    pub fn read_log(&self, timeline: &Timeline, first: u64, last: u64) -> LogReader {
        let files = Prefetcher::new(self, timeline.cluster(), body::decode_named_segment);
        let mut reader = LogReader { timeline: timeline.clone(), next: first, last, files };
        reader.select_segments();
        reader
    }

    /// Returns a reader of a snapshot's file.
    #[must_use]
    pub fn read_snapshot(&self, timeline: &Timeline, snapshot: &SnapshotFile) -> SnapshotReader {
        let files = Prefetcher::new(self, timeline.cluster(), |_, part| Ok((crc(&part), part)));
        SnapshotReader { timeline: timeline.clone(), snapshot: *snapshot, checksums: None, next: 0, files }
    }

    /// Reads one segment, without falling back to an overlapping one.
    ///
    /// # Errors
    /// The store is unreachable, or the file is missing or unusable.
    pub async fn check_segment(&self, timeline: &Timeline, segment: &SegmentFile) -> Result<Segment, Error> {
        let name = Name::from(segment);
        let segment = self.get(timeline.cluster(), name, body::decode_named_segment).await?;
        segment.map_err(|defect| timeline.file_error(name, defect))
    }

    /// Returns the last entry of a segment.
    ///
    /// # Errors
    /// The store is unreachable, or the file is missing or unusable.
    pub async fn last_entry(
        &self,
        cluster: ClusterId,
        segment: &SegmentFile,
    ) -> Result<Option<Entry>, Error> {
        let name = Name::from(segment);
        match self.get(cluster, name, body::decode_named_segment).await? {
            Ok(mut segment) => Ok(segment.entries.pop()),
            Err(defect) => Err(self.timeline(cluster).await?.file_error(name, defect)),
        }
    }

    /// Downloads a snapshot's file. A new file is private to its owner. The valid start of an existing file is kept, so
    /// a repeated call resumes. The file is not fsynced.
    ///
    /// # Errors
    /// The store is unreachable, a file of the snapshot is missing or unusable, or `to` cannot be written.
    pub async fn download_snapshot(
        &self,
        timeline: &Timeline,
        snapshot: &SnapshotFile,
        to: &Path,
        mut progress: impl FnMut(Progress) + Send,
    ) -> Result<(), Error> {
        let failed = |error| Error::Local { action: "write", path: to.to_owned(), error };
        let mut reader = self.read_snapshot(timeline, snapshot);
        let (path, total, checksums) = (to.to_owned(), snapshot.bytes, reader.read_manifest().await?);
        let (mut file, mut done) =
            self.store.blocking.run(move || open_partial(&path, total, &checksums)).await.map_err(failed)?;
        reader.seek(done.div_ceil(PART_BYTES));
        progress(Progress { done, total });
        while let Some(part) = reader.next().await? {
            done += part.len() as u64;
            let write = move || file.write_all(&part).map(|()| file);
            file = self.store.blocking.run(write).await.map_err(failed)?;
            progress(Progress { done, total });
        }
        Ok(())
    }
}

/// Opens a download, truncates it after its last valid part, and returns it with its length.
fn open_partial(path: &Path, total: u64, checksums: &[u32]) -> io::Result<(File, u64)> {
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let (mut valid, mut part) = (0, Vec::new());
    for (number, checksum) in (0..).zip(checksums) {
        let bytes = body::part_bytes(total, number);
        part.clear();
        if (&file).take(bytes as u64).read_to_end(&mut part)? != bytes || crc(&part) != *checksum {
            break;
        }
        valid += bytes as u64;
    }
    file.set_len(valid)?;
    file.seek(SeekFrom::Start(valid))?;
    Ok((file, valid))
}

/// A reader of consecutive entries.
#[derive(Debug)]
pub struct LogReader {
    timeline: Timeline,
    next: u64,
    last: u64,
    files: Prefetcher<Segment>,
}

impl LogReader {
    /// Returns the next entries, or `None` after the last.
    ///
    /// # Errors
    /// The store is unreachable, or no intact segment has the next entry.
    pub async fn next(&mut self) -> Result<Option<Segment>, Error> {
        while self.next <= self.last {
            match self.files.next().await? {
                None => return Err(self.timeline.entry_error(self.next)),
                Some((_, Ok(mut segment))) => {
                    segment.entries.retain(|entry| (self.next..=self.last).contains(&entry.index));
                    self.next += segment.entries.len() as u64;
                    return Ok(Some(segment));
                }
                Some((name, Err(defect))) => {
                    let error = self.timeline.file_error(name, defect);
                    let mut rest = self.timeline.clone();
                    rest.remove(name);
                    // A deposed leader may have uploaded the same entries.
                    let copies = rest.chain(self.next, self.last).last().map(|segment| segment.last.index);
                    let is_covered = matches!(name, Name::Segment { last, .. } if copies >= Some(last.index.min(self.last)));
                    if is_covered {
                        self.timeline = rest;
                    }
                    self.select_segments();
                    if !is_covered {
                        return Err(error);
                    }
                    tracing::warn!(%error, "skipping an unusable archive file; other files hold its entries");
                }
            }
        }
        Ok(None)
    }

    fn select_segments(&mut self) {
        let chain = self.timeline.chain(self.next, self.last);
        self.files.restart(chain.iter().map(|segment| (Name::from(segment), segment.stored_bytes)));
    }
}

/// A reader of a snapshot's file.
#[derive(Debug)]
pub struct SnapshotReader {
    timeline: Timeline,
    snapshot: SnapshotFile,
    /// The checksum of each part, once the manifest is read.
    checksums: Option<Vec<u32>>,
    next: u64,
    files: Prefetcher<(u32, Bytes)>,
}

impl SnapshotReader {
    /// Returns the next part of the file, or `None` after the last.
    ///
    /// # Errors
    /// The store is unreachable, or the manifest or the part is missing or unusable.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if self.checksums.is_none() {
            self.read_manifest().await?;
        }
        let Some((name, part)) = self.files.next().await? else { return Ok(None) };
        let expected =
            self.checksums.as_ref().and_then(|checksums| checksums.get(self.next as usize)).copied();
        let bytes = body::part_bytes(self.snapshot.bytes, self.next);
        let defect = match part {
            Ok((checksum, part)) if Some(checksum) == expected && part.len() == bytes => {
                self.next += 1;
                return Ok(Some(part));
            }
            Ok(_) => Defect::Corrupt("it does not match the snapshot's manifest"),
            Err(defect) => defect,
        };
        self.seek(self.next);
        Err(self.timeline.file_error(name, defect))
    }

    async fn read_manifest(&mut self) -> Result<Vec<u32>, Error> {
        let name = Name::from(&self.snapshot);
        let manifest = self.files.archive.get(self.timeline.cluster(), name, |_, body| Ok(body)).await?;
        let checksums = manifest.and_then(|body| body::decode_manifest(&body, self.snapshot.bytes));
        let checksums = checksums.map_err(|defect| self.timeline.file_error(name, defect))?;
        self.checksums = Some(checksums.clone());
        self.seek(0);
        Ok(checksums)
    }

    fn seek(&mut self, part: u64) {
        let (upload, parts) = (Upload::from(&self.snapshot), self.snapshot.bytes.div_ceil(PART_BYTES));
        self.next = part;
        self.files.restart((part..parts).map(|number| (Name::Part(upload, number), PART_BYTES)));
    }
}

/// Downloads and decodes files concurrently, and returns them in order.
#[derive(Debug)]
struct Prefetcher<T> {
    archive: Archive,
    cluster: ClusterId,
    decode: fn(Name, Bytes) -> Checked<T>,
    /// The files that have not been returned, with their sizes.
    queue: VecDeque<(Name, u64)>,
    /// The downloads of the first files in the queue.
    downloads: VecDeque<Download<T>>,
}

#[derive(Debug)]
struct Download<T>(JoinHandle<Result<Checked<T>, Error>>);

impl<T> Drop for Download<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<T: Send + 'static> Prefetcher<T> {
    fn new(archive: &Archive, cluster: ClusterId, decode: fn(Name, Bytes) -> Checked<T>) -> Self {
        let archive = archive.clone();
        Prefetcher { archive, cluster, decode, queue: VecDeque::new(), downloads: VecDeque::new() }
    }

    fn restart(&mut self, files: impl Iterator<Item = (Name, u64)>) {
        self.downloads.clear();
        self.queue = files.collect();
    }

    async fn next(&mut self) -> Result<Option<(Name, Checked<T>)>, Error> {
        let mut bytes: u64 = self.queue.iter().take(self.downloads.len()).map(|(_, bytes)| bytes).sum();
        while let Some(&(name, size)) = self.queue.get(self.downloads.len())
            && self.downloads.len() < PREFETCH_FILES_MAX
            && bytes <= PREFETCH_BYTES_MAX
        {
            let (archive, cluster, decode) = (self.archive.clone(), self.cluster, self.decode);
            self.downloads
                .push_back(Download(tokio::spawn(async move { archive.get(cluster, name, decode).await })));
            bytes += size;
        }
        let Some(download) = self.downloads.front_mut() else { return Ok(None) };
        let result = joined((&mut download.0).await).await;
        self.downloads.pop_front();
        let file = result.inspect_err(|_| self.downloads.clear())?;
        Ok(self.queue.pop_front().map(|(name, _)| (name, file)))
    }
}

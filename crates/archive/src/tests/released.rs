//! Version 1 of the format, against the archive in `fixtures/v1`. That fixture is never regenerated.
//!
//! Files are compared after decompression, because another version of zstd may compress differently.

use std::collections::BTreeMap;
use std::fs;

use super::*;
use crate::format::{Name, frame};
use crate::{Digest, Gap, Parent};

const DIGEST: Digest = Digest { index: 4, digest: 0x0102_0304_0506_0708 };

pub(crate) fn fixture() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/v1")
}

/// Returns the test cluster's files in an archive, by name.
pub(crate) fn files(archive: &Path) -> BTreeMap<String, Vec<u8>> {
    let root = archive.join(CLUSTER.to_string());
    let (mut files, mut paths) = (BTreeMap::new(), vec![root.clone()]);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            files.insert(path.strip_prefix(&root).unwrap().display().to_string(), fs::read(&path).unwrap());
        }
    }
    files
}

pub(crate) fn bodies(archive: &Path) -> BTreeMap<String, Vec<u8>> {
    let decode = |(name, file): (String, Vec<u8>)| {
        let body = frame::decode(CLUSTER, Name::parse(&name).unwrap(), &file).unwrap();
        (name, body.to_vec())
    };
    files(archive).into_iter().map(decode).collect()
}

fn parent() -> Parent {
    Parent { cluster: ClusterId(0xabcd), at: at(1) }
}

/// A blank entry without a timestamp, and two ordinary ones.
fn first_entries() -> Vec<Entry> {
    let mut entries = entries(2..=4);
    (entries[0].time_ms, entries[0].kind, entries[0].data) = (0, 0, bytes::Bytes::new());
    entries
}

#[tokio::test]
async fn the_format_is_that_of_version_1() {
    let directory = tempfile::tempdir().unwrap();
    let writer = Writer { archive: open(directory.path()), cluster: CLUSTER };
    writer.archive.register(CLUSTER, 2500, Some(parent())).await.unwrap();
    writer.snapshot(1).await;
    writer.archive.put_segment(CLUSTER, first_entries(), vec![DIGEST]).await.unwrap();
    writer.archive.put_gap(CLUSTER, Gap { first: 5, last: 7 }).await.unwrap();
    writer.snapshot(8).await;
    writer.segment(8..=9).await;
    let rules = "a changed layout needs a new format version: see docs/formats.md";
    assert_eq!(bodies(directory.path()), bodies(&fixture()), "{rules}");
}

#[tokio::test]
async fn version_1_is_readable() {
    let reader = Writer { archive: open(&fixture()), cluster: CLUSTER };
    let timeline = reader.timeline().await;
    assert_eq!((timeline.created_ms(), timeline.parent()), (2500, Some(parent())));
    assert!(timeline.missing().is_empty());
    assert_eq!(reader.ranges().await, [(1, 4), (8, 9)]);
    let segment = reader.archive.check_segment(&timeline, &timeline.segments()[0]).await.unwrap();
    assert_eq!((segment.entries, segment.digests), (first_entries(), vec![DIGEST]));
    assert_eq!(reader.read(9, 9).await.unwrap(), entries(9..=9));
    assert_eq!(reader.read_snapshot(&timeline.snapshots()[1]).await.unwrap(), b"state 8");
}

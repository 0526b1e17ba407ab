//! Exports a node's data as an RDB file, by requesting a full resync as a replica does. `server` copies such a file
//! into a running Redis.
//!
//! Invariant: the file gets its final name only once it is complete, verified and fsynced.

mod destination;
mod persistence;
mod portable;
mod server;

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

pub use self::server::{ServerExport, ServerExportOptions, export_to_server};
use crate::live::{SnapshotStream, request_snapshot};
use crate::rdb::{Item, Reader};
use crate::{Address, Error, Observer, Progress, Stage};

const READ_BYTES: usize = 256 * 1024;

/// A summary of an export.
#[derive(Debug, Clone, Copy, Default)]
pub struct Exported {
    /// Keys.
    pub keys: u64,
    /// Libraries of functions.
    pub functions: u64,
    /// Bytes of the file.
    pub bytes: u64,
}

/// Writes a point-in-time snapshot of a server to `path`, replacing any existing file.
///
/// # Errors
/// The server is unreachable or rejects the request, the snapshot is corrupt, or the file cannot be written.
pub fn export(source: &Address, path: &Path, observer: &mut dyn Observer) -> Result<Exported, Error> {
    let shown = path.display();
    let name = path.file_name().ok_or_else(|| {
        Error::Usage(format!(
            "invalid output path {shown}: expected a file \
                                                                    name, such as dump.rdb"
        ))
    })?;
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        // Renaming over a device or a pipe would remove it for all its other users.
        return Err(Error::Usage(format!(
            "cannot write {shown}: it exists and is not a regular file; choose another \
                                         path"
        )));
    }
    let mut partial = name.to_owned();
    partial.push(".partial");
    let partial = path.with_file_name(partial);
    let result = download(source, &partial, observer).and_then(|exported| {
        fs::rename(&partial, path).map_err(Error::io(format!("renaming the finished export to {shown}")))?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let synced = File::open(dir).and_then(|dir| dir.sync_all());
        synced.map_err(Error::io(format!("fsync of the directory of {shown}")))?;
        Ok(exported)
    });
    if result.is_err() {
        // A partial file is useless.
        let _ = fs::remove_file(&partial);
    }
    result
}

fn download(source: &Address, path: &Path, observer: &mut dyn Observer) -> Result<Exported, Error> {
    let copy = request_snapshot(source)?;
    let writing = || Error::io(format!("writing {}", path.display()));
    // A leftover file would keep its mode.
    let _ = fs::remove_file(path);
    // The umask decides whether a backup job can read it through its group. It holds no users or passwords.
    let mut file = File::options().write(true).create_new(true).mode(0o640).open(path).map_err(writing())?;
    let bytes = receive(copy, &mut file, &path.display().to_string(), observer)?;
    file.sync_all().map_err(writing())?;
    check(path, bytes, observer)
}

/// Writes a snapshot to a file, and returns its size. `shown` names the file in errors.
fn receive(
    mut copy: SnapshotStream,
    file: &mut File,
    shown: &str,
    observer: &mut dyn Observer,
) -> Result<u64, Error> {
    let mut progress = Progress { bytes_total: copy.bytes_total(), ..Progress::default() };
    while let Some(bytes) = copy.next_bytes(READ_BYTES)? {
        file.write_all(&bytes).map_err(Error::io(format!("writing {shown}")))?;
        progress.bytes += bytes.len() as u64;
        observer.progress(&progress)?;
    }
    Ok(progress.bytes)
}

/// Parses the whole file to verify it and to count its contents.
fn check(path: &Path, bytes: u64, observer: &mut dyn Observer) -> Result<Exported, Error> {
    let file = File::open(path).map_err(Error::io(format!("reading {}", path.display())))?;
    let mut reader = Reader::new(file)?;
    let mut exported = Exported { bytes, ..Exported::default() };
    let mut progress = Progress { stage: Stage::Compare, bytes_total: Some(bytes), ..Progress::default() };
    loop {
        match reader.next_item()? {
            Item::Whole(..) | Item::Begin(..) => exported.keys += 1,
            Item::Function(_) => exported.functions += 1,
            Item::End { .. } => break,
            _ => {}
        }
        (progress.keys, progress.bytes) = (exported.keys, reader.offset());
        observer.progress(&progress)?;
    }
    if !reader.is_at_end()? {
        let what = "unexpected data after the end of the RDB file".into();
        return Err(Error::Corrupt { offset: reader.offset(), what });
    }
    Ok(exported)
}

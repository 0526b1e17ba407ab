//! A directory as object storage. All functions block.
//!
//! `object_store`'s own file system store is not used, because the files must be private to their owner and the root
//! must not be created by a write. If a mount disappears, writes then fail instead of filling the disk below it.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use super::{Child, Object, START_BYTES};
use crate::format::{DIRECTORIES, Name};

/// Returns whether a name is that of a file that [`put`] has not finished.
pub(crate) fn is_temporary(name: &str) -> bool {
    let target = name.strip_suffix(".tmp").and_then(|name| name.rsplit_once('.'));
    target.is_some_and(|(target, _)| Name::parse(target).is_some())
}

/// Creates the root, whose parent must exist, and a directory in it.
pub(super) fn create(root: &Path, key: &str) -> io::Result<()> {
    create_one(root).map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            io::Error::other(format!("the parent directory of {} does not exist", root.display()))
        }
        _ => error,
    })?;
    create_one(&root.join(key))
}

fn create_one(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Ok(()) => fsync_parent(directory),
        Err(_) if directory.is_dir() => Ok(()),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(ErrorKind::NotADirectory.into()),
        Err(error) => Err(error),
    }
}

fn fsync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match File::open(parent.unwrap_or(Path::new(".")))?.sync_all() {
        // Some SMB and FUSE mounts cannot fsync a directory. Their servers decide when a name is durable.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}

pub(super) fn put(root: &Path, key: &str, bytes: &[u8]) -> io::Result<()> {
    let path = root.join(key);
    if let Some(directory) = path.parent() {
        create_one(directory)?;
    }
    // Two leaders on different hosts may write the same file at the same time.
    let temporary = root.join(format!("{key}.{:016x}.tmp", RandomState::new().hash_one(key)));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written =
        file.write_all(bytes).and_then(|()| file.sync_all()).and_then(|()| fs::rename(&temporary, &path));
    if written.is_err() {
        // Retention deletes the file later if this fails too.
        let _ = fs::remove_file(&temporary);
    }
    written.and_then(|()| fsync_parent(&path))
}

pub(super) fn get(root: &Path, key: &str) -> io::Result<Option<Vec<u8>>> {
    if_exists(root, fs::read(root.join(key)))
}

pub(super) fn is_missing(root: &Path, key: &str) -> io::Result<bool> {
    Ok(if_exists(root, fs::metadata(root.join(key)))?.is_none())
}

pub(super) fn list(root: &Path, key: &str, after: Option<&str>) -> io::Result<Vec<Object>> {
    let mut objects = Vec::new();
    let mut directories = vec![key.to_owned()];
    while let Some(directory) = directories.pop() {
        let Some(names) = if_exists(root, names_in(&root.join(&directory)))? else { continue };
        for name in names {
            let key = format!("{directory}/{name}");
            if after.is_some_and(|after| key.as_str() <= after) {
                continue;
            }
            // A foreign file or directory may be inaccessible.
            let is_own = key.split_once('/').is_some_and(|(_, name)| {
                DIRECTORIES.contains(&name) || Name::parse(name).is_some() || is_temporary(name)
            });
            if !is_own {
                continue;
            }
            // Another node may have renamed or deleted the file since.
            let Some(metadata) = if_exists(root, fs::metadata(root.join(&key)))? else { continue };
            if metadata.is_file() {
                objects.push(Object {
                    key,
                    bytes: metadata.len(),
                    modified_ms: metadata.mtime().saturating_mul(1000),
                });
            } else if metadata.is_dir() && !directory.contains('/') {
                // The archive has no deeper directories.
                directories.push(key);
            }
        }
    }
    Ok(objects)
}

pub(super) fn children(root: &Path, key: &str) -> io::Result<Vec<Child>> {
    let directory = root.join(key);
    let child = |name: String| {
        let file = fs::metadata(directory.join(&name)).ok().filter(fs::Metadata::is_file);
        Child { name, file_bytes: file.map(|file| file.len()) }
    };
    Ok(names_in(&directory)?.into_iter().map(child).collect())
}

pub(super) fn read_start(root: &Path, key: &str) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    File::open(root.join(key))?.take(START_BYTES as u64).read_to_end(&mut start)?;
    Ok(start)
}

pub(super) fn delete(root: &Path, keys: &[String]) -> io::Result<()> {
    keys.iter().try_for_each(|key| if_exists(root, fs::remove_file(root.join(key))).map(drop))
}

fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Maps "not found" to `None`, unless the whole archive is gone.
fn if_exists<T>(root: &Path, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound && root.is_dir() => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_need_not_fsync_directories() {
        assert_eq!(File::open("/proc").unwrap().sync_all().unwrap_err().kind(), ErrorKind::InvalidInput);
        fsync_parent(Path::new("/proc/self")).unwrap();
    }
}

//! File modes of stored data: directories and files are created for their owner alone, whatever the umask.

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

pub(super) const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// Options with which a new file gets a private mode.
pub(crate) fn file_options() -> fs::OpenOptions {
    let mut options = fs::OpenOptions::new();
    options.mode(FILE_MODE);
    options
}

/// Like [`fs::File::create`], with a private mode.
pub(crate) fn create_file(path: &Path) -> io::Result<fs::File> {
    file_options().write(true).create(true).truncate(true).open(path)
}

/// Like [`fs::create_dir`], with a private mode.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(DIRECTORY_MODE).create(path)
}

/// Makes a tree private after a library created it with the umask. Ignores errors: some file systems have no modes.
pub(crate) fn restrict_tree(directory: &Path) {
    let _ = fs::set_permissions(directory, fs::Permissions::from_mode(DIRECTORY_MODE));
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => restrict_tree(&entry.path()),
            Ok(kind) if kind.is_file() => {
                let _ = fs::set_permissions(entry.path(), fs::Permissions::from_mode(FILE_MODE));
            }
            _ => {}
        }
    }
}

/// Whether any user can reach the log or snapshots of a data directory, as older versions left it. Group access may be deliberate.
pub(super) fn is_open_to_others(data_dir: &Path) -> bool {
    let is_open = |path: &Path| fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o001 != 0);
    is_open(data_dir) && ["log", "snapshots"].iter().any(|name| is_open(&data_dir.join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, RealDisk, durable_sled::DurableSled};

    /// How many entries the tree has, all of them private.
    fn count_private(path: &Path) -> usize {
        let mode = fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
        1 + fs::read_dir(path)
            .into_iter()
            .flatten()
            .map(|entry| count_private(&entry.unwrap().path()))
            .sum::<usize>()
    }

    #[test]
    fn a_new_data_directory_is_private_and_an_open_one_is_noticed() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("above/data");
        let disk = RealDisk::new(&root).unwrap();
        disk.create("log/1.log").unwrap();
        let _lock = disk.lock("lock", b"1").unwrap();
        let _ledger = DurableSled::open(&root.join("ledger")).unwrap();
        assert!(count_private(&root) >= 6);
        for (directory, is_open) in [(root.clone(), false), (root.join("log"), true)] {
            fs::set_permissions(directory, fs::Permissions::from_mode(0o755)).unwrap();
            assert_eq!(is_open_to_others(&root), is_open);
        }
    }
}

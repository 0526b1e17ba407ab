//! Discovery of the `quorate dev` clusters that run on this machine.
//!
//! `quorate dev` writes its admin URLs to a file in the user's runtime directory, and locks the file while it runs. An
//! unlocked file is left over from a killed process and is ignored.
//!
//! Invariant: files are trusted only in a directory that no other user can write to.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The addresses and the directory of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LocalCluster {
    /// The URLs of its admin APIs.
    pub(crate) urls: Vec<String>,
    /// Its data directory.
    pub(crate) dir: PathBuf,
}

/// Keeps a cluster discoverable until dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    path: PathBuf,
    /// The lock on this file shows that the cluster is running.
    _file: File,
}

impl Drop for Registration {
    fn drop(&mut self) {
        // If this fails, the file is unlocked and therefore ignored.
        let _ = fs::remove_file(&self.path);
    }
}

/// Makes a cluster discoverable by this user's other commands.
pub(crate) fn register(local: &LocalCluster) -> io::Result<Registration> {
    let dir = runtime_dirs().into_iter().find(|dir| create_private_dir(dir).is_ok());
    register_in(&dir.ok_or(io::ErrorKind::NotFound)?, local)
}

fn register_in(dir: &Path, local: &LocalCluster) -> io::Result<Registration> {
    let path = dir.join(format!("dev-{}.json", std::process::id()));
    let mut file = File::create(&path)?;
    file.lock()?;
    file.write_all(&serde_json::to_vec(local)?)?;
    Ok(Registration { path, _file: file })
}

/// Returns this user's running clusters.
pub(crate) fn running() -> Vec<LocalCluster> {
    runtime_dirs().iter().filter(|dir| is_private(dir)).flat_map(|dir| running_in(dir)).collect()
}

fn running_in(dir: &Path) -> Vec<LocalCluster> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut found: Vec<LocalCluster> = entries.filter_map(|entry| read(&entry.path())).collect();
    found.sort_by(|a, b| a.urls.cmp(&b.urls));
    found
}

/// Reads a registration, if the process that wrote it is still running.
fn read(path: &Path) -> Option<LocalCluster> {
    let file = File::open(path).ok()?;
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => serde_json::from_reader(file).ok(),
        _ => None,
    }
}

/// Returns the candidate directories: the session's runtime directory, if any, then one in the temporary directory.
fn runtime_dirs() -> Vec<PathBuf> {
    let session = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|path| path.is_absolute());
    let own = std::env::temp_dir().join(format!("quorate-{}", rustix::process::getuid().as_raw()));
    session.map(|session| session.join("quorate")).into_iter().chain([own]).collect()
}

fn create_private_dir(dir: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ if is_private(dir) => Ok(()),
        _ => Err(io::ErrorKind::PermissionDenied.into()),
    }
}

/// Whether `dir` is a directory that this user owns and that no other user can write to.
fn is_private(dir: &Path) -> bool {
    let own = |found: fs::Metadata| {
        found.is_dir() && found.uid() == rustix::process::getuid().as_raw() && found.mode() & 0o022 == 0
    };
    fs::symlink_metadata(dir).is_ok_and(own)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_cluster_is_found_as_long_as_it_runs() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let local = LocalCluster { urls: vec!["http://127.0.0.1:8001".into()], dir: "/a/quorate-dev".into() };
        let registration = register_in(dir.path(), &local).expect("a writable directory");
        assert_eq!(running_in(dir.path()), std::slice::from_ref(&local));
        drop(registration);
        assert_eq!(running_in(dir.path()), []);

        // A file left by a killed process.
        fs::write(dir.path().join("dev-1.json"), serde_json::to_vec(&local).expect("JSON")).expect("writes");
        assert_eq!(running_in(dir.path()), []);
    }

    #[test]
    fn world_writable_directories_are_not_trusted() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let runtime_dir = dir.path().join("quorate");
        create_private_dir(&runtime_dir).expect("made");
        assert!(is_private(&runtime_dir));
        fs::set_permissions(&runtime_dir, fs::Permissions::from_mode(0o777)).expect("changed");
        assert!(!is_private(&runtime_dir) && create_private_dir(&runtime_dir).is_err());
        std::os::unix::fs::symlink(dir.path(), dir.path().join("link")).expect("linked");
        assert!(!is_private(&dir.path().join("link")));
    }
}

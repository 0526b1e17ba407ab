//! The clusters of `quorate dev` that run on this machine, so that other commands find them.
//!
//! `dev` leaves a file in its user's runtime directory that says where its admin APIs are, and holds a lock on it for as
//! long as it lives. A file that nobody has locked is one of a cluster that was killed, and means nothing.
//!
//! Invariant: only files in a folder that nobody else can write to are believed.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// Where a local cluster is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LocalCluster {
    /// The URLs of its admin APIs.
    pub(crate) urls: Vec<String>,
    /// The folder with its data.
    pub(crate) dir: PathBuf,
}

/// Tells others of a cluster until it is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    path: PathBuf,
    /// Its lock is what says that the cluster runs.
    _file: File,
}

impl Drop for Registration {
    fn drop(&mut self) {
        // One that stays is not locked, and so is passed over.
        let _gone = fs::remove_file(&self.path);
    }
}

/// Tells other commands of this user where a cluster is that this process runs.
pub(crate) fn register(local: &LocalCluster) -> io::Result<Registration> {
    let dir = runtime_dirs().into_iter().find_map(|folder| create_private_dir(&folder).ok().map(|()| folder));
    let dir = dir.ok_or(io::ErrorKind::NotFound)?;
    register_in(&dir, local)
}

fn register_in(dir: &Path, local: &LocalCluster) -> io::Result<Registration> {
    let path = dir.join(format!("dev-{}.json", std::process::id()));
    let mut file = File::create(&path)?;
    file.lock()?;
    file.write_all(&serde_json::to_vec(local)?)?;
    Ok(Registration { path, _file: file })
}

/// The clusters of this user that run now.
pub(crate) fn running() -> Vec<LocalCluster> {
    runtime_dirs().iter().filter(|folder| is_private(folder)).flat_map(|folder| running_in(folder)).collect()
}

fn running_in(dir: &Path) -> Vec<LocalCluster> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut found: Vec<LocalCluster> = entries.filter_map(|entry| read(&entry.path())).collect();
    found.sort_by(|a, b| a.urls.cmp(&b.urls));
    found
}

/// What a file says, if the process that wrote it still lives.
fn read(path: &Path) -> Option<LocalCluster> {
    let file = File::open(path).ok()?;
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => serde_json::from_reader(file).ok(),
        _ => None,
    }
}

/// The runtime directory of this user's session; one of our own where there is no session.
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

/// Whether it is a folder of this user that nobody else can write to.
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
        let registration = register_in(dir.path(), &local).expect("told");
        assert_eq!(running_in(dir.path()), std::slice::from_ref(&local));
        drop(registration);
        assert_eq!(running_in(dir.path()), []);

        // What a killed one has left.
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

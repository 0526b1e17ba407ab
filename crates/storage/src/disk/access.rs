//! Checks at startup that the process may write to its data directory.
//!
//! A new node first writes when its cluster forms, which may be much later and on all hosts at once.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::private;

/// The entries that a node cannot run without.
const ENTRIES: [&str; 4] = ["lock", "log", "snapshots", "restore"];

/// A path of the data directory that the process may not write to. The message includes the remedy.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot write to {} (owner {owner}:{group}, mode {mode:04o}) as uid {uid}, gid {gid}: {error}; {}",
    path.display(),
    self.remedy()
)]
pub struct Unwritable {
    path: PathBuf,
    owner: u32,
    group: u32,
    mode: u32,
    uid: u32,
    gid: u32,
    error: io::Error,
}

impl Unwritable {
    fn remedy(&self) -> String {
        let Unwritable { uid, gid, .. } = self;
        if self.error.kind() == io::ErrorKind::ReadOnlyFilesystem {
            return "mount a writable volume at data-dir, or add it to ReadWritePaths in the systemd unit"
                .into();
        }
        format!(
            "give the data directory to this user (chown -R {uid}:{gid}), or in Kubernetes set fsGroup: {} in the \
             pod's securityContext",
            // Group 0 is what a user id without an account gets, and admission policies forbid it.
            if *gid == 0 { uid } else { gid }
        )
    }
}

/// Checks the directory, or else the nearest parent in which it would be created. Leaves nothing behind.
///
/// # Errors
/// Permission is denied, or the volume is read-only. Opening the directory reports all other problems.
pub fn check_writable(data_dir: &Path) -> Result<(), Unwritable> {
    let Ok(data_dir) = std::path::absolute(data_dir) else { return Ok(()) };
    let nearest = data_dir.ancestors().find(|path| path.exists()).map(Path::to_owned);
    for path in nearest.into_iter().chain(ENTRIES.map(|name| data_dir.join(name))) {
        let Ok(found) = fs::metadata(&path) else { continue };
        match try_write(&path, found.is_dir()) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
                let (owner, group, mode) = (found.uid(), found.gid(), found.mode() & 0o7777);
                return Err(Unwritable { path, owner, group, mode, uid, gid, error });
            }
            _ => {}
        }
    }
    Ok(())
}

fn try_write(path: &Path, is_directory: bool) -> io::Result<()> {
    use rustix::fs::Access;
    let wanted = if is_directory { Access::WRITE_OK | Access::EXEC_OK } else { Access::WRITE_OK };
    if rustix::fs::access(path, wanted).is_ok() {
        return Ok(());
    }
    // `access` ignores capabilities and some network file systems' rules, so only a real attempt proves a denial.
    if !is_directory {
        return fs::OpenOptions::new().write(true).open(path).map(drop);
    }
    let probe = path.join(format!(".write-test-{}", std::process::id()));
    private::create_file(&probe)?;
    fs::remove_file(probe)
}

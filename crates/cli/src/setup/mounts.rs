//! The host's mount points, from the kernel's table and from /etc/fstab.

use std::fs;
use std::path::{Path, PathBuf};

const MOUNTED: &str = "/proc/self/mounts";
const CONFIGURED: &str = "/etc/fstab";
/// Prefixes of the types of file systems that depend on a server.
const SHARE_TYPES: [&str; 11] =
    ["9p", "autofs", "beegfs", "ceph", "cifs", "fuse", "glusterfs", "gpfs", "lustre", "nfs", "smb"];

/// Returns the mount points of network shares, whether or not they are mounted.
pub(super) fn shares() -> Vec<PathBuf> {
    let all = [MOUNTED, CONFIGURED].into_iter().flat_map(read);
    let shares = all.filter(|(_, kind)| SHARE_TYPES.iter().any(|prefix| kind.starts_with(prefix)));
    shares.map(|(point, _)| point).collect()
}

/// Returns the mount point of a volume that should hold `path`, but is not mounted.
pub(super) fn missing_volume(path: &Path) -> Option<PathBuf> {
    let mounted = read(MOUNTED);
    let is_mounted =
        |point: &Path| point.canonicalize().is_ok_and(|real| mounted.iter().any(|(at, _)| *at == real));
    read(CONFIGURED)
        .into_iter()
        .map(|(point, _)| point)
        .find(|point| path.starts_with(point) && !is_mounted(point))
}

/// Returns the mount points in a table, except the root, each with the type of its file system.
fn read(table: &str) -> Vec<(PathBuf, String)> {
    let entry = |line: &str| {
        let [source, point, kind, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        let is_listed = !source.starts_with('#') && point.starts_with('/') && point != "/";
        is_listed.then(|| (PathBuf::from(point.replace(r"\040", " ")), kind.to_owned()))
    };
    String::from_utf8_lossy(&fs::read(table).unwrap_or_default()).lines().filter_map(entry).collect()
}

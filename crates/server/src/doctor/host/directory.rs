//! Checks the data directory, or the nearest existing parent in which the node would create it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use procfs_core::{FromRead, Locks};
use quorate_engine::metrics::Histogram;

use super::finding;
use crate::doctor::facts::{Disk, Latency, NodeFacts};
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::Kind;

/// The measurement ends after this many fsyncs, or after the second one beyond [`MEASURE_TIMEOUT`].
const FSYNCS: usize = 32;
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
/// A disk that takes longer for the whole measurement hangs.
const DISK_TIMEOUT: Duration = Duration::from_secs(15);
/// The entries of a data directory that a node writes to.
const OWN_ENTRIES: [&str; 4] = ["lock", "log", "snapshots", "ledger"];
/// `TMPFS_MAGIC` and `RAMFS_MAGIC`.
#[cfg(target_os = "linux")]
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Checks the directory, and adds its free space and fsync latency to `facts`.
pub(super) async fn check(data_dir: &Path, facts: &mut NodeFacts) -> Vec<Finding> {
    let path = data_dir.to_owned();
    let measured = tokio::time::timeout(DISK_TIMEOUT, tokio::task::spawn_blocking(move || measure(&path)));
    let Ok(measured) = measured.await else {
        facts.fsync_pending_ms = DISK_TIMEOUT.as_secs() * 1000;
        return Vec::new();
    };
    let Measurement { disk, fsync, is_volatile } = match measured.map_err(io::Error::other).flatten() {
        Ok(measurement) => measurement,
        Err(error) => {
            let user = rustix::process::geteuid().as_raw();
            return vec![
                finding(Kind::DataDirUnusable, Severity::Critical, "The node cannot write to its data directory.")
                    .evidence(format!("As uid {user}: {error}"))
                    .remedy("Create `data-dir` on a writable volume with free space, owned by the user that runs the node."),
            ];
        }
    };
    (facts.disk, facts.fsync) = (disk, fsync);
    let mut findings = Vec::new();
    if is_volatile {
        findings.push(
            finding(
                Kind::DataDirVolatile,
                Severity::Warning,
                "The data directory does not survive a reboot.",
            )
            .evidence(format!("{} is on a file system in memory", data_dir.display()))
            .remedy("Move `data-dir` to a disk. Otherwise a power failure of a majority loses all data."),
        );
    }
    // A node creates its subdirectories for its own user only, but does not change those that exist.
    let is_open = |path: &Path| fs::metadata(path).is_ok_and(|found| found.mode() & 0o001 != 0);
    if is_open(data_dir) && ["log", "snapshots"].iter().any(|name| is_open(&data_dir.join(name))) {
        findings.push(
            finding(Kind::FilePermissions, Severity::Warning, "Every local user can read the data.")
                .evidence(format!(
                    "The log or the snapshots in {} are open to other users",
                    data_dir.display()
                ))
                .remedy(format!("Run: chmod -R go= {}", quorate_settings::shell_word(data_dir))),
        );
    }
    findings
}

/// Returns the process that has locked the data directory. Trying the lock instead could make a starting node fail.
pub fn lock_holder(data_dir: &Path) -> Option<u32> {
    let path = data_dir.join("lock");
    let pid: u32 = fs::read_to_string(&path).ok()?.trim().parse().ok()?;
    let inode = fs::metadata(&path).ok()?.ino();
    holds_lock(&fs::read_to_string("/proc/locks").ok()?, pid, inode).then_some(pid)
}

/// Parses each line alone, so that an unusual lock of another process cannot hide the node's.
fn holds_lock(locks: &str, pid: u32, inode: u64) -> bool {
    let mut locks =
        locks.lines().flat_map(|line| Locks::from_read(line.as_bytes())).flat_map(|locks| locks.0);
    locks.any(|lock| (lock.pid, lock.inode) == (Some(pid.cast_signed()), inode))
}

struct Measurement {
    disk: Disk,
    fsync: Latency,
    is_volatile: bool,
}

fn measure(data_dir: &Path) -> io::Result<Measurement> {
    let data_dir = std::path::absolute(data_dir)?;
    let existing = data_dir.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(&data_dir);
    let at =
        |path: &Path, error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    for path in OWN_ENTRIES.iter().map(|name| data_dir.join(name)).filter(|path| path.exists()) {
        rustix::fs::access(&path, rustix::fs::Access::WRITE_OK).map_err(|error| at(&path, error.into()))?;
    }
    let fsync =
        unnamed_file(existing).and_then(|file| time_fsyncs(&file)).map_err(|error| at(existing, error))?;
    let volume = rustix::fs::statvfs(existing).map_err(|error| at(existing, error.into()))?;
    let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
    let disk = Disk { size: bytes(volume.f_blocks), free: bytes(volume.f_bavail), ..Disk::default() };
    Ok(Measurement { disk, fsync, is_volatile: is_volatile(existing) })
}

#[cfg(target_os = "linux")]
fn is_volatile(dir: &Path) -> bool {
    rustix::fs::statfs(dir).is_ok_and(|found| MEMORY_FILE_SYSTEMS.contains(&(found.f_type as u32)))
}

#[cfg(not(target_os = "linux"))]
fn is_volatile(_: &Path) -> bool {
    false
}

/// Creates a file that disappears when it is closed, even if the process is killed.
fn unnamed_file(dir: &Path) -> io::Result<File> {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{Mode, OFlags};
        if let Ok(file) =
            rustix::fs::open(dir, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::WUSR)
        {
            return Ok(file.into());
        }
    }
    let path = dir.join(format!(".quorate-doctor-{}", std::process::id()));
    let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

/// Overwrites allocated blocks, as the log does, so that the fsyncs write no metadata.
fn time_fsyncs(file: &File) -> io::Result<Latency> {
    const BLOCK_BYTES: usize = 4096;
    file.write_all_at(&vec![0; FSYNCS * BLOCK_BYTES], 0)?;
    file.sync_all()?;
    let (mut times, started) = (Vec::new(), Instant::now());
    while times.len() < FSYNCS && (times.len() < 2 || started.elapsed() < MEASURE_TIMEOUT) {
        let before = Instant::now();
        file.write_all_at(&[1; BLOCK_BYTES], (times.len() * BLOCK_BYTES) as u64)?;
        file.sync_data()?;
        times.push(before.elapsed());
    }
    Ok(Latency::of(&Histogram::from_iter(times)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_held_only_by_that_process_on_that_file() {
        let locks = "1: POSIX  ADVISORY  WRITE 7 00:19:55 0 EOF\n2: POSIX  *NOINODE* WRITE 8 <none>:0 0 EOF\n\
             3: FLOCK  ADVISORY  WRITE 4711 fd:01:1234 0 EOF\n";
        let held = [(4711, 1234), (4711, 234), (7, 1234), (471, 1234)]
            .map(|(pid, inode)| holds_lock(locks, pid, inode));
        assert_eq!(held, [true, false, false, false]);
    }
}

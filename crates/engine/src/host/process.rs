//! Memory and CPU statistics of this process from `/proc`, for `INFO`. An unavailable value is 0, never an error.

use std::fs;
use std::sync::OnceLock;
use std::time::Instant;

use procfs_core::FromRead;
use procfs_core::process::Stat;

use super::recent::Recent;

/// `USER_HZ`, the unit of `/proc/self/stat`. It is fixed on all common platforms.
const TICKS_PER_SECOND: u64 = 100;

/// CPU time in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CpuTime {
    pub(crate) user: u64,
    pub(crate) system: u64,
    pub(crate) children_user: u64,
    pub(crate) children_system: u64,
}

impl From<Stat> for CpuTime {
    fn from(stat: Stat) -> CpuTime {
        let micros = |ticks: u64| ticks * (1_000_000 / TICKS_PER_SECOND);
        CpuTime {
            user: micros(stat.utime),
            system: micros(stat.stime),
            children_user: micros(stat.cutime.unsigned_abs()),
            children_system: micros(stat.cstime.unsigned_abs()),
        }
    }
}

/// Resident memory of the process in bytes.
pub(crate) fn resident_bytes() -> u64 {
    // Not `statm`, which counts pages: those of some arm64 and powerpc kernels have 16 or 64 KiB.
    kilobyte_field(&fs::read_to_string("/proc/self/status").unwrap_or_default(), "VmRSS:").unwrap_or(0)
}

/// Returns the bytes of a line such as `MemTotal:  1000 kB`.
///
/// procfs rejects `meminfo` and `status` as a whole if one of the usual lines is missing, as in the sandbox gVisor. The
/// node would then run without a memory limit.
pub(super) fn kilobyte_field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().trim_end_matches("kB").trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// Memory of the machine in bytes.
pub(crate) fn machine_bytes() -> u64 {
    static TOTAL: OnceLock<u64> = OnceLock::new();
    *TOTAL.get_or_init(|| {
        kilobyte_field(&fs::read_to_string("/proc/meminfo").unwrap_or_default(), "MemTotal:").unwrap_or(0)
    })
}

pub(crate) fn cpu_time() -> CpuTime {
    own_stat().map(CpuTime::from).unwrap_or_default()
}

/// Returns the recent CPU times of the process and of its main thread.
pub(crate) fn recent_cpu_times() -> (CpuTime, CpuTime) {
    static TIMES: Recent<(CpuTime, CpuTime)> = Recent::new();
    TIMES.get(Instant::now(), || {
        let stat = format!("/proc/self/task/{}/stat", std::process::id());
        (cpu_time(), Stat::from_file(stat).map(CpuTime::from).unwrap_or_default())
    })
}

pub(super) fn own_stat() -> Option<Stat> {
    Stat::from_file("/proc/self/stat").ok()
}

/// The operating system, as `uname -srm` prints it.
pub(crate) fn operating_system() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| {
        let part = |path| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
        let (kind, release) = (part("/proc/sys/kernel/ostype"), part("/proc/sys/kernel/osrelease"));
        format!("{kind} {release} {}", std::env::consts::ARCH)
    })
}

/// Returns the path of the binary.
pub(crate) fn executable() -> &'static str {
    static PATH: OnceLock<String> = OnceLock::new();
    PATH.get_or_init(|| std::env::current_exe().map(|path| path.display().to_string()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_read_in_kilobytes_not_pages() {
        assert_eq!(kilobyte_field("VmHWM:\t 9 kB\nVmRSS:\t    640 kB\n", "VmRSS:"), Some(640 << 10));
        assert!((1 << 20..machine_bytes()).contains(&resident_bytes()));
    }

    #[test]
    fn cpu_time_is_converted_from_ticks() {
        let mut stat = own_stat().expect("Linux");
        (stat.utime, stat.stime, stat.cutime, stat.cstime) = (250, 50, 3, 4);
        let expected =
            CpuTime { user: 2_500_000, system: 500_000, children_user: 30_000, children_system: 40_000 };
        assert_eq!(CpuTime::from(stat), expected);
    }
}

//! Memory and CPU statistics of this process from `/proc`, for `INFO`. An unavailable value is 0, never an error.

use std::fs;
use std::sync::OnceLock;
use std::time::Instant;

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

/// Resident memory of the process in bytes.
pub(crate) fn resident_bytes() -> u64 {
    // Not `statm`, which counts pages: those of some arm64 and powerpc kernels have 16 or 64 KiB.
    kilobyte_field(&fs::read_to_string("/proc/self/status").unwrap_or_default(), "VmRSS:").unwrap_or(0)
}

/// Returns the bytes of a line such as `MemTotal:  1000 kB`.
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
    parse_cpu_time(&fs::read_to_string("/proc/self/stat").unwrap_or_default())
}

/// Returns the recent CPU times of the process and of its main thread.
pub(crate) fn recent_cpu_times() -> (CpuTime, CpuTime) {
    static TIMES: Recent<(CpuTime, CpuTime)> = Recent::new();
    TIMES.get(Instant::now(), || {
        let stat = format!("/proc/self/task/{}/stat", std::process::id());
        (cpu_time(), parse_cpu_time(&fs::read_to_string(stat).unwrap_or_default()))
    })
}

/// Returns a number of `/proc/self/stat`. Place 0 is the field after the name.
pub(super) fn stat_field(stat: &str, place: usize) -> u64 {
    // The name in parentheses may hold anything, spaces and parentheses included.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    fields.split_ascii_whitespace().nth(place).and_then(|field| field.parse().ok()).unwrap_or(0)
}

fn parse_cpu_time(stat: &str) -> CpuTime {
    let micros = |place| stat_field(stat, place) * (1_000_000 / TICKS_PER_SECOND);
    CpuTime { user: micros(11), system: micros(12), children_user: micros(13), children_system: micros(14) }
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
    fn cpu_time_is_parsed_after_any_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 9 0 0 0 250 50 3 4 20 0 1 0 1 1 1";
        let expected =
            CpuTime { user: 2_500_000, system: 500_000, children_user: 30_000, children_system: 40_000 };
        assert_eq!(parse_cpu_time(stat), expected);
        assert_eq!(parse_cpu_time(""), CpuTime::default());
    }
}

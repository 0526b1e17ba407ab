//! The memory limits of this process, and their use: a setting, its cgroups' limits and the host's memory.

use std::fs;
use std::path::Path;

use super::cgroup::{self, Hierarchy};
use super::process;

/// The host's memory counts only if this process uses at least this share of it. Otherwise others are filling it.
const SHARE_MIN_PERCENT: u64 = 20;

/// Memory in use, and its limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) used: u64,
    pub(crate) max: u64,
    /// The limit's name, for the log.
    pub(crate) limit: &'static str,
}

impl Usage {
    pub(crate) fn percent(&self) -> u64 {
        self.per_million() / 10_000
    }

    fn per_million(&self) -> u64 {
        (u128::from(self.used) * 1_000_000 / u128::from(self.max.max(1))).try_into().unwrap_or(u64::MAX)
    }
}

/// The files of a cgroup version.
struct CgroupFiles {
    limits: &'static [&'static str],
    /// The line of `memory.stat` with the least limit of all ancestors, which a container cannot see.
    inherited_limit: Option<&'static str>,
    used: &'static str,
    /// The lines of `memory.stat` with the page cache.
    cached: [&'static str; 2],
}

const CGROUP_V1: CgroupFiles = CgroupFiles {
    limits: &["memory.limit_in_bytes"],
    inherited_limit: Some("hierarchical_memory_limit"),
    used: "memory.usage_in_bytes",
    cached: ["total_inactive_file", "total_active_file"],
};

/// Above `memory.high`, the kernel throttles a process so much that it is as good as down.
const CGROUP_V2: CgroupFiles = CgroupFiles {
    limits: &["memory.max", "memory.high"],
    inherited_limit: None,
    used: "memory.current",
    cached: ["inactive_file", "active_file"],
};

/// The memory that this process may take: the least of the setting (0 for none), its cgroups' limits and the machine's
/// memory. `None` if none of them is known.
pub(crate) fn limit(setting: u64) -> Option<u64> {
    let groups = own_cgroup_usages().into_iter().map(|usage| usage.max);
    groups.chain([setting, process::machine_bytes()]).filter(|bytes| *bytes > 0).min()
}

/// Returns the limit of which the largest share is in use. Its `max` is 0 if none is known.
pub(crate) fn tightest_usage(setting: u64) -> Usage {
    let (resident, host) = (process::resident_bytes(), process::machine_bytes());
    let own = (setting > 0).then_some(Usage { used: resident, max: setting, limit: "process-memory-max" });
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let machine = (resident >= host / 100 * SHARE_MIN_PERCENT)
        .then(|| machine_usage(&read("/proc/meminfo"), &read("/proc/spl/kstat/zfs/arcstats")));
    let usages = own.into_iter().chain(own_cgroup_usages()).chain(machine.flatten());
    tightest_reachable(usages, host).unwrap_or(Usage { used: resident, max: host, limit: HOST })
}

const HOST: &str = "the host's total memory";

/// Ignores limits that do not fit into the host. cgroup v1 reports "unlimited" as a number.
fn tightest_reachable(usages: impl IntoIterator<Item = Usage>, host_bytes: u64) -> Option<Usage> {
    usages
        .into_iter()
        .filter(|usage| usage.max <= host_bytes || host_bytes == 0)
        .max_by_key(Usage::per_million)
}

fn own_cgroup_usages() -> Vec<Usage> {
    cgroup_usages(&cgroup::own_groups(), cgroup::read)
}

fn machine_usage(meminfo: &str, arcstats: &str) -> Option<Usage> {
    let bytes = |name| process::kilobyte_field(meminfo, name);
    let (max, available) = (bytes("MemTotal:")?, bytes("MemAvailable:")?);
    let available = available.saturating_add(reclaimable_zfs_cache(arcstats).unwrap_or(0));
    Some(Usage { used: max.saturating_sub(available), max, limit: HOST })
}

/// Returns the bytes that ZFS' cache (the ARC) releases under memory pressure: all above its minimum size. Unlike the
/// page cache, they are not part of `MemAvailable`.
fn reclaimable_zfs_cache(arcstats: &str) -> Option<u64> {
    // Each line has a name, a type and a value.
    let value = |name: &str| {
        let line = arcstats.lines().find(|line| line.split_whitespace().next() == Some(name))?;
        line.split_whitespace().nth(2)?.parse::<u64>().ok()
    };
    value("size")?.checked_sub(value("c_min")?)
}

/// Returns the usage of the process's cgroup (v1 or v2) and its ancestors, where they have a limit.
fn cgroup_usages(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Vec<Usage> {
    let hierarchy = Hierarchy::of(groups, "memory");
    let files = if hierarchy.is_v1 { CGROUP_V1 } else { CGROUP_V2 };
    let usage = |group: &Path| -> Option<Usage> {
        let number = |name: &str| read(&group.join(name))?.trim().parse::<u64>().ok();
        let own_max = files.limits.iter().filter_map(|name| number(name)).min()?;
        let stat = read(&group.join("memory.stat")).unwrap_or_default();
        let field = |name: &str| cgroup::stat_field(&stat, name);
        let max = files.inherited_limit.and_then(field).map_or(own_max, |inherited| inherited.min(own_max));
        // The kernel reclaims the page cache before it kills a process.
        let used = number(files.used)?.saturating_sub(files.cached.into_iter().filter_map(field).sum());
        Some(Usage { used, max, limit: "the cgroup memory limit" })
    };
    hierarchy.directories.iter().filter_map(|group| usage(group)).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn an_unlimited_cgroup_is_not_reported_as_a_limit() {
        let usages = [1 << 30, i64::MAX as u64].map(|max| Usage { used: 7, max, limit: "" });
        assert_eq!(tightest_reachable(usages.clone(), 8 << 30).as_ref(), usages.first());
        assert_eq!(tightest_reachable([usages[1].clone()], 8 << 30), None);
    }

    #[test]
    fn the_tightest_cgroup_counts_without_its_page_cache() {
        let files = BTreeMap::from([
            ("pod/node/memory.max", "max\n"),
            ("pod/node/memory.current", "80000\n"),
            ("pod/memory.max", "100000\n"),
            ("pod/memory.current", "95000\n"),
            ("pod/memory.stat", "anon 7\ninactive_file 6000\nactive_file 4000\n"),
            ("memory.max", "50000\n"),
            ("memory.current", "46000\n"),
            ("memory/old/memory.limit_in_bytes", "1000\n"),
            ("memory/old/memory.usage_in_bytes", "1000\n"),
            ("memory/old/memory.stat", "inactive_file 7\ntotal_inactive_file 30\ntotal_active_file 10\n"),
            ("soft/memory.max", "max\n"),
            ("soft/memory.high", "700\n"),
            ("soft/memory.current", "699\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/memory.usage_in_bytes", "50\n"),
            ("memory/memory.stat", "hierarchical_memory_limit 4000\nhierarchical_memsw_limit 1\n"),
        ]);
        let tightest = |groups: &str, without: &str| {
            let read = |file: &Path| {
                let file = file.to_str().filter(|file| *file != without)?;
                files.get(file).map(|text| (*text).to_owned())
            };
            tightest_reachable(cgroup_usages(groups, read), 0).map(|usage| (usage.used, usage.max))
        };
        assert_eq!(tightest("0::/pod/node\n", "memory.max"), Some((85_000, 100_000)));
        assert_eq!(tightest("0::/soft\n", ""), Some((699, 700)));
        // In a container, the cgroup has another name than outside, and its files are at the mount root.
        assert_eq!(tightest("0::/elsewhere/x\n", ""), Some((46_000, 50_000)));
        assert_eq!(tightest("4:memory:/old\n1:cpu:/\n0::/\n", ""), Some((960, 1000)));
        assert_eq!(tightest("4:memory:/task/container\n", ""), Some((50, 4000)), "only a parent has a limit");
        assert_eq!(tightest("", ""), None);
    }

    #[test]
    fn incomplete_meminfo_gives_no_limit() {
        let found = machine_usage("MemTotal:  1000 kB\nMemFree: 1 kB\nMemAvailable:   150 kB\n", "")
            .expect("a measurement");
        assert_eq!(found.percent(), 85);
        assert_eq!(machine_usage("MemTotal: 7 kB", ""), None);
    }

    #[test]
    fn the_zfs_cache_above_its_minimum_is_available() {
        let percent = |size_kb: u64| {
            let arcstats = format!(
                "13 1 0x01 116 31552 3164999046 817169826428398\nname  type data\nc  4  1\nc_min  4  {}\n\
                 compressed_size  4  7\nsize  4  {}\n",
                100 << 10,
                size_kb << 10
            );
            machine_usage("MemTotal: 1000 kB\nMemAvailable: 40 kB\n", &arcstats).map(|usage| usage.percent())
        };
        assert_eq!([600, 100, 50].map(percent), [Some(46), Some(96), Some(96)]);
    }
}

//! Memory pressure: how close this process and the other voters are to being OOM-killed.
//!
//! All nodes hold the same data, so they run out of memory together, and a killed process restarts with the same data.
//! Writes that add data are therefore rejected before that point (`session::admit`).
//!
//! ```text
//! share of the limit in use:   80 % warn   90 % reject commands that add data   95 % reject scripts too
//! ```
//!
//! A node's limit is the least of a setting, its cgroup limit and the host's memory. Nodes exchange their pressure in
//! pings. As with full disks, a minority does not decide: requests are rejected only if no majority of voters has
//! memory left. `maxmemory` is a separate limit on the data, enforced at the same entry on every node.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_raft::NodeId;

use super::process;

/// How long a peer's report stays valid.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// The host's memory counts only if this process uses at least this share of it. Otherwise others are filling it.
const SHARE_MIN_PERCENT: u64 = 20;

/// A node's memory pressure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum MemoryPressure {
    #[default]
    Normal,
    /// The operator is warned.
    Warning,
    /// Commands that add data are rejected.
    RejectData,
    /// Scripts are rejected too, because they may add data without declaring it.
    RejectScripts,
}

impl MemoryPressure {
    const ALL: [MemoryPressure; 4] = [
        MemoryPressure::Normal,
        MemoryPressure::Warning,
        MemoryPressure::RejectData,
        MemoryPressure::RejectScripts,
    ];

    fn from_byte(byte: u8) -> MemoryPressure {
        *MemoryPressure::ALL.get(usize::from(byte)).unwrap_or(&MemoryPressure::RejectScripts)
    }
}

/// Memory in use, and its limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Usage {
    used: u64,
    max: u64,
    /// The limit's name, for the log.
    limit: &'static str,
}

impl Usage {
    fn percent(&self) -> u64 {
        self.used.saturating_mul(100) / self.max.max(1)
    }

    fn pressure(&self) -> MemoryPressure {
        match self.percent() {
            ..80 => MemoryPressure::Normal,
            80..90 => MemoryPressure::Warning,
            90..95 => MemoryPressure::RejectData,
            95.. => MemoryPressure::RejectScripts,
        }
    }
}

/// The memory pressure of this node, its peers and the cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterMemory {
    own: AtomicU8,
    /// The bytes in use and their limit, at the last measurement.
    usage: Mutex<(u64, u64)>,
    others: Mutex<BTreeMap<NodeId, (MemoryPressure, Instant)>>,
    /// The pressure that decides on requests.
    effective: AtomicU8,
}

impl ClusterMemory {
    /// Measures this node's pressure. `max` is the setting, 0 for none.
    pub(crate) fn measure(&self, max: u64) {
        let usages = usages(max);
        let host = process::machine_bytes();
        *self.usage.lock() =
            reachable_limit(&usages, host).unwrap_or_else(|| (process::resident_bytes(), host));
        let Some(tightest) = usages.into_iter().max_by_key(Usage::percent) else { return };
        let pressure = tightest.pressure();
        let before = MemoryPressure::from_byte(self.own.swap(pressure as u8, Ordering::Relaxed));
        let (percent, max_bytes, limit) = (tightest.percent(), tightest.max, tightest.limit);
        if pressure > before {
            tracing::warn!(
                percent,
                max_bytes,
                "memory usage is close to {limit}; at 90%, commands that add data are rejected. Delete \
                 data, set maxmemory and an eviction policy, or give every node more memory"
            );
        } else if pressure == MemoryPressure::Normal && before > pressure {
            tracing::info!(percent, max_bytes, "memory usage is back to normal");
        }
    }

    /// Returns the bytes in use and the tightest limit, at the last measurement.
    pub(crate) fn usage(&self) -> (u64, u64) {
        *self.usage.lock()
    }

    pub(crate) fn own(&self) -> MemoryPressure {
        MemoryPressure::from_byte(self.own.load(Ordering::Relaxed))
    }

    /// Records a peer's report. An older version sends an empty one.
    pub(crate) fn record_peer(&self, node: NodeId, report: &[u8]) {
        let pressure =
            report.first().map_or(MemoryPressure::Normal, |place| MemoryPressure::from_byte(*place));
        self.others.lock().insert(node, (pressure, Instant::now()));
    }

    /// Recomputes the effective pressure from these voters.
    pub(crate) fn update_effective(&self, voters: impl IntoIterator<Item = NodeId>, me: NodeId) {
        let others = self.others.lock();
        let of = |node: NodeId| match others.get(&node) {
            _ if node == me => self.own(),
            Some((pressure, at)) if at.elapsed() < REPORT_AGE_MAX => *pressure,
            // A node without a recent report blocks no request.
            _ => MemoryPressure::Normal,
        };
        let mut nodes: Vec<MemoryPressure> = voters.into_iter().map(of).collect();
        nodes.sort_unstable();
        // A majority has at most this pressure.
        let effective = nodes.get(nodes.len() / 2).copied().unwrap_or_default();
        self.effective.store(effective as u8, Ordering::Relaxed);
    }

    pub(crate) fn effective(&self) -> MemoryPressure {
        MemoryPressure::from_byte(self.effective.load(Ordering::Relaxed))
    }
}

/// The memory that this process may take: the least of the setting (0 for none), its cgroups' limits and the machine's
/// memory. `None` if none of them is known.
pub(crate) fn limit(setting: u64) -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let groups = cgroup_usages(&groups, read_cgroup_file).into_iter().map(|usage| usage.max);
    groups.chain([setting, process::machine_bytes()]).filter(|bytes| *bytes > 0).min()
}

fn read_cgroup_file(file: &Path) -> Option<String> {
    fs::read_to_string(Path::new("/sys/fs/cgroup").join(file)).ok()
}

fn usages(max: u64) -> Vec<Usage> {
    let resident = process::resident_bytes();
    let own = (max > 0).then_some(Usage { used: resident, max, limit: "process-memory-max" });
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = tightest_cgroup(&groups, read_cgroup_file);
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let machine = machine_usage(&read("/proc/meminfo"), &read("/proc/spl/kstat/zfs/arcstats"));
    let machine = machine.filter(|machine| resident >= machine.max / 100 * SHARE_MIN_PERCENT);
    [own, group, machine].into_iter().flatten().collect()
}

/// Returns the bytes in use and the tightest limit that fits into the host. cgroup v1 reports "unlimited" as a number.
fn reachable_limit(usages: &[Usage], host_bytes: u64) -> Option<(u64, u64)> {
    let reachable = usages.iter().filter(|usage| usage.max <= host_bytes || host_bytes == 0);
    reachable.max_by_key(|usage| usage.percent()).map(|usage| (usage.used, usage.max))
}

fn machine_usage(meminfo: &str, arcstats: &str) -> Option<Usage> {
    let bytes = |name| process::kilobyte_field(meminfo, name);
    let (max, available) = (bytes("MemTotal:")?, bytes("MemAvailable:")?);
    let available = available.saturating_add(reclaimable_zfs_cache(arcstats).unwrap_or(0));
    Some(Usage { used: max.saturating_sub(available), max, limit: "the host's total memory" })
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

/// Returns the tightest usage among the process's cgroup (v1 or v2) and its ancestors. In a container, the process's
/// cgroup is the mount root, whatever its name outside.
fn tightest_cgroup(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<Usage> {
    cgroup_usages(groups, read).into_iter().max_by_key(Usage::percent)
}

/// Returns the usage of the process's cgroup and its ancestors, where they have a limit.
fn cgroup_usages(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Vec<Usage> {
    let (mut files, mut name) = (("memory.max", "memory.current", ""), None);
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        match (parts.next(), parts.next()) {
            (Some(""), Some(path)) => name = name.or(Some(("", path))),
            (Some(controllers), Some(path)) if controllers.split(',').any(|one| one == "memory") => {
                files = ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_");
                name = Some(("memory", path));
            }
            _ => {}
        }
    }
    let Some((root, path)) = name else { return Vec::new() };
    let own = Path::new(root).join(path.trim_start_matches('/'));
    let usage = |group: &Path| -> Option<Usage> {
        let number = |name: &str| read(&group.join(name))?.trim().parse::<u64>().ok();
        let (max, used) = (number(files.0)?, number(files.1)?);
        let stat = read(&group.join("memory.stat")).unwrap_or_default();
        // The kernel reclaims the page cache before it kills a process.
        let cached = ["inactive_file ", "active_file "].map(|kind| {
            let bytes = |line: &str| line.strip_prefix(files.2)?.strip_prefix(kind)?.parse::<u64>().ok();
            stat.lines().find_map(bytes).unwrap_or(0)
        });
        Some(Usage { used: used.saturating_sub(cached.iter().sum()), max, limit: "the cgroup memory limit" })
    };
    own.ancestors().take_while(|group| group.starts_with(root)).filter_map(usage).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlimited_cgroup_is_not_reported_as_a_limit() {
        let usages = [1 << 30, i64::MAX as u64].map(|max| Usage { used: 7, max, limit: "" });
        assert_eq!(reachable_limit(&usages, 8 << 30), Some((7, 1 << 30)));
        assert_eq!(reachable_limit(&usages[1..], 8 << 30), None);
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
        ]);
        let pressure = |groups: &str, without: &str| {
            let read = |file: &Path| {
                let file = file.to_str().filter(|file| *file != without)?;
                files.get(file).map(|text| (*text).to_owned())
            };
            tightest_cgroup(groups, read).map(|usage| (usage.used, usage.pressure()))
        };
        assert_eq!(pressure("0::/pod/node\n", "memory.max"), Some((85_000, MemoryPressure::Warning)));
        // In a container, the cgroup has another name than outside, and its files are at the mount root.
        assert_eq!(pressure("0::/elsewhere/x\n", ""), Some((46_000, MemoryPressure::RejectData)));
        assert_eq!(
            pressure("4:memory:/old\n1:cpu:/\n0::/\n", ""),
            Some((960, MemoryPressure::RejectScripts))
        );
        assert_eq!(pressure("", ""), None);
    }

    #[test]
    fn incomplete_meminfo_gives_no_limit() {
        let found = machine_usage("MemTotal:  1000 kB\nMemFree: 1 kB\nMemAvailable:   150 kB\n", "")
            .expect("figures");
        assert_eq!((found.percent(), found.pressure()), (85, MemoryPressure::Warning));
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

    #[test]
    fn a_majority_of_voters_decides_the_pressure() {
        let nodes = ClusterMemory::default();
        let voters = [1, 2, 3].map(NodeId);
        let effective = |said: [&[u8]; 2]| {
            nodes.record_peer(NodeId(2), said[0]);
            nodes.record_peer(NodeId(3), said[1]);
            nodes.update_effective(voters, NodeId(1));
            nodes.effective()
        };
        assert_eq!(effective([&[], &[]]), MemoryPressure::Normal, "older versions report nothing");
        assert_eq!(effective([&[3], &[]]), MemoryPressure::Normal, "one small host is not the cluster");
        assert_eq!(effective([&[3], &[2]]), MemoryPressure::RejectData);
        assert_eq!(effective([&[9], &[3]]), MemoryPressure::RejectScripts);
        nodes.own.store(MemoryPressure::RejectData as u8, Ordering::Relaxed);
        assert_eq!(effective([&[0], &[0]]), MemoryPressure::Normal);
        nodes.update_effective([NodeId(1)], NodeId(1));
        assert_eq!(nodes.effective(), MemoryPressure::RejectData, "a node alone");
    }
}

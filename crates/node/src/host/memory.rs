//! How much memory is left before the system ends this process.
//!
//! All nodes hold the same data, so all run out of memory at about the same time, and a process that is ended comes
//! back with the same data. So writes that add data are refused before that, on all nodes alike.
//!
//! ```text
//!  used, of what the node may have:   80 % a warning   90 % no command that adds data   95 % no script either
//! ```
//!
//! What a node may have is the least of a setting, its control group's limit and the machine's memory. Each node tells
//! the others with its ping how it is. A few nodes of small hosts do not decide: requests are refused where no majority
//! of the voters would be left, as with full disks.
//!
//! For: looking, and judging. Leaves to others: pings (`watch`), refusing (`session::admit`). `maxmemory` is another
//! limit: it is the data's, and the same at the same entry on every node.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_raft::NodeId;

use super::process;

/// What another node has said of itself holds for so long.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// A machine's memory counts where this process takes at least so much of it: otherwise it is filled by others.
const SHARE_MIN_PERCENT: u64 = 20;

/// How much a node has left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum MemoryPressure {
    /// Enough.
    #[default]
    Normal,
    /// It is time to do something about it.
    Warning,
    /// None for more data.
    RejectData,
    /// None for scripts either, which may add data without saying so.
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

/// Memory in use, and what there is at most.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Usage {
    used: u64,
    max: u64,
    /// Whose limit that is.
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

/// What is known of the nodes' memory.
#[derive(Debug, Default)]
pub(crate) struct ClusterMemory {
    own: AtomicU8,
    others: Mutex<BTreeMap<NodeId, (MemoryPressure, Instant)>>,
    /// What holds for requests.
    effective: AtomicU8,
}

impl ClusterMemory {
    /// Looks how this node is; `max` is the setting, 0 for none.
    pub(crate) fn measure(&self, max: u64) {
        let Some(tightest) = usages(max).into_iter().max_by_key(Usage::percent) else { return };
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

    /// How this node is.
    pub(crate) fn own(&self) -> MemoryPressure {
        MemoryPressure::from_byte(self.own.load(Ordering::Relaxed))
    }

    /// Another node has said how it is; one of an older version says nothing.
    pub(crate) fn record_peer(&self, node: NodeId, report: &[u8]) {
        let room = report.first().map_or(MemoryPressure::Normal, |place| MemoryPressure::from_byte(*place));
        self.others.lock().insert(node, (room, Instant::now()));
    }

    /// Decides what requests are refused, by these voters.
    pub(crate) fn update_effective(&self, voters: impl IntoIterator<Item = NodeId>, me: NodeId) {
        let others = self.others.lock();
        let of = |node: NodeId| match others.get(&node) {
            _ if node == me => self.own(),
            Some((room, at)) if at.elapsed() < REPORT_AGE_MAX => *room,
            // It holds nobody up.
            _ => MemoryPressure::Normal,
        };
        let mut rooms: Vec<MemoryPressure> = voters.into_iter().map(of).collect();
        rooms.sort_unstable();
        // The last of the smallest majority: that many have at least as much left.
        let verdict = rooms.get(rooms.len() / 2).copied().unwrap_or_default();
        self.effective.store(verdict as u8, Ordering::Relaxed);
    }

    /// What the cluster has left.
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
    let machine = machine_usage(&fs::read_to_string("/proc/meminfo").unwrap_or_default());
    let machine = machine.filter(|machine| resident >= machine.max / 100 * SHARE_MIN_PERCENT);
    [own, group, machine].into_iter().flatten().collect()
}

fn machine_usage(meminfo: &str) -> Option<Usage> {
    let bytes = |name: &str| -> Option<u64> {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.trim().trim_end_matches("kB").trim().parse::<u64>().ok()?.checked_mul(1024)
    };
    let (max, available) = (bytes("MemTotal:")?, bytes("MemAvailable:")?);
    Some(Usage { used: max.saturating_sub(available), max, limit: "the host's total memory" })
}

/// What the control groups have left, of either version: the tightest of the process's own and those around it. Within
/// a container the own one is where the files are mounted, whatever its name is outside.
fn tightest_cgroup(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<Usage> {
    cgroup_usages(groups, read).into_iter().max_by_key(Usage::percent)
}

/// The process's cgroup and those around it, as far as they have a limit.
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
        // What files are cached with is taken back before any process is ended.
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
        let room = |groups: &str, without: &str| {
            let read = |file: &Path| {
                let file = file.to_str().filter(|file| *file != without)?;
                files.get(file).map(|text| (*text).to_owned())
            };
            tightest_cgroup(groups, read).map(|usage| (usage.used, usage.pressure()))
        };
        assert_eq!(room("0::/pod/node\n", "memory.max"), Some((85_000, MemoryPressure::Warning)));
        // In a container the group has another name than outside, and its files are where those of all groups begin.
        assert_eq!(room("0::/elsewhere/x\n", ""), Some((46_000, MemoryPressure::RejectData)));
        assert_eq!(room("4:memory:/old\n1:cpu:/\n0::/\n", ""), Some((960, MemoryPressure::RejectScripts)));
        assert_eq!(room("", ""), None);
    }

    #[test]
    fn incomplete_meminfo_gives_no_limit() {
        let found =
            machine_usage("MemTotal:  1000 kB\nMemFree: 1 kB\nMemAvailable:   150 kB\n").expect("figures");
        assert_eq!((found.percent(), found.pressure()), (85, MemoryPressure::Warning));
        assert_eq!(machine_usage("MemTotal: 7 kB"), None);
    }

    #[test]
    fn a_majority_of_voters_decides_the_pressure() {
        let rooms = ClusterMemory::default();
        let voters = [1, 2, 3].map(NodeId);
        let verdict = |said: [&[u8]; 2]| {
            rooms.record_peer(NodeId(2), said[0]);
            rooms.record_peer(NodeId(3), said[1]);
            rooms.update_effective(voters, NodeId(1));
            rooms.effective()
        };
        assert_eq!(verdict([&[], &[]]), MemoryPressure::Normal, "older programs say nothing");
        assert_eq!(verdict([&[3], &[]]), MemoryPressure::Normal, "one small host is not the cluster");
        assert_eq!(verdict([&[3], &[2]]), MemoryPressure::RejectData);
        assert_eq!(verdict([&[9], &[3]]), MemoryPressure::RejectScripts);
        rooms.own.store(MemoryPressure::RejectData as u8, Ordering::Relaxed);
        assert_eq!(verdict([&[0], &[0]]), MemoryPressure::Normal);
        rooms.update_effective([NodeId(1)], NodeId(1));
        assert_eq!(rooms.effective(), MemoryPressure::RejectData, "a node alone");
    }
}

//! Reads how much the host throttles and swaps this process.

use std::fs;
use std::path::Path;

use super::cgroup::{self, Hierarchy};
use super::process;
use crate::metrics::HostPressure;

pub(crate) fn measure() -> HostPressure {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let (throttled_periods, cpu_periods) = throttling(&cgroup::own_groups(), cgroup::read);
    HostPressure {
        cpu_periods,
        throttled_periods,
        swapped_bytes: process::kilobyte_field(&status, "VmSwap:").unwrap_or(0),
        major_faults: process::own_stat().map_or(0, |stat| stat.majflt),
    }
}

/// Returns the throttled periods and all periods of the cgroup that was throttled most. A parent's quota counts too.
fn throttling(groups: &str, read: impl Fn(&Path) -> Option<String>) -> (u64, u64) {
    let periods = |group: &Path| {
        let stat = read(&group.join("cpu.stat"))?;
        Some((cgroup::stat_field(&stat, "nr_throttled")?, cgroup::stat_field(&stat, "nr_periods")?))
    };
    Hierarchy::of(groups, "cpu")
        .directories
        .iter()
        .filter_map(|group| periods(group))
        .max()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_throttled_cgroup_counts() {
        let read = |file: &Path| {
            Some(match file.to_str()? {
                "pod/node/cpu.stat" => "usage_usec 9\nnr_periods 0\nnr_throttled 0\n".to_owned(),
                "pod/cpu.stat" => "nr_periods 80\nnr_throttled 70\nthrottled_usec 5\n".to_owned(),
                "cpu/cpu.stat" => "nr_periods 30\nnr_throttled 20\n".to_owned(),
                _ => return None,
            })
        };
        assert_eq!(throttling("0::/pod/node\n", read), (70, 80));
        assert_eq!(throttling("3:cpuset:/pod\n2:cpu,cpuacct:/outside\n0::/pod\n", read), (20, 30));
        assert_eq!(throttling("", read), (0, 0));
    }
}

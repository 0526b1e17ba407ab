//! Reads how much the host throttles and swaps this process.

use std::fs;
use std::path::Path;

use super::cgroup::{self, Hierarchy};
use super::process;
use crate::metrics::HostPressure;

/// The place of `majflt` in `/proc/self/stat`, counted from the field after the name.
const MAJOR_FAULTS_PLACE: usize = 9;

pub(crate) fn measure() -> HostPressure {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (throttled_periods, cpu_periods) = throttling(&cgroup::own_groups(), cgroup::read);
    HostPressure {
        cpu_periods,
        throttled_periods,
        swapped_bytes: process::kilobyte_field(&read("/proc/self/status"), "VmSwap:").unwrap_or(0),
        major_faults: process::stat_field(&read("/proc/self/stat"), MAJOR_FAULTS_PLACE),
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

    #[test]
    fn major_faults_are_the_twelfth_field() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 900 0 31 0 250 50 3 4 20 0 1 0 1 1 1";
        assert_eq!(process::stat_field(stat, MAJOR_FAULTS_PLACE), 31);
    }
}

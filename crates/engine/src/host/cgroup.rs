//! Finds this process's cgroups, in version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

use procfs_core::{FromRead, ProcessCGroups};

/// The process's cgroup and its ancestors, for one controller.
pub(super) struct Hierarchy {
    pub(super) is_v1: bool,
    /// Relative to `/sys/fs/cgroup`. In a container, the process's cgroup is the last one, whatever its name outside.
    pub(super) directories: Vec<PathBuf>,
}

impl Hierarchy {
    /// `groups` is the text of [`own_groups`].
    pub(super) fn of(groups: &str, controller: &str) -> Hierarchy {
        let groups = ProcessCGroups::from_read(groups.as_bytes()).map(|groups| groups.0).unwrap_or_default();
        let v1 = groups.iter().find(|group| group.controllers.iter().any(|one| one == controller));
        let Some(group) = v1.or_else(|| groups.iter().find(|group| group.controllers.is_empty())) else {
            return Hierarchy { is_v1: false, directories: Vec::new() };
        };
        let root = v1.map_or("", |_| controller);
        let own = Path::new(root).join(group.pathname.trim_start_matches('/'));
        let directories = own.ancestors().take_while(|group| group.starts_with(root)).map(Path::to_owned);
        Hierarchy { is_v1: v1.is_some(), directories: directories.collect() }
    }
}

pub(super) fn own_groups() -> String {
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// Reads a file below `/sys/fs/cgroup`.
pub(super) fn read(file: &Path) -> Option<String> {
    fs::read_to_string(Path::new("/sys/fs/cgroup").join(file)).ok()
}

/// Returns the number in a line such as `nr_periods 7`.
pub(super) fn stat_field(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

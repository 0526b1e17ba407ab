//! Finds this process's cgroups, in version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

/// The process's cgroup and its ancestors, for one controller.
pub(super) struct Hierarchy {
    pub(super) is_v1: bool,
    /// Relative to `/sys/fs/cgroup`. In a container, the process's cgroup is the last one, whatever its name outside.
    pub(super) directories: Vec<PathBuf>,
}

impl Hierarchy {
    /// `groups` is the text of [`own_groups`].
    pub(super) fn of(groups: &str, controller: &str) -> Hierarchy {
        let mut found = None;
        for line in groups.lines() {
            let mut parts = line.splitn(3, ':').skip(1);
            match (parts.next(), parts.next()) {
                (Some(""), Some(path)) => found = found.or(Some(("", path))),
                (Some(controllers), Some(path)) if controllers.split(',').any(|one| one == controller) => {
                    found = Some((controller, path));
                }
                _ => {}
            }
        }
        let Some((root, path)) = found else { return Hierarchy { is_v1: false, directories: Vec::new() } };
        let own = Path::new(root).join(path.trim_start_matches('/'));
        let directories = own.ancestors().take_while(|group| group.starts_with(root)).map(Path::to_owned);
        Hierarchy { is_v1: !root.is_empty(), directories: directories.collect() }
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

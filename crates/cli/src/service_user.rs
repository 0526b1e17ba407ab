//! Finds the system user that runs the node of the packaged configuration, for `quorate doctor --config`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use crate::account::{Account, SERVICE_USER};
use crate::exit::Failure;
use procfs_core::FromRead;
use procfs_core::process::Status;

/// What systemd knows about the service.
#[derive(Debug, PartialEq, Eq)]
struct Unit {
    user: String,
    groups: Vec<String>,
    /// Whether it is enabled or started, or names another user. The package also installs it where nobody uses it.
    is_used: bool,
}

/// Returns the user of the systemd unit, of the running node, of the data directory, or of the package, in that order.
/// `None` means root.
pub(crate) fn find(data_dir: Option<&Path>) -> Option<Account> {
    let unit = Unit::load();
    if let Some(unit) = unit.as_ref().filter(|unit| unit.is_used) {
        return unit.account();
    }
    let known = data_dir.and_then(|dir| of_running_node(dir).or_else(|| owner(dir, unit.is_some())));
    known.or_else(|| unit.map_or_else(|| Account::find(SERVICE_USER).ok(), |unit| unit.account()))
}

/// Looks a user up. The user of the systemd unit also has the unit's groups.
pub(crate) fn named(user: &str) -> Result<Account, Failure> {
    let of_unit = Unit::load().filter(|unit| unit.user == user).and_then(|unit| unit.account());
    of_unit.map_or_else(|| Account::find(user), Ok)
}

impl Unit {
    fn load() -> Option<Unit> {
        let properties = "--property=LoadState,UnitFileState,ActiveState,User,Group,SupplementaryGroups";
        Unit::parse(&printed_by("systemctl", &["show", properties, "quorate.service"])?)
    }

    fn parse(text: &str) -> Option<Unit> {
        let get = |name| text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let user = Some(get("User=")).filter(|user| !user.is_empty()).unwrap_or("root");
        let groups = get("Group=").split_whitespace().chain(get("SupplementaryGroups=").split_whitespace());
        let is_used =
            user != SERVICE_USER || get("UnitFileState=") == "enabled" || get("ActiveState=") != "inactive";
        let unit = Unit { user: user.to_owned(), groups: groups.map(str::to_owned).collect(), is_used };
        (get("LoadState=") == "loaded").then_some(unit)
    }

    fn account(&self) -> Option<Account> {
        let id =
            |group: &String| printed_by("getent", &["group", group])?.split(':').nth(2)?.parse::<u32>().ok();
        let mut account = Account::find(&self.user).ok()?;
        account.groups.extend(self.groups.iter().filter_map(id));
        Some(account)
    }
}

fn of_running_node(data_dir: &Path) -> Option<Account> {
    let pid = quorate_server::doctor::lock_holder(data_dir)?;
    Status::from_file(format!("/proc/{pid}/status")).ok().map(of_process)
}

fn of_process(status: Status) -> Account {
    let groups = [status.egid].into_iter().chain(status.groups).collect();
    Account { name: status.euid.to_string(), uid: status.euid, groups }
}

fn owner(data_dir: &Path, has_unit: bool) -> Option<Account> {
    let found = fs::metadata(data_dir).ok()?;
    let (name, uid) = (found.uid().to_string(), found.uid());
    // Root also owns a directory that it has created or restored for the service, which is the mistake to report.
    let is_service = uid != 0 || !has_unit && data_dir.join("lock").exists();
    is_service.then(|| Account::find(&name).unwrap_or(Account { name, uid, groups: vec![found.gid()] }))
}

pub(crate) fn printed_by(program: &str, arguments: &[&str]) -> Option<String> {
    String::from_utf8(Command::new(program).args(arguments).output().ok()?.stdout).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_counts_once_it_is_used_or_changed() {
        let packaged = "User=quorate\nGroup=quorate\nSupplementaryGroups=\nLoadState=loaded\n\
                        ActiveState=inactive\nUnitFileState=disabled\n";
        let with = |old, new| Unit::parse(&packaged.replace(old, new));
        assert!(!Unit::parse(packaged).unwrap().is_used);
        assert!(with("disabled", "enabled").unwrap().is_used && with("inactive", "failed").unwrap().is_used);
        for (line, user) in [("User=redis", "redis"), ("User=", "root")] {
            let unit = with("User=quorate", line).unwrap();
            assert_eq!((unit.user.as_str(), unit.is_used), (user, true));
        }
        assert_eq!(with("Groups=", "Groups=ssl-cert adm").unwrap().groups, ["quorate", "ssl-cert", "adm"]);
        assert_eq!((with("=loaded", "=not-found"), Unit::parse("")), (None, None));
    }

    #[test]
    fn a_running_node_has_its_effective_ids() {
        let mut status = Status::from_file("/proc/self/status").unwrap();
        (status.euid, status.egid, status.groups) = (5, 6, vec![7, 8]);
        let account = of_process(status);
        assert_eq!((account.uid, account.groups), (5, vec![6, 7, 8]));
    }

    #[test]
    fn root_is_the_service_only_where_it_has_run_a_node_without_the_unit() {
        let dir = tempfile::tempdir().unwrap();
        let uid = |has_unit| owner(dir.path(), has_unit).map(|account| account.uid);
        let own = rustix::process::geteuid().as_raw();
        let unless_root = (own != 0).then_some(own);
        assert_eq!(uid(false), unless_root);
        fs::write(dir.path().join("lock"), "").unwrap();
        assert_eq!((uid(false), uid(true)), (Some(own), unless_root));
    }
}

//! The system user that runs the node.

use std::process::Command;

use anyhow::Context;

use crate::exit::Failure;
use crate::usage;

/// The user of the packages' systemd unit.
pub(crate) const SERVICE_USER: &str = "quorate";

#[derive(Debug, Clone)]
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) uid: u32,
    /// The primary group first.
    pub(crate) groups: Vec<u32>,
}

impl Account {
    /// Looks a user up with `id`, which also knows the users of LDAP and other directories.
    pub(crate) fn find(name: &str) -> Result<Account, Failure> {
        let ids = |flag: &str| -> Option<Vec<u32>> {
            let output = Command::new("id").args([flag, "--", name]).output().ok()?;
            let text = String::from_utf8(output.stdout).ok()?;
            text.split_whitespace()
                .map(|id| id.parse().ok())
                .collect::<Option<Vec<_>>>()
                .filter(|ids| !ids.is_empty())
        };
        let (user, groups) = ids("-u").zip(ids("-G")).ok_or_else(|| {
            usage(format!("the system user {name} does not exist; install the package, or name another user with --run-as"))
        })?;
        Ok(Account { name: name.to_owned(), uid: user[0], groups })
    }

    /// Makes this thread, and those that it starts, act as this user for good.
    pub(crate) fn switch_to(&self) -> Result<(), Failure> {
        if rustix::process::geteuid().as_raw() != self.uid {
            self.set_ids()
                .with_context(|| format!("cannot switch to the user {}; run this as root", self.name))?;
        }
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn set_ids(&self) -> std::io::Result<()> {
        use rustix::thread::{Gid, Uid, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
        let groups: Vec<Gid> = self.groups.iter().map(|id| Gid::from_raw(*id)).collect();
        let uid = Uid::from_raw(self.uid);
        set_thread_groups(&groups)?;
        set_thread_res_gid(groups[0], groups[0], groups[0])?;
        Ok(set_thread_res_uid(uid, uid, uid)?)
    }

    #[cfg(not(target_os = "linux"))]
    fn set_ids(&self) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

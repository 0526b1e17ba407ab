//! The directories that an installation creates. The host check needs them, and a rejected installation removes them.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use anyhow::Context;

/// Dropping it removes the directories that are still empty.
#[derive(Default)]
pub(super) struct NewDirectories(Vec<PathBuf>);

impl NewDirectories {
    /// Creates a directory, unless it exists. Missing parents are open to everyone.
    pub(super) fn create(
        &mut self,
        dir: &Path,
        mode: u32,
        owner: Option<u32>,
        group: Option<u32>,
    ) -> anyhow::Result<()> {
        if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty() && !dir.exists()) {
            self.create(parent, 0o755, None, None)?;
        }
        if dir.exists() {
            return Ok(());
        }
        let mut create = || {
            DirBuilder::new().mode(mode).create(dir)?;
            self.0.push(dir.to_owned());
            // The umask may have removed rights.
            fs::set_permissions(dir, Permissions::from_mode(mode))?;
            chown(dir, owner, group)
        };
        create().with_context(|| format!("cannot create {}", dir.display()))
    }

    pub(super) fn keep(mut self) {
        self.0.clear();
    }
}

impl Drop for NewDirectories {
    fn drop(&mut self) {
        for dir in self.0.iter().rev() {
            let _ = fs::remove_dir(dir);
        }
    }
}

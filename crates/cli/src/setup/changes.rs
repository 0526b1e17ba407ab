//! The changes of one run of `quorate init` to the operator's directory.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::bundle::Bundle;
use super::init::bundle_name;
use super::{read_optional, write_private, write_temporary};
use crate::exit::Failure;
use crate::usage;

/// The files that a run will write, in a temporary directory until all of them are valid.
pub(super) struct Changes<'a> {
    dir: &'a Path,
    pub(super) staging: tempfile::TempDir,
    names: Vec<String>,
    removed: Vec<String>,
}

impl Changes<'_> {
    pub(super) fn new(dir: &Path) -> Result<Changes<'_>, Failure> {
        let staging = tempfile::tempdir().context("cannot create a temporary directory")?;
        Ok(Changes { dir, staging, names: Vec::new(), removed: Vec::new() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns where a file is: among the changes, or else in the operator's directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        if self.names.iter().any(|staged| staged == name) { self.staging.path() } else { self.dir }.join(name)
    }

    pub(super) fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        Ok(read_optional(&self.path(name))?)
    }

    /// Returns a host's bundle, unless it is missing or corrupt.
    pub(super) fn bundle(&self, host: &str) -> Result<Option<Bundle>, Failure> {
        let name = bundle_name(host);
        Ok(self.read(&name)?.and_then(|text| Bundle::parse(text.as_bytes(), &name).ok()))
    }

    /// Writes a temporary file, and returns its path.
    pub(super) fn scratch(&self, name: &str, text: &str) -> Result<PathBuf, Failure> {
        let path = self.staging.path().join(format!("given-{name}"));
        write_temporary(&path, text)?;
        Ok(path)
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.removed.push(name.to_owned());
    }

    pub(super) fn existing(&mut self, name: &str) -> Result<String, Failure> {
        self.keep(name, false, || Ok(String::new()))
    }

    pub(super) fn write(&mut self, name: &str, text: &str) -> Result<(), Failure> {
        if self.read(name)?.as_deref() != Some(text) {
            write_temporary(&self.staging.path().join(name), text)?;
            self.names.push(name.to_owned());
        }
        Ok(())
    }

    /// Returns the text of a file that exists. A missing one is created for a new cluster only.
    pub(super) fn keep(
        &mut self,
        name: &str,
        is_new: bool,
        text: impl FnOnce() -> Result<String, Failure>,
    ) -> Result<String, Failure> {
        match self.read(name)? {
            Some(existing) => Ok(existing),
            None if is_new => text().and_then(|text| self.write(name, &text).map(|()| text)),
            None => Err(usage(format!(
                "{} is missing; copy it from /etc/quorate on one of the hosts",
                self.path(name).display()
            ))),
        }
    }

    pub(super) fn commit(&self) -> Result<(), Failure> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(self.dir);
        created.with_context(|| format!("cannot create {}", self.dir.display()))?;
        for name in &self.names {
            write_private(&self.dir.join(name), &self.read(name)?.unwrap_or_default(), None)?;
        }
        for path in self.removed.iter().map(|name| self.dir.join(name)).filter(|path| path.exists()) {
            fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
        }
        Ok(())
    }
}

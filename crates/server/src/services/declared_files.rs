//! Reads `cluster-settings-file`, `users-file` and `default-password-file`, and passes their changes to the node.
//!
//! Invariant: a new content counts only after two consecutive reads have returned it. A half-written users file is
//! often valid, and would delete users.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_commands::declared::{Declaration, FileKind};
use quorate_engine::DeclaredFiles;
use quorate_service::{Blocking, poll_files};

use super::FileSystem;
use crate::{ServeError, ServeOptions};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The size limit of a Kubernetes Secret. It also bounds the log entry that applies the file.
const FILE_BYTES_MAX: u64 = 1 << 20;

type Contents = Result<Vec<u8>, ReadError>;

/// Why a file is unreadable. Errors with the same text are equal, so that a lasting one is reported once.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct ReadError(std::io::Error);

impl PartialEq for ReadError {
    fn eq(&self, other: &ReadError) -> bool {
        self.0.to_string() == other.0.to_string()
    }
}

/// The declared files of a node.
pub(crate) struct Watcher {
    files: Vec<Watched>,
    shared: DeclaredFiles,
}

struct Watched {
    system: Arc<dyn FileSystem>,
    kind: FileKind,
    path: PathBuf,
    /// `alternate-password-file`. It is read and applied together with the password file.
    alternate: Option<PathBuf>,
    /// The contents of `path` and of `alternate`.
    last_read: [Contents; 2],
    /// Whether `last_read` was passed to the node or reported as invalid.
    is_handled: bool,
}

impl Watcher {
    /// Reads the configured files. An unusable one is an error unless the node `has_data`: its cluster has a
    /// configuration, and a mistake that the running nodes tolerate must not stop them at their next restart.
    pub(crate) fn open(
        options: &ServeOptions,
        system: &Arc<dyn FileSystem>,
        has_data: bool,
    ) -> Result<Watcher, ServeError> {
        let mut watcher = Watcher { files: Vec::new(), shared: DeclaredFiles::default() };
        for (kind, path) in [
            (FileKind::Settings, &options.cluster_settings_file),
            (FileKind::Users, &options.users_file),
            (FileKind::DefaultPassword, &options.default_password_file),
        ] {
            let Some(path) = path.clone() else { continue };
            let alternate =
                options.alternate_password_file.clone().filter(|_| kind == FileKind::DefaultPassword);
            let last_read = read(system.as_ref(), &path, alternate.as_deref());
            let file = Watched { system: system.clone(), kind, last_read, path, alternate, is_handled: true };
            match file.parse() {
                Ok(declaration) => watcher.shared.set(declaration),
                Err(error) if has_data => report_invalid(&watcher.shared, kind, &error),
                Err(error) => return Err(error),
            }
            watcher.files.push(file);
        }
        Ok(watcher)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// The contents, for the node.
    pub(crate) fn shared(&self) -> DeclaredFiles {
        self.shared.clone()
    }

    /// Rereads the files periodically, until it is dropped.
    pub(crate) async fn run(mut self, blocking: Blocking) {
        let check = move |_| {
            self.poll();
            ControlFlow::Continue(())
        };
        poll_files(blocking, POLL_INTERVAL, None, check).await;
    }

    fn poll(&mut self) {
        for file in &mut self.files {
            match file.poll() {
                None => {}
                Some(Ok(declaration)) => {
                    tracing::info!("{}: the file has changed and was reloaded", file.kind.setting());
                    self.shared.set(declaration);
                }
                Some(Err(error)) => report_invalid(&self.shared, file.kind, &error),
            }
        }
    }
}

impl Watched {
    /// Returns each new content once, when it has stopped changing.
    fn poll(&mut self) -> Option<Result<Declaration, ServeError>> {
        let contents = read(self.system.as_ref(), &self.path, self.alternate.as_deref());
        if contents != self.last_read {
            (self.last_read, self.is_handled) = (contents, false);
            return None;
        }
        (!std::mem::replace(&mut self.is_handled, true)).then(|| self.parse())
    }

    fn parse(&self) -> Result<Declaration, ServeError> {
        let unusable = |reason: &dyn std::fmt::Display| ServeError::SecretFile {
            name: self.kind.setting(),
            detail: format!("{}: {reason}", self.path.display()),
        };
        let [contents, alternate] = &self.last_read;
        let bytes = contents.as_ref().map_err(|error| unusable(error))?;
        let declaration = Declaration::parse(self.kind, bytes).map_err(|error| unusable(&error))?;
        let Some(path) = &self.alternate else { return Ok(declaration) };
        let unusable = |reason: &dyn std::fmt::Display| ServeError::SecretFile {
            name: "alternate-password-file",
            detail: format!("{}: {reason}", path.display()),
        };
        let bytes = alternate.as_ref().map_err(|error| unusable(error))?;
        declaration.with_alternate_passwords(bytes).map_err(|error| unusable(&error))
    }
}

fn report_invalid(shared: &DeclaredFiles, kind: FileKind, error: &ServeError) {
    // A log entry is one line.
    let error = error.to_string().replace("\n  ", " | ");
    tracing::warn!("{error}; the previous contents stay in use");
    shared.set_invalid(kind);
}

/// A missing alternate file counts as empty.
fn read(system: &dyn FileSystem, path: &Path, alternate: Option<&Path>) -> [Contents; 2] {
    let contents = system.read_text(path, FILE_BYTES_MAX);
    let alternate = match alternate.map(|path| system.read_text(path, FILE_BYTES_MAX)) {
        Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other.unwrap_or(Ok(Vec::new())),
    };
    [contents, alternate].map(|read| read.map_err(ReadError))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_being_written_is_not_used() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("users");
        std::fs::write(&path, "user a on\nuser b on\n").expect("written");
        let options = ServeOptions { users_file: Some(path.clone()), ..ServeOptions::default() };
        let mut file = Watcher::open(&options, &crate::services::host_files(), false)
            .expect("a valid file")
            .files
            .remove(0);
        let mut poll = |text: &str| {
            std::fs::write(&path, text).expect("written");
            file.poll().map(|parsed| parsed.is_ok())
        };
        assert_eq!(poll("user a on\nuser b on\n"), None);
        let complete = "user a on\nuser c on\n";
        let polls = ["", "user a on\n", complete, complete, complete].map(&mut poll);
        assert_eq!(polls, [None, None, None, Some(true), None]);
        assert_eq!(["usr"; 3].map(&mut poll), [None, Some(false), None]);
    }
}

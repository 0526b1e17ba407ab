//! Reloading of secret files, for credential rotation without a restart.
//!
//! Every line of a file is an accepted secret. To rotate: add the new secret on every host, switch its users over, then
//! remove the old one.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;

use crate::unusable_files::{UnusableFiles, is_pipe};
use crate::{Secret, ServeError};

/// How often the files are reread.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A set of accepted secrets, shared between clones.
#[derive(Clone, Debug, Default)]
pub struct Secrets(Arc<RwLock<Vec<Secret>>>);

impl Secrets {
    /// Returns whether `offered` is one of them, in a time that does not depend on which.
    pub(crate) fn matches(&self, offered: &[u8]) -> bool {
        self.0.read().iter().fold(false, |found, secret| found | secret.matches(offered))
    }
}

impl From<Secret> for Secrets {
    fn from(secret: Secret) -> Self {
        Secrets(Arc::new(RwLock::new(vec![secret])))
    }
}

type OnChange = Box<dyn Fn(&[Secret]) + Send>;

/// A watched secret file.
pub(crate) struct SecretFile {
    name: &'static str,
    path: PathBuf,
    is_pipe: bool,
    known: Vec<Secret>,
    /// The last read error, so that it is logged only once.
    last_error: String,
    on_change: OnChange,
}

impl SecretFile {
    /// Reads the file of the setting `name`, and passes its secrets to `on_change`.
    pub(crate) fn open(
        name: &'static str,
        path: PathBuf,
        on_change: OnChange,
    ) -> Result<SecretFile, ServeError> {
        let is_pipe = is_pipe(&path);
        let (known, warning) = Secret::read_with_warning(name, &path)?;
        warn(name, warning);
        on_change(&known);
        Ok(SecretFile { name, path, is_pipe, known, last_error: String::new(), on_change })
    }

    /// Like [`SecretFile::open`], and returns a set that follows the file.
    pub(crate) fn open_shared(
        name: &'static str,
        path: PathBuf,
    ) -> Result<(SecretFile, Secrets), ServeError> {
        let secrets = Secrets::default();
        let list = secrets.clone();
        let file = SecretFile::open(name, path, Box::new(move |known| *list.0.write() = known.to_vec()))?;
        Ok((file, secrets))
    }

    fn is_usable(&self) -> bool {
        self.is_pipe || self.last_error.is_empty()
    }

    fn reload(&mut self) {
        match Secret::read_with_warning(self.name, &self.path) {
            Ok((known, _)) if known == self.known => self.last_error.clear(),
            Ok((known, warning)) => {
                warn(self.name, warning);
                tracing::info!(secrets = known.len(), "{}: the file has changed and was reloaded", self.name);
                (self.on_change)(&known);
                self.known = known;
                self.last_error.clear();
            }
            Err(error) => {
                let message = error.to_string();
                if message != self.last_error {
                    tracing::warn!("{message}; the previous contents stay in use");
                    self.last_error = message;
                }
            }
        }
    }
}

fn warn(name: &str, warning: Option<&str>) {
    if let Some(warning) = warning {
        tracing::warn!("{name}: {warning}");
    }
}

/// Reloads the files periodically, until it is dropped.
pub(crate) async fn watch(mut files: Vec<SecretFile>, unusable: UnusableFiles) {
    let check = move |_| {
        for file in &mut files {
            file.reload();
            unusable.record(file.name, file.is_usable());
        }
        ControlFlow::Continue(())
    };
    quorate_service::poll_files(quorate_service::Blocking::Threads, POLL_INTERVAL, None, check).await;
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_valid_file_contents_are_reloaded() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("token");
        let (old, new) = ("0123456789abcdef", "fedcba9876543210");
        fs::write(&path, format!("{old}\n")).expect("written");
        let (mut file, secrets) =
            SecretFile::open_shared("admin-token-file", path.clone()).expect("a secret");
        let mut accepts = |text: String| {
            fs::write(&path, text).expect("written");
            file.reload();
            [old, new].map(|secret| secrets.matches(secret.as_bytes()))
        };
        assert_eq!(accepts(format!("{old}\n\n{new}\r\n")), [true, true]);
        assert_eq!(accepts("half\n".into()), [true, true], "a file that is being written changes nothing");
        assert_eq!(accepts(new.into()), [false, true]);
        fs::remove_file(&path).expect("removed");
        file.reload();
        assert!(file.last_error.contains("token") && secrets.matches(new.as_bytes()));
        assert!(!file.is_usable());
    }

    #[test]
    fn a_drained_pipe_is_not_an_unusable_secret_file() {
        let (_reader, path) = crate::unusable_files::tests::pipe_with("0123456789abcdef");
        let (mut file, secrets) = SecretFile::open_shared("secret-file", path).expect("a secret");
        file.reload();
        assert!(file.is_usable() && secrets.matches(b"0123456789abcdef"));
    }
}

//! Files with secrets that can be replaced while the node runs.
//!
//! A file holds a secret on each line, and all of them are accepted. So a new one goes in beside the old one on every host,
//! then its users change over, then the old one goes out. Nothing has to be restarted.
//!
//! For: noticing that a file has changed. Leaves to others: what a secret is (`secret`), and using it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;

use crate::{Secret, ServeError};

/// How often the files are read. It is also how long a new secret may take to be known.
const POLL: Duration = Duration::from_secs(2);

/// Secrets of which each is accepted. Copies share them.
#[derive(Clone, Debug, Default)]
pub struct Secrets(Arc<RwLock<Vec<Secret>>>);

impl Secrets {
    /// Whether it is one of them, in a time that does not depend on which.
    pub(crate) fn matches(&self, offered: &[u8]) -> bool {
        self.0.read().iter().fold(false, |found, secret| found | secret.matches(offered))
    }
}

impl From<Secret> for Secrets {
    fn from(secret: Secret) -> Self {
        Secrets(Arc::new(RwLock::new(vec![secret])))
    }
}

type Use = Box<dyn Fn(&[Secret]) + Send>;

/// A file, and who is told what it holds.
pub(crate) struct SecretFile {
    name: &'static str,
    path: PathBuf,
    known: Vec<Secret>,
    /// What was wrong with it when it was last read, so that it is told once.
    trouble: String,
    used_by: Use,
}

impl SecretFile {
    /// Reads the file of this setting for the first time.
    ///
    /// # Errors
    /// It cannot be used.
    pub(crate) fn open(name: &'static str, path: PathBuf, used_by: Use) -> Result<SecretFile, ServeError> {
        let (known, warning) = Secret::read_with_warning(name, &path)?;
        warn(name, warning);
        used_by(&known);
        Ok(SecretFile { name, path, known, trouble: String::new(), used_by })
    }

    /// As [`SecretFile::open`], for a list.
    ///
    /// # Errors
    /// It cannot be used.
    pub(crate) fn of(name: &'static str, path: PathBuf) -> Result<(SecretFile, Secrets), ServeError> {
        let secrets = Secrets::default();
        let list = secrets.clone();
        let file = SecretFile::open(name, path, Box::new(move |known| *list.0.write() = known.to_vec()))?;
        Ok((file, secrets))
    }

    fn look(&mut self) {
        match Secret::read_with_warning(self.name, &self.path) {
            Ok((known, _)) if known == self.known => self.trouble.clear(),
            Ok((known, warning)) => {
                warn(self.name, warning);
                tracing::info!(secrets = known.len(), "{}: the file has changed and was reloaded", self.name);
                (self.used_by)(&known);
                self.known = known;
                self.trouble.clear();
            }
            Err(error) => {
                let trouble = error.to_string();
                if trouble != self.trouble {
                    tracing::warn!("{trouble}; the previous contents stay in use");
                    self.trouble = trouble;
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

/// Has new secrets used as they come. Ends only by being dropped.
pub(crate) async fn watch(mut files: Vec<SecretFile>) {
    while !files.is_empty() {
        tokio::time::sleep(POLL).await;
        // They may be on a disk that takes its time.
        let looked = tokio::task::spawn_blocking(move || {
            files.iter_mut().for_each(SecretFile::look);
            files
        });
        match looked.await {
            Ok(same) => files = same,
            // A panic has been reported where it happened; else the runtime ends.
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_a_file_holds_is_used_as_soon_as_it_is_right() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("token");
        let (old, new) = ("0123456789abcdef", "fedcba9876543210");
        fs::write(&path, format!("{old}\n")).expect("written");
        let (mut file, secrets) = SecretFile::of("admin-token-file", path.clone()).expect("a secret");
        let mut accepts = |text: String| {
            fs::write(&path, text).expect("written");
            file.look();
            [old, new].map(|secret| secrets.matches(secret.as_bytes()))
        };
        assert_eq!(accepts(format!("{old}\n\n{new}\r\n")), [true, true]);
        assert_eq!(accepts("half\n".into()), [true, true], "a file that is being written changes nothing");
        assert_eq!(accepts(new.into()), [false, true]);
        fs::remove_file(&path).expect("removed");
        file.look();
        assert!(file.trouble.contains("token") && secrets.matches(new.as_bytes()));
    }
}

//! Certificate rotation without a restart, and daily warnings about expiring certificates.
//!
//! Files are reloaded on SIGHUP, and when a check every [`POLL_INTERVAL`] finds their metadata changed. If a
//! certificate and its key are replaced in two steps, the first reload may fail, and the second succeeds.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_service::{Blocking, poll_files};
use tokio::sync::Notify;

use crate::error::RENEW;
use crate::{Error, Validity};

/// How often the files are checked for changes.
pub const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How long before expiry the warnings start, in seconds.
const WARN_BEFORE: i64 = 14 * DAY;
/// The interval between warnings, in seconds.
const DAY: i64 = 86_400;

/// A TLS configuration that can be reloaded from its files.
pub trait Reload: Send + Sync {
    /// Returns its name for log lines.
    fn name(&self) -> &str;
    /// Rereads the files, and uses them for new connections.
    ///
    /// # Errors
    /// The files are unusable. The previous configuration stays in use.
    fn reload(&self) -> Result<(), Error>;
    /// Returns when the certificates in use expire.
    fn validity(&self) -> Validity;
    /// Returns the number of rejected handshakes since startup, by port.
    fn refused(&self) -> Vec<(&'static str, u64)>;
    /// Returns whether the files have changed since the last attempt to read them.
    fn has_changed(&self) -> bool;
}

/// Reloads changed files periodically, and all files when `requested` is notified. Runs until it is dropped.
pub async fn watch(all: Vec<Arc<dyn Reload>>, requested: Arc<Notify>) {
    watch_and_report(all, requested, |_, _| {}).await;
}

/// Like [`watch`]. `report` gets the name of each reloaded configuration, and its error if it has failed.
pub async fn watch_and_report(
    all: Vec<Arc<dyn Reload>>,
    requested: Arc<Notify>,
    report: impl Fn(&str, Option<&Error>) + Send + 'static,
) {
    if all.is_empty() {
        return;
    }
    let mut warned = ExpiryWarnings::default();
    all.iter().for_each(|one| warned.log(&**one));
    let mut failed = vec![false; all.len()];
    let check = move |forced| {
        for (one, has_failed) in all.iter().zip(&mut failed) {
            let is_due = forced || one.has_changed();
            // Not every repair shows in the metadata, so a failed reload is repeated, without further warnings.
            if is_due || *has_failed {
                let error = one.reload().err();
                if is_due || error.is_none() {
                    log_reload(&**one, error.as_ref());
                }
                report(one.name(), error.as_ref());
                *has_failed = error.is_some();
            }
            warned.log(&**one);
        }
        ControlFlow::Continue(())
    };
    poll_files(Blocking::Threads, POLL_INTERVAL, Some(requested), check).await;
}

fn log_reload(one: &dyn Reload, error: Option<&Error>) {
    match error {
        None => tracing::info!(what = one.name(), "TLS: certificate files reloaded"),
        Some(error) => {
            let cause =
                std::error::Error::source(error).map_or_else(String::new, |source| format!(": {source}"));
            tracing::warn!(
                what = one.name(),
                "TLS: cannot reload the certificate files; keeping the previous ones: {error}{cause}"
            );
        }
    }
}

/// When each certificate was last warned about.
#[derive(Debug, Default)]
struct ExpiryWarnings(BTreeMap<(String, &'static str), i64>);

impl ExpiryWarnings {
    fn log(&mut self, one: &dyn Reload) {
        for line in self.lines(one.name(), one.validity(), unix_now()) {
            tracing::warn!(what = one.name(), "TLS: {line}; {RENEW}");
        }
    }

    /// Returns the warnings that are due for the certificates of one endpoint.
    fn lines(&mut self, name: &str, validity: Validity, now: i64) -> Vec<String> {
        let mut lines = Vec::new();
        for (whose, end) in [("node's certificate", validity.own), ("CA certificate", validity.ca)] {
            let key = (name.to_owned(), whose);
            let Some(left) = end.map(|end| end.saturating_sub(now)).filter(|left| *left < WARN_BEFORE) else {
                self.0.remove(&key);
                continue;
            };
            if self.0.get(&key).is_some_and(|last| now.saturating_sub(*last) < DAY) {
                continue;
            }
            self.0.insert(key, now);
            lines.push(match left {
                ..=0 => format!("the {whose} expired {} days ago", left.saturating_neg() / DAY),
                _ => format!("the {whose} expires in {} days and {} hours", left / DAY, left % DAY / 3600),
            });
        }
        lines
    }
}

/// Seconds since 1970.
#[expect(clippy::disallowed_methods, reason = "certificates expire by the wall clock; no data depends on it")]
fn unix_now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_has_its_released_signature() {
        drop(crate::watch(Vec::new(), Arc::default()));
    }

    #[test]
    fn expiry_warnings_repeat_daily_until_rotation() {
        let mut warned = ExpiryWarnings::default();
        let own = |end| Validity { own: Some(end), ca: None };
        let end = 100 * DAY;
        let expires = |text: &str| vec![format!("the node's certificate {text}")];
        for (now, validity, expected) in [
            (end - 15 * DAY, own(end), vec![]),
            (end - 13 * DAY, own(end), expires("expires in 13 days and 0 hours")),
            (end - 13 * DAY + 10, own(end), vec![]),
            (end - 12 * DAY + 10, own(end), expires("expires in 11 days and 23 hours")),
            (end + 2 * DAY, own(end), expires("expired 2 days ago")),
            // Renewed, and again with one that does not last.
            (end + 2 * DAY, own(end + 90 * DAY), vec![]),
            (end + 2 * DAY, own(end + 3 * DAY), expires("expires in 1 days and 0 hours")),
            (end + 2 * DAY, Validity::default(), vec![]),
            (
                end,
                Validity { own: None, ca: Some(end) },
                vec!["the CA certificate expired 0 days ago".to_owned()],
            ),
        ] {
            assert_eq!(warned.lines("clients", validity, now), expected, "{validity:?} at {now}");
        }
        assert_eq!(warned.lines("peers", own(end), end), expires("expired 0 days ago"), "each by itself");
    }
}

//! Taking over new files while connections stay.
//!
//! A file is looked at again when somebody asks (SIGHUP), and every [`POLL_INTERVAL`] if it looks different from
//! outside, so certificates may be renewed by a schedule, or mounted from elsewhere, without a word to the node. A pair that
//! is written in two steps is tried after each, so that the first try may fail and the second succeed.
//!
//! Certificates that end soon are warned of, once a day each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;

use crate::{Error, Validity};

/// How often files are looked at from outside.
pub const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How long before its end a certificate is warned of, in seconds.
const WARN_BEFORE: i64 = 14 * DAY;
/// Between two warnings of one, in seconds.
const DAY: i64 = 86_400;

/// Something that is made of files.
pub trait Reload: Send + Sync {
    /// What it is, in log lines.
    fn name(&self) -> &str;
    /// Reads the files, and uses them for connections from now on.
    ///
    /// # Errors
    /// They cannot be used; what was in use before stays so.
    fn reload(&self) -> Result<(), Error>;
    /// When the certificates in use end.
    fn validity(&self) -> Validity;
    /// How many connections were refused at the handshake since the start, by port.
    fn refused(&self) -> Vec<(&'static str, u64)>;
    /// Whether the files look different than when they were last read, or tried to be.
    fn has_changed(&self) -> bool;
}

/// Reloads what has changed, and all of it when `asked` is notified. Ends only by being dropped.
pub async fn watch(all: Vec<Arc<dyn Reload>>, requested: Arc<Notify>) {
    if all.is_empty() {
        return;
    }
    let mut warned = ExpiryWarnings::default();
    loop {
        for one in &all {
            let lines = warned.lines(one.name(), one.validity(), unix_now());
            lines.iter().for_each(|line| tracing::warn!(what = one.name(), "TLS: {line}"));
        }
        let forced = tokio::select! {
            () = requested.notified() => true,
            () = tokio::time::sleep(POLL_INTERVAL) => false,
        };
        for one in &all {
            let one = Arc::clone(one);
            // Files may be on a disk that takes its time. A panic has been reported where it happened.
            let _done = tokio::task::spawn_blocking(move || reload(&*one, forced)).await;
        }
    }
}

fn reload(one: &dyn Reload, forced: bool) {
    if !forced && !one.has_changed() {
        return;
    }
    match one.reload() {
        Ok(()) => tracing::info!(what = one.name(), "TLS: certificate files reloaded"),
        Err(error) => {
            let cause =
                std::error::Error::source(&error).map_or_else(String::new, |source| format!(": {source}"));
            tracing::warn!(
                what = one.name(),
                "TLS: cannot reload the certificate files; keeping the previous ones: {error}{cause}"
            );
        }
    }
}

/// What has been warned of, and when.
#[derive(Debug, Default)]
struct ExpiryWarnings(BTreeMap<(String, &'static str), i64>);

impl ExpiryWarnings {
    /// What is to be said now of the certificates of one end.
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
#[expect(clippy::disallowed_methods, reason = "certificates end by the wall clock; no data follows it")]
fn unix_now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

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

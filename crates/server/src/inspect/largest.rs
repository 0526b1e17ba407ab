//! The background search for the largest keys and key prefixes.
//!
//! It scans the live state in short slices with a pause after each, so a write waits for one slice at most. A
//! copy-on-write snapshot would need no lock, but it would keep overwritten data in memory, and the next write to a
//! large value would have to copy it. As with `SCAN`, a key that exists throughout the search is examined once.

use std::time::Duration;

use quorate_keyspace::Millis;
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::escape::unescape;
use super::keys::{DatabaseSize, KeyBrowser, KeySummary};
use super::prefixes::{PrefixSummary, Prefixes};
use super::viewer::{ViewError, Viewer};

const KEYS_MAX: usize = 100;
const SLICE_KEYS: usize = 2048;
const SLICE_INTERVAL: Duration = Duration::from_millis(1);

/// The running or latest search of a node.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
#[schema(as = LargestKeys)]
pub(crate) struct Search {
    /// Whether the search is in progress.
    pub(super) running: bool,
    /// When it started, in cluster time, in milliseconds since the Unix epoch. Null if the node has run no search.
    pub(super) started_ms: Option<i64>,
    /// Its duration so far, in milliseconds.
    pub(super) elapsed_ms: u64,
    /// The number of keys examined so far.
    pub(super) scanned: usize,
    /// The number of keys in all databases when it started.
    pub(super) total: usize,
    /// The 100 largest keys so far, largest first, without those that the caller's ACL hides.
    pub(super) keys: Vec<KeySummary>,
    /// The 50 largest prefixes, and then all other keys. Empty until the search ends, and for a caller with an ACL.
    pub(super) prefixes: Vec<PrefixSummary>,
}

/// Marks the search as ended, also if its task panics or is dropped.
struct Running(KeyBrowser);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.search.lock().running = false;
    }
}

impl KeyBrowser {
    /// Returns the progress and the result of the latest search.
    pub(crate) fn largest(&self, viewer: &Viewer) -> Result<Search, ViewError> {
        viewer.require("SCAN", &[b"0"])?;
        let mut search = self.search.lock().clone();
        if !viewer.is_unrestricted() {
            search.prefixes.clear();
            search.keys.retain(|key| {
                // A key pattern cannot be checked against a truncated name.
                !key.name_truncated
                    && viewer.require_database(key.db).is_ok()
                    && unescape(&key.name).is_some_and(|name| viewer.may_list(&name))
            });
        }
        Ok(search)
    }

    /// Starts a search unless one is running, and returns its progress.
    pub(crate) async fn find_largest(&self, viewer: &Viewer) -> Result<Search, ViewError> {
        viewer.require("SCAN", &[b"0"])?;
        let now = self.source.catch_up().await?;
        let databases = self.databases();
        if self.search.lock().start(now, databases.iter().map(|size| size.keys).sum()) {
            let running = Running(self.clone());
            tokio::spawn(async move {
                running.0.run_search(databases, now).await;
                drop(running)
            });
        }
        self.largest(viewer)
    }

    async fn run_search(&self, databases: Vec<DatabaseSize>, now: Millis) {
        let started = Instant::now();
        // The size that a key must exceed, once the list is full.
        let mut threshold = 0;
        let mut prefixes = Prefixes::default();
        for DatabaseSize { db, .. } in databases {
            let mut cursor = 0;
            loop {
                let (mut scanned, mut found) = (0, Vec::new());
                cursor = self.scan(db, cursor, SLICE_KEYS, now, |name, entry| {
                    scanned += 1;
                    let bytes = entry.accounted_bytes(name.len());
                    prefixes.add(name, bytes, entry.expires().is_some());
                    if bytes > threshold {
                        found.push(KeySummary::new(db, name, entry, now));
                    }
                    if found.len() == 2 * KEYS_MAX {
                        threshold = keep_largest(&mut found);
                    }
                });
                threshold = self.search.lock().record(found, scanned, started.elapsed());
                tokio::time::sleep(SLICE_INTERVAL).await;
                if cursor == 0 {
                    break;
                }
            }
        }
        self.search.lock().prefixes = prefixes.finish();
    }
}

impl Search {
    /// Replaces a finished search with a new one. Returns false if one is still running.
    fn start(&mut self, now: Millis, total: usize) -> bool {
        let is_idle = !self.running;
        if is_idle {
            *self = Search { running: true, started_ms: Some(now.0), total, ..Search::default() };
        }
        is_idle
    }

    /// Adds the results of a slice, and returns the new threshold.
    fn record(&mut self, found: Vec<KeySummary>, scanned: usize, elapsed: Duration) -> usize {
        self.scanned += scanned;
        self.elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        self.keys.extend(found);
        keep_largest(&mut self.keys)
    }
}

/// Sorts and truncates the list, and returns the size that a key must exceed to enter it.
fn keep_largest(keys: &mut Vec<KeySummary>) -> usize {
    keys.sort_by_key(|key| std::cmp::Reverse(key.bytes));
    keys.truncate(KEYS_MAX);
    keys.get(KEYS_MAX - 1).map_or(0, |key| key.bytes)
}

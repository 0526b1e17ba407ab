//! Passes over the keys: scans both sides, or takes a list of changed keys, and hands them to the `workers`.

use super::Import;
use super::events::{Events, Keys};
use super::mirror::{SyncMode, SyncStats};
use super::write::GUARD_KEY;
use crate::command_stats::optional_info;
use crate::compare::parse_scan_page;
use crate::deferral::MARKER_KEY;
use crate::others::database_pairs;
use crate::{Connection, Error, Observer, Progress, Stage};

const KEYS_PER_PAGE: &[u8] = b"500";
/// The number of databases to probe if the server does not list them.
const DATABASES_MAX: u32 = 1024;

impl Import<'_> {
    /// Synchronizes all keys.
    pub(super) fn pass(
        &mut self,
        stage: Stage,
        mode: SyncMode,
        observer: &mut dyn Observer,
    ) -> Result<SyncStats, Error> {
        self.progress = Progress { stage, ..Progress::default() };
        self.report.passes += 1;
        self.workers.begin(mode);
        let mut found = self.source.call(databases)?;
        found.extend(self.target.call(databases)?);
        for pair in database_pairs(&self.options.databases, found) {
            self.walk(pair, false, observer)?;
            if mode != SyncMode::New {
                self.walk(pair, true, observer)?;
            }
        }
        self.workers.finish(&mut self.progress, observer)
    }

    /// Scans one database of one side.
    fn walk(&mut self, pair: (u32, u32), is_target: bool, observer: &mut dyn Observer) -> Result<(), Error> {
        let (server, db) = if is_target { (&mut self.target, pair.1) } else { (&mut self.source, pair.0) };
        let mut breaks = server.reconnects;
        let mut run = if is_target { None } else { server.call(run_id)? };
        let mut cursor = b"0".to_vec();
        loop {
            let server = if is_target { &mut self.target } else { &mut self.source };
            let reply = server.call(|server| {
                server.select(db)?;
                server.call(&[b"SCAN", &cursor, b"COUNT", KEYS_PER_PAGE])
            })?;
            if !is_target && server.reconnects > breaks {
                breaks = server.reconnects;
                let now = server.call(run_id)?;
                // A cursor is meaningless on another server, such as a promoted replica.
                if now.is_none() || now != run {
                    run = now;
                    cursor = b"0".to_vec();
                    continue;
                }
            }
            let (next, mut keys) = parse_scan_page(&reply);
            if is_target {
                keys.retain(|key| {
                    key != GUARD_KEY && key != MARKER_KEY && !self.target_only.contains(&(db, key.clone()))
                });
            }
            self.workers.submit(pair, keys, is_target, &mut self.progress, observer)?;
            if next.is_empty() || next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Synchronizes the given keys, by source database.
    pub(super) fn sync_keys(&mut self, keys: Keys, observer: &mut dyn Observer) -> Result<SyncStats, Error> {
        self.workers.begin(SyncMode::Compare);
        for (from, keys) in keys {
            if let Some(to) = self.options.databases.to(from) {
                self.workers.submit((from, to), keys, false, &mut self.progress, observer)?;
            }
        }
        self.workers.finish(&mut self.progress, observer)
    }

    /// Returns the changed keys, if the events cover all changes.
    pub(super) fn changed_keys(&mut self) -> Result<Option<Keys>, Error> {
        let Some(keys) = self.events.as_ref().map(Events::take) else { return Ok(None) };
        let Import { source, command_stats, .. } = self;
        let flushes = source.call(|source| command_stats.writes(source))?.flushes;
        let before = std::mem::replace(&mut self.flushes, flushes);
        let has_gap = std::mem::take(&mut self.has_gap) || before != flushes;
        Ok(keys.filter(|_| !has_gap))
    }
}

/// The databases that a server has.
fn databases(server: &mut Connection) -> Result<Vec<u32>, Error> {
    if optional_info(server, "keyspace")?.is_some() {
        return Ok(server.databases()?.into_iter().map(|(db, _)| db).collect());
    }
    let mut found = Vec::new();
    for db in 0..DATABASES_MAX {
        match server.call(&[b"SELECT", db.to_string().as_bytes()]) {
            Ok(_) => found.push(db),
            Err(Error::Rejected { .. }) if db > 0 => break,
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// Returns the server's `run_id`, if it reports one.
fn run_id(server: &mut Connection) -> Result<Option<String>, Error> {
    let pairs = optional_info(server, "server")?.unwrap_or_default();
    let run = pairs.into_iter().find(|(name, _)| name == "run_id").map(|(_, run)| run);
    Ok(run.filter(|run| run.bytes().any(|byte| byte != b'0')))
}

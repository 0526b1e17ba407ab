//! Passes over the keys: scans both sides, or takes a list of changed keys, and hands them to the `workers`.

use super::Import;
use super::events::{Events, Keys};
use super::mirror::{SyncMode, SyncStats};
use super::write::GUARD_KEY;
use crate::command_stats::WriteCounters;
use crate::cursor::Cursor;
use crate::deferral::MARKER_KEY;
use crate::error::unless_rejected;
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
        for pair in self.options.databases.pairs(found) {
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
        let mut cursor = Cursor::new();
        while !cursor.is_done {
            let server = if is_target { &mut self.target } else { &mut self.source };
            let mut keys = server.call(|server| {
                server.select(db)?;
                cursor.scan(server, &[b"COUNT", KEYS_PER_PAGE])
            })?;
            if !is_target && server.reconnects > breaks {
                breaks = server.reconnects;
                let now = server.call(run_id)?;
                // A cursor is meaningless on another server, such as a promoted replica.
                if now.is_none() || now != run {
                    run = now;
                    cursor = Cursor::new();
                    continue;
                }
            }
            if is_target {
                keys.retain(|key| {
                    key != GUARD_KEY && key != MARKER_KEY && !self.target_only.contains(&(db, key.clone()))
                });
            }
            self.workers.submit(pair, keys, is_target, &mut self.progress, observer)?;
        }
        Ok(())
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

    pub(super) fn write_counters(&mut self) -> Result<WriteCounters, Error> {
        self.source.call(|source| self.command_stats.writes(source))
    }

    /// Returns the changed keys, if the events cover all changes.
    pub(super) fn changed_keys(&mut self) -> Result<Option<Keys>, Error> {
        let Some(keys) = self.events.as_ref().map(Events::take) else { return Ok(None) };
        let flushes = self.write_counters()?.flushes;
        let before = std::mem::replace(&mut self.flushes, flushes);
        let has_gap = std::mem::take(&mut self.has_gap) || before != flushes;
        Ok(keys.filter(|_| !has_gap))
    }
}

/// The databases that a server has.
fn databases(server: &mut Connection) -> Result<Vec<u32>, Error> {
    if unless_rejected(server.info("keyspace"))?.is_some() {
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
    let run = unless_rejected(server.info_field("server", "run_id"))?.flatten();
    Ok(run.filter(|run| run.bytes().any(|byte| byte != b'0')))
}

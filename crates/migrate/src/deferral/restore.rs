//! Gives keys and hash fields with a deferred expiry their original one. Those whose time has passed are deleted by that.
//!
//! Invariants: the pass is idempotent, so it starts over after a broken connection; the marker is deleted last.

use quorate_resp::Value;

use super::{Deferral, HAS_FIELDS, HAS_KEYS, MARKER_KEY, RESTORING, Scope};
use crate::connection::{Command, command, request_name, slices};
use crate::cursor::Cursor;
use crate::live::{PROGRESS_KEY, delete_progress, with_retries};
use crate::{Address, Connection, Databases, Error, Observer, Progress, Stage};

/// Batch sizes of `SCAN` and `HSCAN`.
const KEYS_PER_PAGE: &[u8] = b"1000";
const HASHES_PER_PAGE: &[u8] = b"64";
const FIELDS_PER_PAGE: &[u8] = b"256";

/// Keys with their original expiries.
pub(crate) type KeyExpiries = [(Vec<u8>, i64)];

/// Called for each page of the scan, with the target's database. It may correct the expiries.
type OnPage<'a> = &'a mut dyn FnMut(u32, &mut KeyExpiries) -> Result<(), Error>;

/// Abandons an interrupted import: restores the expiries that it left deferred, and returns how many there were.
///
/// # Errors
/// The target is unreachable or rejects a command.
pub fn restore_expiries(
    targets: &[Address],
    databases: &Databases,
    observer: &mut dyn Observer,
) -> Result<u64, Error> {
    let mut deferral = Deferral::load(&mut Connection::open_any(targets)?)?;
    // The marker may be missing: the importer can die between a `FLUSHDB` and its update.
    deferral.note(HAS_KEYS);
    deferral.note(HAS_FIELDS);
    let mut progress = Progress { stage: Stage::Restore, ..Progress::default() };
    let restored = restore(targets, &deferral, databases, &mut |_, keys| {
        progress.keys += keys.len() as u64;
        observer.progress(&progress)
    })?;
    delete_progress(&mut Connection::open_any(targets)?)?;
    Ok(restored)
}

/// Restores the expiries in the imported databases, and returns how many were deferred.
pub(crate) fn restore(
    targets: &[Address],
    deferral: &Deferral,
    databases: &Databases,
    on_page: OnPage<'_>,
) -> Result<u64, Error> {
    let mut restored = 0;
    if !deferral.is_active() {
        return Ok(restored);
    }
    with_retries(|| {
        let mut pass = Pass { target: Connection::open_any(targets)?, deferral, restored: &mut restored };
        pass.run(databases, on_page)
    })?;
    Ok(restored)
}

struct Pass<'a> {
    target: Connection,
    deferral: &'a Deferral,
    restored: &'a mut u64,
}

impl Pass<'_> {
    fn run(&mut self, databases: &Databases, on_page: OnPage<'_>) -> Result<(), Error> {
        self.target.call(&[b"SADD", MARKER_KEY, RESTORING.as_bytes()])?;
        let found: Vec<u32> = self.target.databases()?.into_iter().map(|(db, _)| db).collect();
        for &db in found.iter().filter(|db| databases.is_target(**db)) {
            self.target.select(db)?;
            if self.deferral.members.contains(HAS_KEYS) {
                self.scan(&[b"COUNT", KEYS_PER_PAGE], |pass, keys| pass.keys(db, keys, on_page))?;
            }
            if self.deferral.members.contains(HAS_FIELDS) {
                self.scan(&[b"COUNT", HASHES_PER_PAGE, b"TYPE", b"hash"], |pass, keys| {
                    pass.hashes(keys, &mut || on_page(db, &mut []))
                })?;
            }
        }
        self.target.select(0)?;
        // A live import can still be resumed, and has to know that expiries were restored. It deletes both keys at its end.
        if self.target.call(&[b"EXISTS", PROGRESS_KEY])?.as_integer() == Some(1) {
            return Ok(());
        }
        // `SWAPDB` may have left copies in other databases.
        for db in found.into_iter().rev() {
            self.target.select(db)?;
            self.target.call(&[b"DEL", MARKER_KEY])?;
        }
        Ok(())
    }

    fn scan(
        &mut self,
        options: &[&[u8]],
        mut each: impl FnMut(&mut Self, Vec<Vec<u8>>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut cursor = Cursor::new();
        while !cursor.is_done {
            let keys = cursor.scan(&mut self.target, options)?;
            each(self, keys)?;
        }
        Ok(())
    }

    fn keys(&mut self, db: u32, keys: Vec<Vec<u8>>, on_page: OnPage<'_>) -> Result<(), Error> {
        let replies = self.pipeline(keys.iter().map(|key| command(&[b"PEXPIRETIME", key])).collect())?;
        let deferred = |(key, reply)| Some((key, self.original(Scope::Key, reply)?));
        let mut expiries: Vec<_> = keys.into_iter().zip(&replies).filter_map(deferred).collect();
        on_page(db, &mut expiries)?;
        let restore =
            |(key, at): &(Vec<u8>, i64)| command(&[b"PEXPIREAT", key, at.to_string().as_bytes(), b"XX"]);
        self.pipeline(expiries.iter().map(restore).collect())?;
        *self.restored += expiries.len() as u64;
        Ok(())
    }

    /// Scans some hashes side by side.
    fn hashes(
        &mut self,
        keys: Vec<Vec<u8>>,
        on_page: &mut dyn FnMut() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut open: Vec<_> = keys.into_iter().map(|key| (key, Cursor::new())).collect();
        loop {
            on_page()?;
            if open.is_empty() {
                return Ok(());
            }
            let scan = |(key, cursor): &(Vec<u8>, Cursor)| {
                command(&[b"HSCAN", key, &cursor.position, b"COUNT", FIELDS_PER_PAGE, b"NOVALUES"])
            };
            let mut found = Vec::new();
            for (reply, (key, cursor)) in
                self.pipeline(open.iter().map(scan).collect())?.iter().zip(&mut open)
            {
                let fields = cursor.advance(reply);
                if !fields.is_empty() {
                    found.push((key.clone(), fields));
                }
            }
            self.fields(&found)?;
            open.retain(|(_, cursor)| !cursor.is_done);
        }
    }

    fn fields(&mut self, hashes: &[(Vec<u8>, Vec<Vec<u8>>)]) -> Result<(), Error> {
        let query = |(key, fields): &(Vec<u8>, Vec<Vec<u8>>)| {
            let head = command(&[b"HPEXPIRETIME", key, b"FIELDS", fields.len().to_string().as_bytes()]);
            [head, fields.clone()].concat()
        };
        let replies = self.pipeline(hashes.iter().map(query).collect())?;
        let mut commands = Vec::new();
        for ((key, fields), reply) in hashes.iter().zip(&replies) {
            for (field, reply) in fields.iter().zip(reply.as_array().unwrap_or_default()) {
                let Some(at) = self.original(Scope::Field, reply) else { continue };
                let at = at.to_string();
                commands.push(command(&[b"HPEXPIREAT", key, at.as_bytes(), b"XX", b"FIELDS", b"1", field]));
            }
        }
        *self.restored += commands.len() as u64;
        self.pipeline(commands).map(drop)
    }

    /// The original expiry, if the reply is a deferred one.
    fn original(&self, scope: Scope, reply: &Value) -> Option<i64> {
        let at = reply.as_integer()?;
        Some(self.deferral.original(scope, at)).filter(|original| *original != at)
    }

    fn pipeline(&mut self, commands: Vec<Command>) -> Result<Vec<Value>, Error> {
        const IN_FLIGHT_MAX: usize = 2048;
        let mut replies = Vec::with_capacity(commands.len());
        for chunk in commands.chunks(IN_FLIGHT_MAX) {
            chunk.iter().try_for_each(|args| self.target.queue(&slices(args)))?;
            self.target.flush()?;
            for args in chunk {
                replies.push(self.target.receive_checked(|| request_name(&slices(args)))?);
            }
        }
        Ok(replies)
    }
}

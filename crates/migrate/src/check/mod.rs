//! The check that every file import runs before it writes, and that `--dry-run` runs alone.
//!
//! It decodes each value with the server's own decoder and runs each command with the server's own code, on an empty scratch
//! keyspace. With a target it also checks that target's keys, libraries, databases and size limits; without one it assumes
//! an empty cluster with default settings.
//!
//! Invariants: nothing is written to the target; memory is bounded by one value and two [`Duplicates`] sets.

use std::collections::{BTreeSet, HashSet};
use std::hash::Hash;

use quorate_commands::rdb::{self, LoadOptions};
use quorate_commands::{Args, EventClasses, Events, Route, State, WriteContext, resolve, write};
use quorate_keyspace::{Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply};

use crate::compare::hashed;
use crate::connection::{number_at, request_name, slices};
use crate::deferral::Deferral;
use crate::error::{if_accepted, quoted};
use crate::rdb::{Key, Part, Type};
use crate::rejection::Rejection;
use crate::scan::libraries;
use crate::sink::Sink;
use crate::{Connection, Databases, Error, OnConflict};

/// The default number of databases. Only higher numbers are checked.
const DATABASES_MIN: u32 = 16;
/// No size limit of a target can be set below this.
const SIZE_LIMIT_MIN: usize = 1 << 20;
const KEYS_PER_PIPELINE: usize = 1000;

/// The limits on a request, with their defaults.
const STRING_LIMIT: (&str, usize) = ("proto-max-bulk-len", 512 << 20);
const REQUEST_LIMIT: (&str, usize) = ("client-query-buffer-limit", 1 << 30);

/// A [`Sink`] that fails where the target would.
pub(crate) struct Check<'a> {
    target: Option<&'a mut Connection>,
    is_target_empty: bool,
    on_conflict: OnConflict,
    scratch: State,
    deferral: Deferral,
    /// Whether `scratch` has the target's libraries.
    has_libraries: bool,
    /// Databases that the target is known to have.
    databases: BTreeSet<u32>,
    /// The target's values of [`STRING_LIMIT`] and [`REQUEST_LIMIT`], once they were needed.
    limits: Option<[usize; 2]>,
    /// Keys that have not been looked up in the target yet.
    unchecked: Vec<(u32, Vec<u8>)>,
    keys: Duplicates,
    open: Option<OpenValue>,
}

/// A value that arrives in parts.
struct OpenValue {
    key: Key,
    kind: Type,
    bytes: usize,
    members: Duplicates,
}

/// Finds duplicates of the first [`Duplicates::TRACKED_MAX`] items, by a 64-bit hash.
#[derive(Default)]
struct Duplicates(HashSet<u64>);

impl Duplicates {
    const TRACKED_MAX: usize = 900_000;

    fn is_repeated(&mut self, item: impl Hash) -> bool {
        let hash = hashed(item);
        if self.0.len() < Self::TRACKED_MAX { !self.0.insert(hash) } else { self.0.contains(&hash) }
    }
}

impl<'a> Check<'a> {
    pub(crate) fn new(
        target: Option<&'a mut Connection>,
        is_target_empty: bool,
        on_conflict: OnConflict,
    ) -> Self {
        Check {
            target,
            is_target_empty,
            on_conflict,
            scratch: State::new(Seed([0; 16])),
            deferral: Deferral::default(),
            has_libraries: false,
            databases: BTreeSet::new(),
            limits: None,
            unchecked: Vec::new(),
            keys: Duplicates::default(),
            open: None,
        }
    }

    fn key(&mut self, key: &Key) -> Result<(), Error> {
        self.database(key.db)?;
        if self.on_conflict != OnConflict::Error {
            return Ok(());
        }
        if self.keys.is_repeated((key.db, &key.name)) {
            return Err(Error::Unimportable(format!(
                "key {} would be written to database {} twice; use --on-conflict replace to keep the last value, or \
                 --on-conflict skip to keep the first",
                quoted(&key.name),
                key.db
            )));
        }
        if !self.is_target_empty {
            self.unchecked.push((key.db, key.name.clone()));
        }
        if self.unchecked.len() >= KEYS_PER_PIPELINE { self.finish() } else { Ok(()) }
    }

    fn database(&mut self, db: u32) -> Result<(), Error> {
        if db >= DATABASES_MIN && self.databases.insert(db) {
            require_database(self.target.as_deref_mut(), db)?;
        }
        Ok(())
    }

    /// Checks the size of a string and of the request that carries it.
    fn size(
        &mut self,
        string_bytes: usize,
        request_bytes: usize,
        what: impl Fn() -> String,
    ) -> Result<(), Error> {
        if request_bytes.max(string_bytes) <= SIZE_LIMIT_MIN {
            return Ok(());
        }
        let limits = match self.limits {
            Some(limits) => limits,
            None => [self.limit(STRING_LIMIT)?, self.limit(REQUEST_LIMIT)?],
        };
        self.limits = Some(limits);
        let checks = [(STRING_LIMIT.0, string_bytes, limits[0]), (REQUEST_LIMIT.0, request_bytes, limits[1])];
        match checks.into_iter().find(|(_, bytes, limit)| bytes > limit) {
            None => Ok(()),
            Some((name, bytes, limit)) => Err(Error::Unimportable(format!(
                "{} needs {bytes} bytes, but {name} allows {limit}; raise that setting on the target",
                what()
            ))),
        }
    }

    fn limit(&mut self, (name, default): (&str, usize)) -> Result<usize, Error> {
        let Some(target) = &mut self.target else { return Ok(default) };
        // If the user may not read settings, the target enforces its limit itself.
        let Some(value) = if_accepted(target.setting(name))? else { return Ok(usize::MAX) };
        Ok(value.and_then(|value| value.parse().ok()).unwrap_or(default))
    }

    fn load_target_libraries(&mut self) -> Result<(), Error> {
        let Some(target) = self.target.as_mut().filter(|_| !self.has_libraries) else { return Ok(()) };
        self.has_libraries = true;
        let found = if_accepted(libraries(target))?.unwrap_or_default();
        found.values().for_each(|code| drop(self.run(&[b"FUNCTION", b"LOAD", code])));
        Ok(())
    }

    fn command(&mut self, db: u32, args: &[&[u8]]) -> Result<(), Error> {
        self.database(db)?;
        let sizes = || args.iter().map(|arg| arg.len());
        self.size(sizes().max().unwrap_or(0), sizes().sum(), || request_name(args))?;
        let number = |index: usize| number_at::<u32>(args, index);
        let other_databases = match args[0].to_ascii_uppercase().as_slice() {
            b"FUNCTION" => self.load_target_libraries().map(|()| Vec::new())?,
            b"MOVE" => vec![number(2)],
            b"SWAPDB" => vec![number(1), number(2)],
            b"COPY" => (3..args.len())
                .filter(|i| args[*i].eq_ignore_ascii_case(b"DB"))
                .map(|i| number(i + 1))
                .collect(),
            _ => Vec::new(),
        };
        if other_databases.iter().any(Option::is_some) {
            // The scratch keyspace uses database 0 only.
            return other_databases.into_iter().flatten().try_for_each(|db| self.database(db));
        }
        match self.run(args) {
            Some(text) if !Rejection::of(text.as_bytes()).depends_on_data() => {
                let what = format!("the command {} ({})", request_name(args), text.escape_debug());
                // The reader knows the offset.
                Err(Error::Unsupported { offset: 0, what })
            }
            _ => Ok(()),
        }
    }

    /// Runs a command on the scratch keyspace and empties that again. Returns the text of an error reply.
    fn run(&mut self, args: &[&[u8]]) -> Option<String> {
        let command = match resolve(Args::new(args)) {
            Ok(command) => command,
            Err(error) => return Some(error.to_string()),
        };
        // On an empty keyspace, each of these could allocate 512 MiB.
        let takes_offset =
            ["setbit", "setrange", "bitfield"].iter().any(|name| command.name.eq_ignore_ascii_case(name));
        if !matches!(command.route, Route::Write(_)) || command.runs_script || takes_offset {
            return None;
        }
        let (now, version) = (Millis(1), Version(1));
        let (rng, events) = (&mut Rng::from_u64(0), &mut Events::new(EventClasses::default()));
        let context = WriteContext::new(now, version, rng, events);
        let mut reply = Reply::new(Protocol::Resp2);
        write(&mut self.scratch, context, command, Args::new(args), &mut reply);
        self.scratch.keyspace.flush_all(now, version);
        drop(self.scratch.keyspace.take_garbage());
        reply.as_bytes().strip_prefix(b"-").map(|text| String::from_utf8_lossy(text).trim_end().to_owned())
    }
}

impl Sink for Check<'_> {
    fn restore(&mut self, key: &Key, payload: &[u8]) -> Result<(), Error> {
        self.key(key)?;
        self.size(payload.len(), payload.len(), || format!("key {}", quoted(&key.name)))?;
        let shape = LoadOptions { seed: Seed([0; 16]), settings: &self.scratch.settings };
        rdb::restore(payload, shape).map(drop).map_err(|error| corrupt(key, error))
    }

    fn begin(&mut self, key: &Key, kind: Type) -> Result<(), Error> {
        self.open = Some(OpenValue { key: key.clone(), kind, bytes: 0, members: Duplicates::default() });
        self.key(key)
    }

    fn part(&mut self, part: &Part) -> Result<(), Error> {
        let Some(mut open) = self.open.take() else { return Ok(()) };
        let (members, values): (Vec<&Vec<u8>>, Vec<&Vec<u8>>) = match part {
            Part::Elements(elements) if open.kind == Type::Set => (elements.iter().collect(), Vec::new()),
            Part::Elements(elements) => (Vec::new(), elements.iter().collect()),
            Part::Pairs(pairs) => pairs.iter().map(|(field, value)| (field, value)).unzip(),
            Part::Scores(scores) => (scores.iter().map(|(member, _)| member).collect(), Vec::new()),
            Part::Expiries(_) => (Vec::new(), Vec::new()),
        };
        if let Some(member) = members.iter().find(|member| open.members.is_repeated(member)) {
            return Err(corrupt(&open.key, format!("{} occurs twice", quoted(member))));
        }
        let sizes = || members.iter().chain(&values).map(|bytes| bytes.len());
        open.bytes += sizes().sum::<usize>();
        let string_bytes = if open.kind == Type::String { open.bytes } else { sizes().max().unwrap_or(0) };
        self.size(string_bytes, sizes().sum(), || format!("key {}", quoted(&open.key.name)))?;
        self.open = Some(open);
        Ok(())
    }

    fn complete(&mut self) -> Result<(), Error> {
        self.open = None;
        Ok(())
    }

    fn function(&mut self, code: &[u8]) -> Result<(), Error> {
        self.load_target_libraries()?;
        let Some(text) = self.run(&self.on_conflict.function_load(code)) else { return Ok(()) };
        let library = format!(
            "the function library {}",
            quoted(code.split(|byte| *byte == b'\n').next().unwrap_or(code))
        );
        match (Rejection::of(text.as_bytes()), self.on_conflict) {
            (Rejection::LibraryExists, OnConflict::Skip) => Ok(()),
            (Rejection::LibraryExists, OnConflict::Error) => Err(Error::Conflict(library)),
            _ => Err(Error::Unimportable(format!(
                "cannot load {library}: {}; keep this file as a copy, fix or delete the library on the source, and \
                 save a new file",
                text.escape_debug()
            ))),
        }
    }

    fn replay(&mut self, commands: &[(u32, Vec<Vec<u8>>)]) -> Result<(), Error> {
        match self.on_conflict {
            OnConflict::Error if !self.is_target_empty => {
                let what = "the target is not empty, and the commands of an AOF would modify its keys; save it with \
                            quorate backup, and then empty the target, or use --on-conflict replace to replay them on top of \
                            the existing data, where commands such as INCR and RPUSH add to the existing values";
                return Err(Error::NotEmpty(what.into()));
            }
            OnConflict::Skip => {
                let what = "--on-conflict skip cannot be used with an AOF, which holds commands and not keys; import an \
                            RDB file instead";
                return Err(Error::Usage(what.into()));
            }
            _ => {}
        }
        for (db, args) in commands {
            let rewritten = self.deferral.rewrite(&slices(args));
            self.command(*db, &slices(rewritten.as_ref().unwrap_or(args)))?;
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), Error> {
        let keys = std::mem::take(&mut self.unchecked);
        let Some(target) = &mut self.target else { return Ok(()) };
        for keys in keys.chunk_by(|a, b| a.0 == b.0) {
            target.select(keys[0].0)?;
            keys.iter().try_for_each(|(_, key)| target.queue(&[b"EXISTS", key]))?;
            target.flush()?;
            for (db, key) in keys {
                if target.receive_checked(|| format!("EXISTS {}", quoted(key)))?.as_integer() == Some(1) {
                    return Err(Error::Conflict(format!("key {} in database {db}", quoted(key))));
                }
            }
        }
        Ok(())
    }
}

/// Fails unless the target has every database that a running source's keys go to. A source that hides them passes.
pub(crate) fn require_databases(
    source: &mut Connection,
    target: &mut Connection,
    databases: &Databases,
) -> Result<(), Error> {
    let found = if_accepted(source.databases())?.unwrap_or_default();
    let mut needed =
        found.into_iter().filter_map(|(db, _)| databases.to(db)).filter(|db| *db >= DATABASES_MIN);
    needed.try_for_each(|db| require_database(Some(&mut *target), db))
}

fn require_database(target: Option<&mut Connection>, db: u32) -> Result<(), Error> {
    let cause = match target.map(|target| target.call(&[b"SELECT", db.to_string().as_bytes()])) {
        Some(Err(error @ Error::Rejected { .. })) if !error.is_transient() => error.to_string(),
        Some(reply) => return reply.map(drop),
        None => format!("a cluster has {DATABASES_MIN} databases by default, and no target was checked"),
    };
    Err(Error::Unimportable(format!(
        "cannot import into database {db}: {cause}. Choose another one with --db FROM=TO, or run `CONFIG SET databases \
         {}` on the target",
        u64::from(db) + 1
    )))
}

fn corrupt(key: &Key, cause: impl std::fmt::Display) -> Error {
    Error::Corrupt {
        offset: key.offset,
        what: format!("corrupt value of key {}: {cause}", quoted(&key.name)),
    }
}

#[cfg(test)]
mod tests;

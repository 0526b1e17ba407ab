//! Writes values and commands to the target through a pipeline, and checks every reply.
//!
//! Invariants: at most [`WINDOW_BYTES`] and [`WINDOW_REQUESTS`] are in flight; a large value is staged under a
//! temporary key and renamed atomically, so a partial value is never visible or mistaken for a complete one.

use std::collections::VecDeque;

use quorate_resp::Value;

use crate::connection::{request_name, slices};
use crate::deferral::{Deferral, Scope};
use crate::error::quoted;
use crate::rdb::{Key, Part, Type};
use crate::rejection::Rejection;
use crate::sink::Sink;
use crate::{Address, Connection, Error};

const WINDOW_BYTES: usize = 4 << 20;
const WINDOW_REQUESTS: usize = 2048;
/// A larger transaction of an AOF is sent as single commands, because it could exceed the target's limit of 1 MiB or more.
const TRANSACTION_BYTES_MAX: usize = 512 << 10;
/// An upper bound on what the target counts for an argument besides its bytes.
const ARG_OVERHEAD_BYTES: usize = 96;
/// The prefix of the temporary key under which a large value is staged.
const STAGING_PREFIX: &[u8] = b"quorate:import:";

/// What to do about a key that already exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnConflict {
    /// Fail.
    #[default]
    Error,
    /// Overwrite it.
    Replace,
    /// Keep it.
    Skip,
}

impl OnConflict {
    /// The command that loads a function library.
    pub(crate) fn function_load(self, code: &[u8]) -> Vec<&[u8]> {
        match self {
            OnConflict::Replace => vec![b"FUNCTION", b"LOAD", b"REPLACE", code],
            _ => vec![b"FUNCTION", b"LOAD", code],
        }
    }
}

/// The expected reply to a request in flight.
enum Expected {
    /// The reply to `RESTORE`: `OK`, or `BUSYKEY`.
    Restored(Vec<u8>),
    /// The reply to `RENAMENX` of a staged value, which may have expired.
    Renamed(Vec<u8>),
    /// Anything but an error.
    Done(String),
    /// The reply to a command of an AOF.
    Replayed(String),
    /// The replies of a transaction's commands, of which some may be errors that the source had too.
    Transaction,
}

/// The server that data is written to.
pub struct Target {
    connection: Connection,
    on_conflict: OnConflict,
    db: u32,
    in_flight: VecDeque<(Expected, usize)>,
    in_flight_bytes: usize,
    skipped: u64,
    /// The key whose value is being staged, unless it is skipped.
    staging: Option<(Key, Type)>,
    addresses: Vec<Address>,
    /// Present while expiries are deferred.
    deferral: Option<Deferral>,
    /// Present if commands of an AOF may fail on the data that they find.
    failures: Option<Failures>,
}

/// Commands of an AOF that failed in a way that Redis ignores.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    pub(crate) first: Option<Error>,
}

impl Target {
    /// Connects to the first reachable address. All must be nodes of one cluster.
    ///
    /// # Errors
    /// No node accepts the connection.
    pub fn open(addresses: &[Address], on_conflict: OnConflict) -> Result<Target, Error> {
        Ok(Target {
            connection: Connection::open_any(addresses)?,
            on_conflict,
            db: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            skipped: 0,
            staging: None,
            addresses: addresses.to_vec(),
            deferral: None,
            failures: None,
        })
    }

    /// The nodes of the cluster.
    pub(crate) fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Defers all expiries that are written from now on.
    pub(crate) fn defer_expiries(&mut self) -> Result<(), Error> {
        self.deferral = Some(Deferral::load(self.connection()?)?);
        Ok(())
    }

    /// Stops deferring expiries, and returns what is needed to restore them.
    pub(crate) fn take_deferral(&mut self) -> Deferral {
        self.deferral.take().unwrap_or_default()
    }

    /// Counts commands of an AOF that fail on the data, instead of stopping at the first.
    pub(crate) fn tolerate_failures(&mut self) {
        self.failures = Some(Failures::default());
    }

    /// Waits for all outstanding replies and ignores them.
    pub(crate) fn drain(&mut self) {
        while self.finish().is_err_and(|error| !matches!(error, Error::Lost { .. } | Error::Protocol { .. }))
        {
        }
    }

    /// The failures that were counted.
    pub(crate) fn take_failures(&mut self) -> Failures {
        self.failures.take().unwrap_or_default()
    }

    /// Returns the number of existing keys that were kept.
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    /// Returns the policy for existing keys.
    pub fn on_conflict(&self) -> OnConflict {
        self.on_conflict
    }

    /// Waits for all outstanding replies and returns the connection.
    ///
    /// # Errors
    /// The connection broke, or the server rejected an earlier request.
    pub(crate) fn connection(&mut self) -> Result<&mut Connection, Error> {
        self.finish()?;
        // The caller may choose another database.
        self.db = u32::MAX;
        Ok(&mut self.connection)
    }

    /// Returns the connection, without waiting for outstanding replies.
    pub(crate) fn into_connection(self) -> Connection {
        self.connection
    }

    /// Restores a value and then sets its expiry, because `RESTORE` takes an absolute time only since Redis 5.0.
    pub(crate) fn restore_and_expire(&mut self, key: &Key, payload: &[u8]) -> Result<(), Error> {
        self.select(key.db)?;
        self.send(&[b"RESTORE", &key.name, b"0", payload], Expected::Restored(key.name.clone()))?;
        key.expires.map_or(Ok(()), |at| self.command(&[b"PEXPIREAT", &key.name, at.to_string().as_bytes()]))
    }

    /// The expiry to write for one of the source.
    fn expiry(&mut self, scope: Scope, at: i64) -> i64 {
        // `RESTORE` takes 0 for no expiry.
        let at = at.max(1);
        self.deferral.as_mut().map_or(at, |deferral| deferral.defer(scope, at))
    }

    /// Updates the marker of deferred expiries, and returns to the current database.
    fn save_marker(&mut self) -> Result<(), Error> {
        let Some(update) = self.deferral.as_mut().and_then(Deferral::take_marker_update) else {
            return Ok(());
        };
        let db = self.db;
        self.select(0)?;
        self.command(&slices(&update))?;
        self.select(db)
    }

    fn command(&mut self, args: &[&[u8]]) -> Result<(), Error> {
        self.send(args, Expected::Done(request_name(args)))
    }

    fn select(&mut self, db: u32) -> Result<(), Error> {
        if self.db == db {
            return Ok(());
        }
        self.db = db;
        self.command(&[b"SELECT", db.to_string().as_bytes()])
    }

    fn send(&mut self, args: &[&[u8]], expected: Expected) -> Result<(), Error> {
        let bytes: usize = args.iter().map(|arg| arg.len() + 16).sum();
        while !self.in_flight.is_empty()
            && (self.in_flight.len() >= WINDOW_REQUESTS || self.in_flight_bytes + bytes > WINDOW_BYTES)
        {
            self.connection.flush()?;
            self.check_next_reply()?;
        }
        self.connection.queue(args)?;
        self.in_flight.push_back((expected, bytes));
        self.in_flight_bytes += bytes;
        Ok(())
    }

    /// Reads and checks the next reply.
    fn check_next_reply(&mut self) -> Result<(), Error> {
        let Some((expected, bytes)) = self.in_flight.pop_front() else { return Ok(()) };
        self.in_flight_bytes -= bytes;
        let reply = self.connection.receive()?;
        let rejection = reply.as_error().map(Rejection::of);
        match expected {
            Expected::Restored(key) if rejection == Some(Rejection::KeyExists) => self.conflict(&key),
            Expected::Restored(key) => {
                self.connection.checked(reply, || format!("RESTORE {}", quoted(&key))).map(drop)
            }
            Expected::Renamed(key) if reply.as_integer() == Some(0) => self.conflict(&key),
            // It has expired meanwhile.
            Expected::Renamed(_) if rejection == Some(Rejection::NoKey) => Ok(()),
            Expected::Renamed(key) => {
                self.connection.checked(reply, || format!("RENAMENX {}", quoted(&key))).map(drop)
            }
            Expected::Done(request) => self.connection.checked(reply, || request).map(drop),
            Expected::Replayed(request) => self.replayed(reply, &request),
            Expected::Transaction => match reply {
                Value::Array(replies) => replies
                    .into_iter()
                    .try_for_each(|reply| self.replayed(reply, "a command in a transaction")),
                reply => self.connection.checked(reply, || "EXEC".into()).map(drop),
            },
        }
    }

    fn replayed(&mut self, reply: Value, request: &str) -> Result<(), Error> {
        let Err(error) = self.connection.checked(reply, || request.to_owned()) else { return Ok(()) };
        match &mut self.failures {
            Some(failures) if error.rejection().is_some_and(Rejection::depends_on_data) => {
                failures.count += 1;
                failures.first.get_or_insert(error);
                Ok(())
            }
            _ => Err(error),
        }
    }

    fn conflict(&mut self, key: &[u8]) -> Result<(), Error> {
        if self.on_conflict == OnConflict::Error {
            return Err(Error::Conflict(format!("key {}", quoted(key))));
        }
        self.skipped += 1;
        Ok(())
    }
}

impl Sink for Target {
    fn restore(&mut self, key: &Key, payload: &[u8]) -> Result<(), Error> {
        self.select(key.db)?;
        let expires = key.expires.map_or(0, |at| self.expiry(Scope::Key, at)).to_string();
        let deferred = self.deferral.as_mut().and_then(|deferral| deferral.defer_payload(payload));
        let payload = deferred.as_deref().unwrap_or(payload);
        self.save_marker()?;
        let mut args: Vec<&[u8]> = vec![b"RESTORE", &key.name, expires.as_bytes(), payload, b"ABSTTL"];
        if self.on_conflict == OnConflict::Replace {
            args.push(b"REPLACE");
        }
        let number = key
            .idle_seconds
            .or(key.frequency.map(u64::from))
            .map(|number| number.min(u32::MAX.into()).to_string());
        if let Some(number) = &number {
            args.push(if key.idle_seconds.is_some() { b"IDLETIME" } else { b"FREQ" });
            args.push(number.as_bytes());
        }
        self.send(&args, Expected::Restored(key.name.clone()))
    }

    fn begin(&mut self, key: &Key, kind: Type) -> Result<(), Error> {
        self.select(key.db)?;
        self.finish()?;
        let exists = self.connection.call(&[b"EXISTS", &key.name])?.as_integer() == Some(1);
        self.staging = None;
        match self.on_conflict {
            OnConflict::Error if exists => return Err(Error::Conflict(format!("key {}", quoted(&key.name)))),
            OnConflict::Skip if exists => {
                self.skipped += 1;
                return Ok(());
            }
            _ => {}
        }
        self.staging = Some((key.clone(), kind));
        // Delete any leftover of an earlier run.
        self.command(&[b"DEL", &staging_key(&key.name)])
    }

    fn part(&mut self, part: &Part) -> Result<(), Error> {
        let Some((key, kind)) = &self.staging else { return Ok(()) };
        let name = staging_key(&key.name);
        let mut texts = Vec::new();
        let mut args: Vec<&[u8]> = vec![b"", &name];
        args[0] = match kind {
            Type::String => b"APPEND",
            Type::List => b"RPUSH",
            Type::Set => b"SADD",
            Type::Hash => b"HSET",
            Type::SortedSet => b"ZADD",
        };
        match part {
            Part::Elements(elements) if *kind == Type::String => {
                for piece in elements {
                    self.command(&[b"APPEND", &name, piece])?;
                }
                return Ok(());
            }
            Part::Elements(elements) => args.extend(elements.iter().map(Vec::as_slice)),
            Part::Pairs(pairs) => {
                args.extend(pairs.iter().flat_map(|(field, value)| [field.as_slice(), value.as_slice()]));
            }
            Part::Expiries(expiries) => {
                let mut expiries: Vec<(i64, &[u8])> = expiries
                    .iter()
                    .map(|(field, at)| (self.expiry(Scope::Field, *at), field.as_slice()))
                    .collect();
                self.save_marker()?;
                expiries.sort_unstable();
                for together in expiries.chunk_by(|(a, _), (b, _)| a == b) {
                    let (at, count) = (together[0].0.to_string(), together.len().to_string());
                    let mut args: Vec<&[u8]> =
                        vec![b"HPEXPIREAT", &name, at.as_bytes(), b"FIELDS", count.as_bytes()];
                    args.extend(together.iter().map(|(_, field)| *field));
                    self.command(&args)?;
                }
                return Ok(());
            }
            Part::Scores(scores) => {
                texts.extend(scores.iter().map(|(_, score)| score.to_string().into_bytes()));
                let pairs = scores.iter().zip(&texts);
                args.extend(pairs.flat_map(|((member, _), score)| [score.as_slice(), member.as_slice()]));
            }
        }
        self.command(&args)
    }

    fn complete(&mut self) -> Result<(), Error> {
        let Some((key, _)) = self.staging.take() else { return Ok(()) };
        let name = staging_key(&key.name);
        if let Some(expires) = key.expires {
            let expires = self.expiry(Scope::Key, expires).to_string();
            self.save_marker()?;
            self.command(&[b"PEXPIREAT", &name, expires.as_bytes()])?;
        }
        if self.on_conflict == OnConflict::Replace {
            // Delete the old value even if the new one has expired.
            self.command(&[b"UNLINK", &key.name])?;
        }
        self.send(&[b"RENAMENX", &name, &key.name], Expected::Renamed(key.name.clone()))
    }

    fn function(&mut self, code: &[u8]) -> Result<(), Error> {
        self.finish()?;
        match self.connection.call(&self.on_conflict.function_load(code)) {
            Err(error)
                if self.on_conflict == OnConflict::Skip
                    && error.rejection() == Some(Rejection::LibraryExists) =>
            {
                self.skipped += 1;
                Ok(())
            }
            result => result.map(drop),
        }
    }

    fn finish(&mut self) -> Result<(), Error> {
        self.connection.flush()?;
        while !self.in_flight.is_empty() {
            self.check_next_reply()?;
        }
        Ok(())
    }

    fn replay(&mut self, commands: &[(u32, Vec<Vec<u8>>)]) -> Result<(), Error> {
        let bytes: usize =
            commands.iter().flat_map(|(_, args)| args).map(|arg| arg.len() + ARG_OVERHEAD_BYTES).sum();
        let is_transaction = commands.len() > 1 && bytes <= TRANSACTION_BYTES_MAX;
        if is_transaction {
            self.select(commands[0].0)?;
            self.command(&[b"MULTI"])?;
        }
        for (db, args) in commands {
            self.select(*db)?;
            let rewritten = self.deferral.as_mut().and_then(|deferral| deferral.rewrite(&slices(args)));
            let args = slices(rewritten.as_ref().unwrap_or(args));
            self.send(&args, Expected::Replayed(request_name(&args)))?;
        }
        if is_transaction {
            self.send(&[b"EXEC"], Expected::Transaction)?;
        }
        self.save_marker()
    }
}

/// Returns the temporary key under which a large value is staged.
pub(crate) fn staging_key(key: &[u8]) -> Vec<u8> {
    [STAGING_PREFIX, key].concat()
}

//! Keys that are excluded from the replication stream because an unsupported command touched them.
//!
//! ```text
//! SET k 1 · NEW.COMMAND k · APPEND k 2 · RENAME k l · SET m 3         the stream
//! SET k 1                                             SET m 3         applied to the target
//!           k ─ excluded ────────────── l ─ excluded ─►               at the cutover: k and l are copied from the source
//! ```
//!
//! The effect of such a command cannot be replayed. Nor can the key be copied right away: the source's current value
//! already includes later commands of the stream, which would then take effect twice. So the key is excluded from that
//! point on, and so is every key that a later command names together with it, since data may flow between them. At the
//! cutover (`cut_over`) the source is paused and its whole stream is applied; then each excluded key is copied. Every
//! key is thus either the result of all commands of the stream, each applied once, or a copy of the same final state.
//!
//! Invariants: the target stores the excluded keys, each atomically with the position after the command that excluded
//! it, so a resumed import excludes them too. They stay excluded until the cutover is complete, because a failed
//! cutover resumes the stream.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use quorate_commands::{Args, keys, resolve};
use quorate_resp::Request;

use super::LiveOptions;
use super::apply::{Batch, PROGRESS_KEY, is_removal};
use super::types::is_unsupported;
use crate::connection::{number_at, request_name};
use crate::error::quoted;
use crate::rejection::Rejection;
use crate::scan::copy_keys;
use crate::{Address, Connection, Databases, Error, Event, Observer};

/// The set in which the target stores them. Its name starts with [`PROGRESS_KEY`], so comparisons skip it.
pub(super) const EXCLUDED_SET_KEY: &[u8] = b"quorate:import:progress:aside";
const EXCLUDED_KEYS_MAX: usize = 1_000_000;

/// A key with its database in the source.
type Key = (u32, Vec<u8>);

/// Tracks the excluded keys.
pub(super) struct ExcludedKeys {
    source: Address,
    keys: BTreeSet<Key>,
    /// Pending updates of the target's set.
    pending_updates: Vec<Request>,
    /// Commands and types for which a warning was shown.
    warned: HashSet<String>,
    /// Writes skipped since the last `take_skipped_writes`.
    skipped_writes: u64,
    /// A connection to the source, for `COMMAND GETKEYS` and `TYPE`.
    control: Option<Connection>,
}

impl ExcludedKeys {
    pub(super) fn new(source: &Address) -> ExcludedKeys {
        ExcludedKeys {
            source: source.clone(),
            keys: BTreeSet::new(),
            pending_updates: Vec::new(),
            warned: HashSet::new(),
            skipped_writes: 0,
            control: None,
        }
    }

    /// Loads the set that an earlier connection stored in the target.
    pub(super) fn load(&mut self, target: &mut Connection) -> Result<(), Error> {
        target.select(0)?;
        let reply = target.call(&[b"SMEMBERS", EXCLUDED_SET_KEY])?;
        let found = reply.as_array().unwrap_or_default().iter().filter_map(|key| {
            let text = key.as_bytes()?;
            let end = text.iter().position(|byte| *byte == b' ')?;
            Some((std::str::from_utf8(&text[..end]).ok()?.parse().ok()?, text[end + 1..].to_vec()))
        });
        self.keys = found.collect();
        Ok(())
    }

    /// Returns the command if it is to be applied. Otherwise excludes its keys.
    pub(super) fn filter(
        &mut self,
        db: u32,
        request: Request,
        databases: &Databases,
        observer: &mut dyn Observer,
    ) -> Result<Option<Request>, Error> {
        let args: Vec<&[u8]> = request.args().collect();
        let is_known = resolve(Args::new(&args)).is_ok();
        if is_known && self.keys.is_empty() {
            return Ok(Some(request));
        }
        let touched = if is_known {
            if self.apply_flush_or_swap(db, &args) {
                return Ok(Some(request));
            }
            let touched = keys_of(db, &args);
            // It may read keys that it does not name.
            let is_sort = args[0].eq_ignore_ascii_case(b"SORT");
            if !is_sort && !touched.iter().any(|key| self.keys.contains(key)) {
                return Ok(Some(request));
            }
            touched
        } else if databases.to(db).is_none() {
            return Ok(None);
        } else {
            self.query_keys(db, &args, observer)?
        };
        self.skipped_writes += u64::from(!is_removal(&request));
        for key in touched {
            if !self.keys.contains(&key) {
                self.pending_updates.push(Request::from_args([b"SADD", EXCLUDED_SET_KEY, &set_member(&key)]));
                self.keys.insert(key);
            }
        }
        if self.keys.len() > EXCLUDED_KEYS_MAX {
            return Err(Error::Diverged(format!(
                "unsupported commands have modified more than {EXCLUDED_KEYS_MAX} keys; use --by-scan instead"
            )));
        }
        Ok(None)
    }

    /// Returns the number of writes skipped since the last call. They show that the source is still being written.
    pub(super) fn take_skipped_writes(&mut self) -> u64 {
        std::mem::take(&mut self.skipped_writes)
    }

    /// Appends the pending updates to the batch, after the command that caused them.
    pub(super) fn push_updates(&mut self, batch: &mut Batch) {
        self.pending_updates.drain(..).for_each(|request| batch.push(0, request));
    }

    /// Handles a flush or swap of databases, and returns whether the command is one. A flushed database has no
    /// differing keys. The target's set may be flushed or moved too, so it is rewritten.
    fn apply_flush_or_swap(&mut self, db: u32, args: &[&[u8]]) -> bool {
        let number = |i: usize| number_at::<u32>(args, i);
        match args[0].to_ascii_uppercase().as_slice() {
            b"FLUSHALL" => self.keys.clear(),
            b"FLUSHDB" => self.keys.retain(|(of, _)| *of != db),
            b"SWAPDB" => {
                let (one, other) = (number(1), number(2));
                let swapped = |db: u32| match Some(db) {
                    db if db == one => other,
                    db if db == other => one,
                    db => db,
                };
                let keys = std::mem::take(&mut self.keys).into_iter();
                self.keys = keys.map(|(db, key)| (swapped(db).unwrap_or(db), key)).collect();
            }
            _ => return false,
        }
        self.pending_updates = vec![Request::from_args([b"DEL", EXCLUDED_SET_KEY])];
        let keys =
            self.keys.iter().map(|key| Request::from_args([b"SADD", EXCLUDED_SET_KEY, &set_member(key)]));
        self.pending_updates.extend(keys);
        true
    }

    /// Queries the source for the keys of an unsupported command.
    fn query_keys(
        &mut self,
        db: u32,
        args: &[&[u8]],
        observer: &mut dyn Observer,
    ) -> Result<Vec<Key>, Error> {
        let name = String::from_utf8_lossy(args[0]).into_owned();
        let request = [&[&b"COMMAND"[..], b"GETKEYS"], args].concat();
        let found = match self.call(&request) {
            Ok(reply) => {
                let keys = reply.as_array().unwrap_or_default().iter();
                keys.filter_map(|key| Some((db, key.as_bytes()?.to_vec()))).collect()
            }
            Err(error) if error.rejection() == Some(Rejection::TouchesNoKey) => Vec::new(),
            Err(Error::Rejected { text, .. }) => {
                return Err(Error::Diverged(format!(
                    "the source ran the unsupported command {}, and COMMAND GETKEYS failed for it ({text}); use \
                     --by-scan instead",
                    request_name(args)
                )));
            }
            Err(error) => return Err(error),
        };
        if self.warned.insert(name.clone()) {
            let then = match found.is_empty() {
                true => "it has no keys and is skipped",
                false => "its keys will be copied at the cutover",
            };
            observer.event(Event::Warning(format!("the source ran the unsupported command {name}: {then}")));
        }
        for (_, key) in &found {
            if let Some(kind) = self.unsupported_type(db, key)?
                && self.warned.insert(kind.clone())
            {
                let what = format!(
                    "key {} now has the type {kind}, which cannot be imported; the cutover fails while such keys \
                     exist, unless --skip-unsupported is given",
                    quoted(key)
                );
                observer.event(Event::Warning(what));
            }
        }
        Ok(found)
    }

    /// Returns the key's type in the source, if Quorate does not support it.
    fn unsupported_type(&mut self, db: u32, key: &[u8]) -> Result<Option<String>, Error> {
        self.call(&[b"SELECT", db.to_string().as_bytes()])?;
        let kind = self.call(&[b"TYPE", key])?.as_str().unwrap_or_default().to_owned();
        Ok(Some(kind).filter(|kind| is_unsupported(kind.as_bytes())))
    }

    /// Sends a request to the source, reconnecting if the idle connection was closed.
    fn call(&mut self, args: &[&[u8]]) -> Result<quorate_resp::Value, Error> {
        if let Some(control) = &mut self.control {
            match control.call(args) {
                Err(error) if error.is_broken_connection() => {}
                result => return result,
            }
        }
        self.control.insert(Connection::open(&self.source)?).call(args)
    }

    /// Copies the excluded keys from the source, which must be paused.
    pub(super) fn copy(
        &mut self,
        options: &LiveOptions,
        target: &mut Connection,
        on_batch: impl FnMut() -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let mut keys: BTreeMap<u32, Vec<Vec<u8>>> = BTreeMap::new();
        for (db, key) in self.keys.clone() {
            let Some(to) = options.databases.to(db) else { continue };
            if options.skip_unsupported && self.unsupported_type(db, &key)?.is_some() {
                // The target may still hold an earlier value.
                target.select(to)?;
                target.call(&[b"DEL", &key])?;
            } else {
                keys.entry(db).or_default().push(key);
            }
        }
        if keys.is_empty() {
            return Ok(0);
        }
        copy_keys(&options.source, &options.targets, PROGRESS_KEY, &options.databases, keys, on_batch)
    }
}

fn set_member((db, key): &Key) -> Vec<u8> {
    [db.to_string().as_bytes(), b" ", key].concat()
}

/// Returns the keys of a supported command, in each database that it names.
fn keys_of(db: u32, args: &[&[u8]]) -> Vec<Key> {
    let Ok(command) = resolve(Args::new(args)) else { return Vec::new() };
    let found = keys(command, Args::new(args)).unwrap_or_default();
    let number = |i: usize| number_at::<u32>(args, i);
    let there = match args[0].to_ascii_uppercase().as_slice() {
        b"MOVE" => number(2),
        b"COPY" => {
            let option = args.iter().skip(3).position(|arg| arg.eq_ignore_ascii_case(b"DB"));
            option.and_then(|option| number(option + 4))
        }
        _ => None,
    };
    let dbs = [Some(db), there.filter(|there| *there != db)];
    let keys = found.iter().map(|position| args[position.index].to_vec());
    keys.flat_map(|key| dbs.into_iter().flatten().map(move |db| (db, key.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{Fake, Recorder, bulks};

    /// Returns the applied commands and the warnings for a stream. `NEW` is an unsupported command.
    fn applied(stream: &[&str]) -> (Vec<String>, Vec<String>) {
        let source = Fake::start(|request| match request {
            "COMMAND GETKEYS NEW" => "-ERR The command has no key arguments\r\n".into(),
            "TYPE v" => "+vectorset\r\n".into(),
            _ if request.starts_with("TYPE") => "+string\r\n".into(),
            _ if request.starts_with("COMMAND GETKEYS NEW ") => {
                bulks(&[&request["COMMAND GETKEYS NEW ".len()..]])
            }
            _ => "+OK\r\n".into(),
        });
        let mut excluded = ExcludedKeys::new(&source.address);
        let (mut warnings, mut applied) = (Recorder(Vec::new()), Vec::new());
        let line =
            |request: &Request| request.args().map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ");
        for command in stream {
            let (db, command) = command.split_once(": ").expect("a database and a command");
            let request = Request::from_args(command.split(' '));
            let db = db.parse().expect("a database");
            let passed = excluded.filter(db, request, &Databases::default(), &mut warnings).expect("a reply");
            applied.extend(passed.iter().map(line));
            applied.extend(excluded.pending_updates.drain(..).map(|request| line(&request)));
        }
        (applied, warnings.0)
    }

    #[test]
    fn key_touched_by_an_unsupported_command_is_excluded() {
        const LIST: &str = "quorate:import:progress:aside";
        let sadd = |key: &str| format!("SADD {LIST} {key}");
        let (sent, warnings) = applied(&[
            "0: SET k 1",
            "0: NEW k",
            "0: APPEND k 2",
            "1: APPEND k 2",
            "0: RENAME k l",
            "0: DEL l",
            "0: SET m 3",
            "0: MOVE l 2",
            "2: INCR l",
            "0: NEW k",
        ]);
        let expected =
            ["SET k 1".into(), sadd("0 k"), "APPEND k 2".into(), sadd("0 l"), "SET m 3".into(), sadd("2 l")];
        assert_eq!(sent, expected);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
    }

    #[test]
    fn flush_clears_exclusions_and_swap_moves_them() {
        const DEL: &str = "DEL quorate:import:progress:aside";
        let sadd = |key: &str| format!("SADD quorate:import:progress:aside {key}");
        let (sent, _) = applied(&[
            "0: NEW a",
            "1: NEW b",
            "3: SWAPDB 1 2",
            "2: SET b 1",
            "0: FLUSHDB",
            "0: SET a 1",
            "5: FLUSHALL",
            "2: SET b 2",
        ]);
        let expected = [
            sadd("0 a"),
            sadd("1 b"),
            "SWAPDB 1 2".into(),
            DEL.into(),
            sadd("0 a"),
            sadd("2 b"),
            "FLUSHDB".into(),
            DEL.into(),
            sadd("2 b"),
            "SET a 1".into(),
            "FLUSHALL".into(),
            DEL.into(),
            "SET b 2".into(),
        ];
        assert_eq!(sent, expected);
    }

    #[test]
    fn unsupported_type_gets_a_warning() {
        let (sent, warnings) = applied(&["0: NEW", "0: NEW v", "0: NEW v"]);
        assert_eq!(sent, ["SADD quorate:import:progress:aside 0 v"]);
        assert!(
            warnings.len() == 2 && warnings[0].contains("has no keys") && warnings[1].contains("vectorset"),
            "{warnings:?}"
        );
    }
}

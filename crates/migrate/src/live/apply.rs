//! Applies the replication stream to the target in batches, each command exactly once.
//!
//! ```text
//! MULTI · SELECT db · commands · SELECT 0 · SET quorate:import:progress "id offset db" · EXEC · WATCH quorate:import:progress
//! ```
//!
//! A batch and its end position take effect atomically, so after a lost connection or a restart the import reads its
//! position from the target. A batch whose connection broke may still take effect later. The import therefore first
//! rewrites the watched progress key, after which that batch has either taken effect or never will.
//! Invariants: a transaction of the source is never split across batches; a connection watches the progress key before
//! a batch is sent on it.

use std::time::{Duration, Instant};

use quorate_resp::{Request, Value};

use super::excluded::{EXCLUDED_SET_KEY, ExcludedKeys};
use super::large::{LargeString, is_staged_rename};
use super::link::Position;
use crate::connection::{RECONNECT_TIMEOUT, request_name};
use crate::databases::Mapped;
use crate::deferral::{Deferral, MARKER_KEY};
use crate::rejection::Rejection;
use crate::{Address, Connection, Databases, Error, Event, Observer};

/// The key in which the target stores the replication position.
pub(crate) const PROGRESS_KEY: &[u8] = b"quorate:import:progress";
/// A batch is sent once it reaches either size.
const BATCH_BYTES: usize = 512 * 1024;
const BATCH_COMMANDS: usize = 1000;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// Attempts per batch, in case the target accepts connections but fails on this batch every time.
const TRIES_MAX: usize = 10;
/// Attempts to rewrite the progress key. A late batch can abort one, and each lost connection leaves at most one such
/// batch.
const SETTLE_TRIES_MAX: usize = 10;

/// Commands that take effect together.
#[derive(Default)]
pub(super) struct Batch {
    commands: Vec<(u32, Request)>,
    bytes: usize,
    /// Whether a transaction of the source is open.
    in_transaction: bool,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Whether the batch ends outside a transaction, so that it may be sent.
    pub(super) fn is_whole(&self) -> bool {
        !self.in_transaction
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_whole() && (self.bytes >= BATCH_BYTES || self.commands.len() >= BATCH_COMMANDS)
    }

    /// Adds a command for target database `db`.
    pub(super) fn push(&mut self, db: u32, request: Request) {
        self.bytes += request.frame_bytes();
        // End the batch here, so that a later large string can be staged, unless both are in one transaction.
        if affects_whole_database(&request) {
            self.bytes = self.bytes.max(BATCH_BYTES);
        }
        self.commands.push((db, request));
    }

    pub(super) fn set_in_transaction(&mut self, is_open: bool) {
        self.in_transaction = is_open;
    }
}

/// Whether a command deletes keys. A source sends these for expired keys.
pub(super) fn is_removal(request: &Request) -> bool {
    [&b"DEL"[..], b"UNLINK"].iter().any(|name| request.arg(0).eq_ignore_ascii_case(name))
}

/// Whether a command deletes or moves whole databases, including any staged strings.
fn affects_whole_database(request: &Request) -> bool {
    let names = [&b"FLUSHALL"[..], b"FLUSHDB", b"SWAPDB"];
    names.iter().any(|name| request.arg(0).eq_ignore_ascii_case(name))
}

/// Applies the stream to the target.
pub(super) struct Applier {
    addresses: Vec<Address>,
    pub(super) connection: Connection,
    /// The position up to which everything has taken effect.
    pub(super) applied: Position,
    pub(super) commands: u64,
    /// Commands other than deletions. A source that accepts no writes still deletes expired keys.
    pub(super) writes: u64,
    /// Commands that failed because their key was missing.
    missed: u64,
    /// Keys that are copied at the cut-over.
    pub(super) excluded: ExcludedKeys,
    /// Keeps keys from expiring before the source deletes them.
    pub(super) deferral: Deferral,
}

impl Applier {
    pub(super) fn new(
        addresses: Vec<Address>,
        source: &Address,
        connection: Connection,
        applied: Position,
        deferral: Deferral,
    ) -> Applier {
        let excluded = ExcludedKeys::new(source);
        Applier { addresses, connection, applied, commands: 0, writes: 0, missed: 0, excluded, deferral }
    }

    /// Advances the position past commands that change nothing.
    pub(super) fn skip_to(&mut self, position: &Position) {
        self.applied = position.clone();
    }

    /// Returns the position at which to resume on a new connection, or `None` if the target has lost its progress key.
    pub(super) fn settle(&self, target: &mut Connection) -> Result<Option<Position>, Error> {
        let settled = settle_progress(target)?;
        // An in-flight batch may have taken effect. Otherwise the target's position may lag ours, because commands that
        // change nothing do not update it.
        Ok(settled.map(|place| if place.offset > self.applied.offset { place } else { self.applied.clone() }))
    }

    /// Applies a batch that ends at `position`, and empties it.
    pub(super) fn apply(
        &mut self,
        batch: &mut Batch,
        position: &Position,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        let count = batch.commands.iter().filter(|(_, request)| request.arg(1) != MARKER_KEY).count() as u64;
        self.stage_large_strings(batch, observer)?;
        let mut tries = 0;
        while let Err(error) = self.send(batch, position, observer) {
            tries += 1;
            check_retry(error, tries, observer)?;
            if self.reconnect(position)? {
                break;
            }
        }
        self.commands += count;
        self.writes += batch.commands.iter().filter(|(_, request)| !is_removal(request)).count() as u64;
        self.applied = position.clone();
        *batch = Batch::default();
        Ok(())
    }

    /// Stages large strings under temporary keys, and replaces their commands with renames.
    fn stage_large_strings(&mut self, batch: &mut Batch, observer: &mut dyn Observer) -> Result<(), Error> {
        let end = batch.commands.iter().position(|(_, request)| affects_whole_database(request));
        // Numbered from the end, so that a transaction that is replayed after a restart uses the same temporary keys.
        let mut number = 0;
        for i in (0..end.unwrap_or(batch.commands.len())).rev() {
            let (db, request) = &batch.commands[i];
            let Some(large) = LargeString::of(request) else { continue };
            let (db, position) = (*db, self.applied.clone());
            let mut tries = 0;
            // Chunks do not advance the position, so it is unknown which ones arrived. Start again from the first.
            while let Err(error) = large.parts(number).try_for_each(|part| {
                self.send(&Batch { commands: vec![(db, part)], ..Batch::default() }, &position, observer)
            }) {
                tries += 1;
                check_retry(error, tries, observer)?;
                self.reconnect(&position)?;
            }
            let rest = large.replacement(number).into_iter().map(|request| (db, request));
            batch.commands.splice(i..=i, rest);
            number += 1;
        }
        Ok(())
    }

    fn send(&mut self, batch: &Batch, position: &Position, observer: &mut dyn Observer) -> Result<(), Error> {
        let connection = &mut self.connection;
        connection.queue(&[b"MULTI"])?;
        let mut sent = 1;
        let mut selected = None;
        for (db, request) in &batch.commands {
            if selected != Some(*db) {
                connection.queue(&[b"SELECT", db.to_string().as_bytes()])?;
                selected = Some(*db);
                sent += 1;
            }
            let args: Vec<&[u8]> = request.args().collect();
            connection.queue(&args)?;
            sent += 1;
        }
        connection.queue(&[b"SELECT", b"0"])?;
        connection.queue(&[b"SET", PROGRESS_KEY, position.to_text().as_bytes()])?;
        connection.queue(&[b"EXEC"])?;
        connection.queue(&[b"WATCH", PROGRESS_KEY])?;
        connection.flush()?;
        let mut rejected = None;
        for _ in 0..sent + 2 {
            let reply = connection.receive()?;
            if let Some(text) = reply.as_error() {
                rejected.get_or_insert_with(|| String::from_utf8_lossy(text).into_owned());
            }
        }
        let replies = connection.receive()?;
        let watched = connection.receive()?;
        // A command that was not queued aborts the whole transaction.
        if let Some(text) = rejected {
            let request = "a replicated command".into();
            return Err(Error::Rejected { who: connection.name().to_owned(), request, text });
        }
        let replies = connection.checked(replies, || "EXEC".into())?;
        let replies = replies.as_array().ok_or_else(concurrent_import_error)?;
        self.check_replies(batch, replies, observer)?;
        self.connection.checked(watched, || "WATCH".into()).map(drop)
    }

    /// Checks for commands that succeeded in the source but failed in the target.
    fn check_replies(
        &mut self,
        batch: &Batch,
        replies: &[Value],
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        let mut replies = replies.iter();
        let mut selected = None;
        for (db, request) in &batch.commands {
            if selected != Some(*db) {
                selected = Some(*db);
                replies.next();
            }
            let Some(text) = replies.next().and_then(|reply| reply.as_error()) else { continue };
            let args: Vec<&[u8]> = request.args().collect();
            let (name, rejection) = (request_name(&args), Rejection::of(text));
            let text = String::from_utf8_lossy(text);
            if is_staged_rename(request) || rejection != Rejection::NoKey {
                return Err(Error::Diverged(format!(
                    "the target has diverged from the source: {name} failed with {text}. If clients have written to \
                     the target, save it with quorate backup. Empty the target and start the import again"
                )));
            }
            // The key may have been skipped as unsupported, or have got its expiry from a verbatim script.
            self.missed += 1;
            if self.missed == 1 {
                observer.event(Event::Warning(format!(
                    "{name} failed in the target ({text}); the verification at the cutover will show whether any key \
                     differs"
                )));
            }
        }
        Ok(())
    }

    /// Reconnects. Returns true if the batch that ends at `position` took effect before the connection broke.
    fn reconnect(&mut self, position: &Position) -> Result<bool, Error> {
        let deadline = Instant::now() + RECONNECT_TIMEOUT;
        loop {
            for address in &self.addresses {
                let found = Connection::open(address).and_then(|mut connection| {
                    let progress = settle_progress(&mut connection)?;
                    Ok((connection, progress))
                });
                match found {
                    Ok((connection, progress)) => {
                        self.connection = connection;
                        return match progress {
                            Some(progress) if progress == *position => Ok(true),
                            Some(progress) if progress.offset <= self.applied.offset => Ok(false),
                            _ => Err(concurrent_import_error()),
                        };
                    }
                    Err(error) if Instant::now() >= deadline => return Err(error),
                    Err(_) => {}
                }
            }
            std::thread::sleep(RETRY_BACKOFF);
        }
    }
}

/// Returns `Ok` if the batch should be retried, otherwise the error to report.
fn check_retry(error: Error, tries: usize, observer: &mut dyn Observer) -> Result<(), Error> {
    match error {
        error if error.is_transient() && tries < TRIES_MAX => {
            observer.event(Event::Warning(format!("{error}; reconnecting to the target")));
            Ok(())
        }
        error if error.is_transient() => {
            Err(Error::Diverged(format!("the same batch of commands failed {TRIES_MAX} times: {error}")))
        }
        Error::Rejected { text, .. } if Rejection::of(text.as_bytes()) == Rejection::TooLarge => {
            Err(Error::Diverged(format!(
                "a command or transaction of the source exceeds the target's size limit ({text}); raise \
                 client-query-buffer-limit, or use --by-scan"
            )))
        }
        error => Err(error),
    }
}

/// Returns the position stored in the target, if any, and leaves the connection watching it. Rewriting the key aborts
/// any batch from a lost connection that has not taken effect yet.
pub(super) fn settle_progress(target: &mut Connection) -> Result<Option<Position>, Error> {
    target.select(0)?;
    for _ in 0..SETTLE_TRIES_MAX {
        target.call(&[b"WATCH", PROGRESS_KEY])?;
        let reply = target.call(&[b"GET", PROGRESS_KEY])?;
        let Some(text) = reply.as_bytes() else {
            target.call(&[b"UNWATCH"])?;
            return Ok(None);
        };
        target.call(&[b"MULTI"])?;
        target.call(&[b"SET", PROGRESS_KEY, text])?;
        if !target.call(&[b"EXEC"])?.is_null() {
            target.call(&[b"WATCH", PROGRESS_KEY])?;
            return Ok(reply.as_str().and_then(Position::parse));
        }
    }
    Err(concurrent_import_error())
}

fn concurrent_import_error() -> Error {
    Error::Diverged(
        "another client changed the key quorate:import:progress; check that only one import is running \
                    against this target"
            .into(),
    )
}

/// Stores the position, and leaves the connection watching it.
pub(super) fn write_progress(target: &mut Connection, position: &Position) -> Result<(), Error> {
    target.call(&[b"UNWATCH"])?;
    target.select(0)?;
    target.call(&[b"SET", PROGRESS_KEY, position.to_text().as_bytes()])?;
    target.call(&[b"WATCH", PROGRESS_KEY]).map(drop)
}

/// Deletes the import's own keys from every database, since a replicated `SWAPDB` may have moved them.
pub(crate) fn delete_progress(target: &mut Connection) -> Result<(), Error> {
    for (db, _) in target.databases()? {
        target.select(db)?;
        target.call(&[b"DEL", PROGRESS_KEY, EXCLUDED_SET_KEY, MARKER_KEY])?;
    }
    Ok(())
}

/// Adds a command to the batch, unless it only controls the stream. Returns true if the source requests an
/// acknowledgement.
pub(super) fn route(
    request: Request,
    position: &mut Position,
    databases: &Databases,
    batch: &mut Batch,
    Applier { excluded, deferral, .. }: &mut Applier,
    observer: &mut dyn Observer,
) -> Result<bool, Error> {
    let is = |name: &str| request.arg(0).eq_ignore_ascii_case(name.as_bytes());
    if is("SELECT") {
        let db = request.get(1).and_then(|db| std::str::from_utf8(db).ok()?.parse().ok());
        position.db = db.unwrap_or(position.db);
    } else if is("MULTI") || is("EXEC") {
        batch.set_in_transaction(is("MULTI"));
    } else if is("REPLCONF") {
        return Ok(request.get(1).is_some_and(|what| what.eq_ignore_ascii_case(b"GETACK")));
    } else if !is("PING") {
        let request = excluded.filter(position.db, request, databases, observer)?;
        let Some(request) = request else {
            excluded.push_updates(batch);
            return Ok(false);
        };
        let args: Vec<&[u8]> = request.args().collect();
        let mapped = databases.map_command(position.db, &args);
        let mut push = |db: u32, request: Request| {
            let rewritten = deferral.rewrite(&request.args().collect::<Vec<_>>());
            batch.push(db, rewritten.map_or(request, Request::from_args));
        };
        match mapped.map_err(|what| Error::Unsupported { offset: position.offset, what: what.to_string() })? {
            Mapped::Same(db) => push(db, request),
            Mapped::Replaced(others) => {
                others.into_iter().for_each(|(db, args)| push(db, Request::from_args(args)))
            }
        }
        if let Some(update) = deferral.take_marker_update() {
            batch.push(0, Request::from_args(update));
        }
        excluded.push_updates(batch);
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::fake::{Fake, Recorder, bulk};

    fn position(offset: u64) -> Position {
        Position { id: "x".into(), offset, db: 0 }
    }

    /// Applies commands as one batch. Returns the result and the number of warnings.
    fn apply_to(target: &Fake, commands: &[&[&str]]) -> (Result<(), Error>, usize) {
        let addresses = vec![target.address.clone()];
        let mut applier =
            Applier::new(addresses, &target.address, target.connect(), position(10), Deferral::default());
        let mut batch = Batch::default();
        for args in commands {
            batch.push(0, Request::from_args(args.iter().copied()));
        }
        let mut warnings = Recorder(Vec::new());
        let result = applier.apply(&mut batch, &position(20), &mut warnings);
        (result, warnings.0.len())
    }

    /// Applies one command; gives the result, what was sent, and how many warnings there were.
    fn apply(
        respond: impl Fn(&str, usize) -> String + Send + Sync + 'static,
    ) -> (Result<(), Error>, Vec<String>, usize) {
        let ends = AtomicUsize::new(0);
        let target = Fake::start(move |request| match request.split(' ').next().unwrap_or_default() {
            "EXEC" => respond("EXEC", ends.fetch_add(1, Ordering::Relaxed)),
            "GET" => respond("GET", ends.load(Ordering::Relaxed)),
            "RENAME" | "SET" => "+QUEUED\r\n".into(),
            _ => "+OK\r\n".into(),
        });
        let (result, warnings) = apply_to(&target, &[&["RENAME", "a", "b"]]);
        (result, target.changes(), warnings)
    }

    #[test]
    fn a_batch_that_takes_effect_after_its_connection_broke_is_not_sent_again() {
        let (result, sent, _) = apply(|request, ends| match (request, ends) {
            ("EXEC", 0) => String::new(),
            // The batch takes effect just after the first read of the progress key.
            ("EXEC", 1) => "*-1\r\n".into(),
            ("EXEC", _) => "*1\r\n+OK\r\n".into(),
            (_, 0 | 1) => bulk("x 10 0"),
            _ => bulk("x 20 0"),
        });
        result.expect("it has taken effect");
        assert_eq!(sent.iter().filter(|line| *line == "RENAME a b").count(), 1, "{sent:?}");
    }

    #[test]
    fn missing_key_is_left_to_the_comparison() {
        let replies = |error: &str| format!("*4\r\n+OK\r\n-{error}\r\n+OK\r\n+OK\r\n");
        let (result, _, warnings) = apply(move |_, _| replies("ERR no such key"));
        assert!(result.is_ok() && warnings == 1, "{result:?}, {warnings} warnings");
        let (result, ..) = apply(move |_, _| replies("WRONGTYPE Operation against a key"));
        assert_matches!(result, Err(Error::Diverged(_)));
    }

    /// Returns the commands sent for a transaction, without the batch's own, and with long values cut to one letter.
    fn sent(transaction: &[&[&str]]) -> Vec<String> {
        let target = Fake::start(|request| match request.split(' ').next().unwrap_or_default() {
            "EXEC" => "*0\r\n".into(),
            _ => "+OK\r\n".into(),
        });
        apply_to(&target, transaction).0.expect("it takes effect");
        let is_frame = |line: &String| {
            ["MULTI", "SELECT", "SET quorate:import:progress", "EXEC", "WATCH"]
                .iter()
                .any(|frame| line.starts_with(frame))
        };
        let short = |line: String| {
            let words = line.split(' ').map(|word| if word.len() > 100 { &word[..1] } else { word });
            words.collect::<Vec<_>>().join(" ")
        };
        target.changes().into_iter().filter(|line| !is_frame(line)).map(short).collect()
    }

    #[test]
    fn large_strings_in_one_transaction_use_distinct_staging_keys() {
        let [one, two] = ["1", "2"].map(|letter| letter.repeat(8 << 20));
        let sent = sent(&[&["SET", "a", &one], &["COPY", "a", "b"], &["SET", "a", &two]]);
        let expected = [
            "SET quorate:import:0:a 2",
            "APPEND quorate:import:0:a 2",
            "SET quorate:import:1:a 1",
            "APPEND quorate:import:1:a 1",
            "RENAME quorate:import:1:a a",
            "COPY a b",
            "RENAME quorate:import:0:a a",
        ];
        assert_eq!(sent, expected);
    }

    #[test]
    fn large_string_after_a_flush_is_not_staged() {
        let value = "v".repeat(8 << 20);
        for flush in [&["FLUSHDB"][..], &["flushall", "async"], &["SWAPDB", "0", "1"]] {
            assert_eq!(sent(&[flush, &["SET", "a", &value]]), [flush.join(" "), "SET a v".into()]);
        }
    }

    #[test]
    fn missing_staged_string_is_a_divergence() {
        let target = Fake::start(|request| match request {
            "EXEC" => "*3\r\n+OK\r\n-ERR no such key\r\n+OK\r\n".into(),
            _ => "+OK\r\n".into(),
        });
        let (result, _) = apply_to(&target, &[&["RENAME", "quorate:import:0:a", "a"]]);
        assert_matches!(result, Err(Error::Diverged(_)));
    }
}

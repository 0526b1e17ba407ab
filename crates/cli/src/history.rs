//! `quorate history`: lists the writes to a key, by replaying the log of a cluster or an archive.
//!
//! Invariant: only commands that changed the key are printed, and their passwords are redacted.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use quorate_recovery::replay::{Call, Cause, Data, Key, Observer, Position, Replay, Step};
use quorate_settings::ClusterId;
use serde_json::json;

use crate::endpoint::AdminArgs;
use crate::exit::Failure;
use crate::output;
use crate::progress::{self, Progress};
use crate::replay::{self, ArchiveArgs, Moment, Source, Span, Stop, format_time};

/// Without `--full`, a command is printed with at most this many arguments, each of at most so many bytes.
const ARGUMENTS_MAX: usize = 12;
const ARGUMENT_BYTES_MAX: usize = 64;

/// Arguments of `quorate history`.
#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// The key. It is not a pattern.
    #[arg(id = "name", value_name = "KEY")]
    key: OsString,
    /// Only this database [default: all].
    #[arg(long, value_name = "NUMBER")]
    db: Option<u8>,
    /// Only writes after this moment, such as "14:05", "10m ago" or "entry:812".
    #[arg(long, value_name = "MOMENT")]
    since: Option<Moment>,
    /// Do not shorten long commands.
    #[arg(long)]
    full: bool,
    /// Print one JSON object per write.
    #[arg(long)]
    json: bool,
    /// Read this archive instead of the nodes' log: a directory or an s3:// URL.
    #[arg(long, value_name = "LOCATION")]
    archive: Option<String>,
    #[command(flatten)]
    store: ArchiveArgs,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Prints the writes to a key, oldest first.
pub(crate) fn run(args: &HistoryArgs) -> Result<(), Failure> {
    let source: Box<dyn Source> = match &args.archive {
        Some(location) => {
            let archive = args.store.open(location)?;
            for error in archive.timelines().flat_map(|timeline| timeline.missing()) {
                output::note(&format!("quorate: warning: {error}\n"));
            }
            archive.note_others(&mut progress::standard());
            Box::new(archive)
        }
        None => Box::new(replay::ClusterSource::open(&args.admin)?),
    };
    let (source, progress) = (&*source, &mut progress::standard());
    if let Err(failure) = source.resolve(None) {
        if source.spans().is_empty() {
            return Err(failure);
        }
        progress.note(&format!("warning: the latest writes are unknown: {failure}"));
    }
    let (spans, mut start) = replay::spans_since(source, args.since.as_ref(), progress)?;
    let mut history = History {
        args,
        cluster: ClusterId::NONE,
        first_abandoned: None,
        known: BTreeMap::new(),
        lines: Vec::new(),
        writes: 0,
    };
    for span in spans {
        let mut replay = state_at(source, span, start.take(), progress)?;
        let from = match replay.time_ms() {
            0 => "the cluster's start".to_owned(),
            time_ms => format!("{} (entry {})", format_time(time_ms), replay.next_index() - 1),
        };
        let (name, to) = (source.name(), format_time(span.end_ms));
        // A position names a write only together with its cluster.
        progress.note(&format!(
            "reading {name} from {from} to {to} (entry {}) of cluster {}",
            span.last, span.cluster
        ));
        history.follow(source, span, &mut replay, progress)?;
    }
    if history.writes == 0 {
        progress.note(&format!("found no write to {}", quoted(args.key.as_bytes())));
    }
    Ok(())
}

/// Returns the state after the last whole entry before `start`, or else the span's first.
fn state_at(
    source: &dyn Source,
    span: &Span,
    start: Option<Stop>,
    progress: &mut Progress,
) -> Result<Replay, Failure> {
    let stop = match start {
        None => return replay::load_oldest(source, span, progress),
        Some(Stop::Before(position)) => Stop::After(position.index.saturating_sub(1)),
        Some(stop) => stop,
    };
    let mut replay = replay::load(source, span, stop, progress)?;
    replay::advance(source, span, &mut replay, stop, None, progress)?;
    Ok(replay)
}

/// The observer that describes the writes to the key.
struct History<'a> {
    args: &'a HistoryArgs,
    /// The cluster whose log is being read, and its first entry whose position needs that id.
    cluster: ClusterId,
    first_abandoned: Option<u64>,
    /// The databases that have the key, with its expiry time.
    known: BTreeMap<u8, Option<i64>>,
    /// The lines of the current entry.
    lines: Vec<String>,
    writes: u64,
}

impl History<'_> {
    fn follow(
        &mut self,
        source: &dyn Source,
        span: &Span,
        replay: &mut Replay,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        (self.cluster, self.first_abandoned) = (span.cluster, source.first_abandoned(span.cluster));
        let (data, name) = (replay.data(), self.args.key.as_bytes());
        self.known = (0..=u8::MAX).filter_map(|db| Some((db, data.get(db, name)?.expires_ms()))).collect();
        progress.phase("replaying", (span.last + 1).saturating_sub(replay.next_index()), "entries");
        replay::for_each_entry(source, span, replay.next_index()..=span.last, |entry| {
            replay.apply(entry, Some(&mut *self)).map_err(anyhow::Error::from)?;
            for line in self.lines.drain(..) {
                progress.clear();
                output::line(&line);
            }
            progress.add(1);
            Ok(ControlFlow::Continue(()))
        })
    }

    fn add(&mut self, write: &Write<'_>) {
        if self.writes == 0 && !self.args.json {
            self.lines.push(row(["TIME", "POSITION", "NODE", "DB", "RESULT", "COMMAND"]));
        }
        self.writes += 1;
        let (name, is_full) = (self.args.key.as_bytes(), self.args.full);
        self.lines.push(if self.args.json { write.json(name, is_full) } else { write.text(name, is_full) });
    }
}

impl Observer for History<'_> {
    fn step(&mut self, step: &Step<'_>, after: Data<'_>) {
        let (name, only_db) = (self.args.key.as_bytes(), self.args.db);
        let changed = step.changed_keys().filter(|(_, key)| *key == name).map(|(db, _)| db);
        let dbs: BTreeSet<u8> = changed.chain(step.replaced_dbs()).collect();
        for db in dbs.into_iter().filter(|db| only_db.is_none_or(|only| only == *db)) {
            let Step { position, time_ms, node, cause, .. } = *step;
            let abandoned_in =
                self.first_abandoned.filter(|first| *first <= position.index).map(|_| self.cluster);
            let write = Write { position, abandoned_in, time_ms, node, db, cause, key: after.get(db, name) };
            let before = match write.key {
                Some(key) => self.known.insert(db, key.expires_ms()),
                None => self.known.remove(&db),
            };
            // A command that finds an expired key removes it first.
            let had_expired = !matches!(cause, Cause::Expiry)
                && before.flatten().is_some_and(|at| at.unsigned_abs() <= time_ms);
            if had_expired {
                self.add(&Write { node: None, cause: Cause::Expiry, key: None, ..write });
            }
            let was_absent = had_expired || before.is_none() && step.replaced_dbs().any(|other| other == db);
            if write.key.is_some() || !was_absent {
                self.add(&write);
            }
        }
    }
}

/// One change of the key.
#[derive(Clone, Copy)]
struct Write<'a> {
    position: Position,
    /// Its cluster, if a restore or a rollback has left the write behind.
    abandoned_in: Option<ClusterId>,
    time_ms: u64,
    node: Option<u32>,
    db: u8,
    cause: Cause<'a>,
    /// The key afterwards.
    key: Option<Key<'a>>,
}

impl<'a> Write<'a> {
    /// Formats its position or its entry so that no other cluster's is meant.
    fn qualified(&self, place: impl std::fmt::Display) -> String {
        self.abandoned_in.map_or_else(|| place.to_string(), |cluster| format!("{place}@{cluster}"))
    }

    /// Returns the command, and those commands of its script that may have changed the key.
    fn calls(&self, name: &[u8]) -> (Option<Call<'a>>, Vec<Call<'a>>) {
        match self.cause {
            Cause::Command { call, script_calls, .. } => {
                let may_change = |call: &Call<'_>| call.is_keyless() || call.written_keys().contains(&name);
                (Some(call), script_calls.iter().map(|call| call.as_call()).filter(may_change).collect())
            }
            Cause::Unblocked(call) => (Some(call), Vec::new()),
            Cause::PutBack | Cause::Expiry | Cause::Eviction => (None, Vec::new()),
        }
    }

    fn text(&self, name: &[u8], is_full: bool) -> String {
        let line = |call: &Call<'_>| {
            let quote = |arg: &[u8], is_cut| quoted(arg) + if is_cut { "…" } else { "" };
            words(call, is_full, quote).join(" ")
        };
        let (call, script_calls) = self.calls(name);
        let mut parts: Vec<_> = call.iter().map(line).collect();
        if !script_calls.is_empty() {
            let shown = if is_full { usize::MAX } else { ARGUMENTS_MAX };
            let mut lines: Vec<_> = script_calls.iter().take(shown).map(line).collect();
            lines.extend((script_calls.len() > shown).then(|| "…".to_owned()));
            parts.push(format!("(script: {})", lines.join("; ")));
        }
        let remark = match self.cause {
            Cause::Command { in_transaction, .. } => in_transaction.then_some("(in a transaction)"),
            Cause::Unblocked(_) => Some("(was blocked)"),
            Cause::PutBack => Some("(undelivered elements were put back)"),
            Cause::Expiry if self.key.is_some() => Some("(fields expired)"),
            Cause::Expiry => Some("(expired)"),
            Cause::Eviction => Some("(evicted)"),
        };
        parts.extend(remark.map(str::to_owned));
        row([
            &format_time(self.time_ms),
            &if call.is_some() { self.qualified(self.position) } else { self.qualified(self.position.index) },
            &self.node.map_or_else(|| "-".to_owned(), |node| node.to_string()),
            &self.db.to_string(),
            self.key.map_or("removed", |key| key.type_name()),
            &parts.join(" "),
        ])
    }

    fn json(&self, name: &[u8], is_full: bool) -> String {
        let list = |call: &Call<'_>| {
            let text = |arg: &[u8], is_cut| {
                String::from_utf8_lossy(arg).into_owned() + if is_cut { "…" } else { "" }
            };
            words(call, is_full, text)
        };
        let (call, script_calls) = self.calls(name);
        let cause = match self.cause {
            Cause::Command { in_transaction: false, .. } => "command",
            Cause::Command { in_transaction: true, .. } => "transaction",
            Cause::Unblocked(_) => "unblocked",
            Cause::PutBack => "put-back",
            Cause::Expiry => "expiry",
            Cause::Eviction => "eviction",
        };
        let object = json!({
            "time_ms": self.time_ms,
            "entry": self.position.index,
            "position": call.map(|_| self.qualified(self.position)),
            "node": self.node,
            "db": self.db,
            "cause": cause,
            "command": call.as_ref().map(list),
            "script_commands": script_calls.iter().map(list).collect::<Vec<_>>(),
            "type": self.key.map(|key| key.type_name()),
            "expires_ms": self.key.and_then(|key| key.expires_ms()),
        });
        object.to_string()
    }
}

fn row([time, position, node, db, result, command]: [&str; 6]) -> String {
    format!("{time:30}  {position:12}  {node:4}  {db:3}  {result:7}  {command}")
}

/// Returns a command's redacted arguments. `format` gets each one, and whether it was cut short.
fn words(call: &Call<'_>, is_full: bool, format: impl Fn(&[u8], bool) -> String) -> Vec<String> {
    let (count_max, bytes_max) =
        if is_full { (usize::MAX, usize::MAX) } else { (ARGUMENTS_MAX, ARGUMENT_BYTES_MAX) };
    let args = call.redacted_args();
    let word = |(at, arg): (usize, &Vec<u8>)| {
        format(&arg[..arg.len().min(bytes_max)], arg.len() > bytes_max || call.is_shortened(at))
    };
    let mut words: Vec<_> = args.iter().enumerate().take(count_max).map(word).collect();
    words.extend((args.len() > count_max).then(|| format!("… ({} more)", args.len() - count_max)));
    words
}

/// Quotes an argument as redis-cli reads it, unless it is a plain word.
fn quoted(arg: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"'\\".contains(byte);
    if !arg.is_empty() && arg.iter().all(is_plain) {
        return String::from_utf8_lossy(arg).into_owned();
    }
    let escape = |byte: &u8| if *byte == b'\'' { "'".to_owned() } else { byte.escape_ascii().to_string() };
    format!("\"{}\"", arg.iter().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_quoted_where_needed() {
        let cases: [(&[u8], &str); 4] = [
            (b"user:1", "user:1"),
            (b"", "\"\""),
            (b"it's \"a\"", r#""it's \"a\"""#),
            (b"\x1b\n\xff", r#""\x1b\n\xff""#),
        ];
        for (arg, expected) in cases {
            assert_eq!(quoted(arg), expected);
        }
    }
}

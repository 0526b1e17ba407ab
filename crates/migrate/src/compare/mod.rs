//! Verifies an import or an export key by key: an RDB file against a server, or two servers against each other.
//!
//! Each value is fetched with `DUMP` and compared by its [`digest`]. Expiries are compared as absolute times. The
//! caller ensures that nothing changes meanwhile.
//! Invariant: memory holds one value and [`KEYS_PER_PIPELINE`] keys at a time.

mod digest;
mod servers;

use std::io::Read;
use std::ops::RangeInclusive;

use quorate_resp::Value;

use self::digest::Digest;
pub(crate) use self::digest::{Fingerprint, hashed, of_payload_with};
pub(crate) use self::servers::{PTTL_TOLERANCE_MILLIS, compare_servers, only_in_target};
use crate::deferral::{Deferral, Scope};
use crate::error::quoted;
use crate::rdb::{Item, Key, Reader};
use crate::{Connection, Databases, Error, Observer, Progress};

const KEYS_PER_PIPELINE: usize = 64;
/// The number of differences that are described individually.
const EXAMPLES_MAX: usize = 20;

/// The kind of server that a file is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Generation {
    /// Redis before 7.0, which shows only relative expiries and keeps fewer counters of a stream.
    Before7,
    /// Any later server, or Quorate.
    Current,
}

/// The result of a comparison.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    /// Keys that were compared.
    pub keys: u64,
    /// Keys that are the same on both sides.
    pub same: u64,
    /// Keys that had expired, or had an expired field, on at least one side.
    pub expired: u64,
    /// Keys that differ, or are on one side only.
    pub different: u64,
    /// Descriptions of the first differences.
    pub examples: Vec<String>,
}

/// A key's fingerprint and expiry on one side; `None` if the key is missing.
pub(crate) type Side = Option<(Fingerprint, Option<i64>)>;

impl Comparison {
    fn differs(&mut self, db: u32, key: &[u8], how: &str) {
        self.different += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(format!("database {db}, key {}: {how}", quoted(key)));
        }
    }

    /// Merges another comparison into this one.
    pub(crate) fn add(&mut self, more: Comparison) {
        self.keys += more.keys;
        self.same += more.same;
        self.expired += more.expired;
        self.different += more.different;
        self.examples.extend(more.examples);
        self.examples.truncate(EXAMPLES_MAX);
    }

    pub(crate) fn record(&mut self, db: u32, key: &[u8], left: Side, right: Side, now: i64) {
        self.keys += 1;
        let is_due = |side: &Side| {
            let has_expired = |expires: &Option<i64>| expires.is_some_and(|at| at <= now);
            side.as_ref().is_some_and(|(held, expires)| has_expired(expires) || held.is_fully_expired(now))
        };
        match (&left, &right) {
            _ if left == right => self.same += 1,
            (None, _) if is_due(&right) => self.expired += 1,
            (_, None) if is_due(&left) => self.expired += 1,
            (Some(_), Some(_)) if is_due(&left) && is_due(&right) => self.expired += 1,
            (_, None) => self.differs(db, key, "missing in the target"),
            (None, _) => self.differs(db, key, "present in the target but not in the source"),
            // An expired field may be gone on one side only.
            (Some((a, _)), Some((b, _)))
                if a != b && (a.has_expired_field(now) || b.has_expired_field(now)) =>
            {
                self.expired += 1;
            }
            (Some((a, _)), Some((b, _))) if a != b => self.differs(db, key, "the values differ"),
            (Some((_, a)), Some((_, b))) => {
                let shown = |at: &Option<i64>| at.map_or("none".to_owned(), |at| at.to_string());
                let how = format!("the expiry is {} in the source and {} in the target", shown(a), shown(b));
                self.differs(db, key, &how);
            }
        }
    }
}

/// Compares a file with a server. Keys that only the server has are ignored.
///
/// # Errors
/// The file cannot be read, or the server rejects a request.
pub(crate) fn compare_file(
    reader: &mut Reader<impl Read>,
    server: &mut Connection,
    generation: Generation,
    databases: &Databases,
    progress: &mut Progress,
    observer: &mut dyn Observer,
) -> Result<Comparison, Error> {
    let mut comparison = Comparison::default();
    let mut batch: Vec<(Key, Fingerprint)> = Vec::with_capacity(KEYS_PER_PIPELINE);
    let mut parts: Option<(Key, Digest)> = None;
    let before = progress.bytes;
    loop {
        let item = reader.next_item()?;
        progress.bytes = before + reader.offset();
        match item {
            Item::Whole(key, payload) => {
                let digest = match generation {
                    Generation::Before7 => digest::of_payload_before_7(&payload),
                    Generation::Current => digest::of_payload(&payload),
                };
                let digest = digest.map_err(|error| key.corrupt(error))?;
                batch.push((key, digest));
            }
            Item::Begin(key, kind) => parts = Some((key, Digest::new(kind))),
            Item::Part(part) => {
                if let Some((_, digest)) = &mut parts {
                    digest.add(&part);
                }
            }
            Item::Complete => batch.extend(parts.take().map(|(key, digest)| (key, digest.finish()))),
            Item::End { .. } => {
                compare_batch(&mut batch, server, generation, databases, &mut comparison)?;
                observer.progress(progress)?;
                return Ok(comparison);
            }
            Item::Aux { .. }
            | Item::Function(_)
            | Item::Module(_)
            | Item::Empty(_)
            | Item::Unsupported(..) => {}
        }
        if batch.len() >= KEYS_PER_PIPELINE {
            progress.keys += batch.len() as u64;
            compare_batch(&mut batch, server, generation, databases, &mut comparison)?;
            observer.progress(progress)?;
        }
    }
}

fn compare_batch(
    batch: &mut Vec<(Key, Fingerprint)>,
    server: &mut Connection,
    generation: Generation,
    databases: &Databases,
    comparison: &mut Comparison,
) -> Result<(), Error> {
    batch.retain(|(key, _)| databases.to(key.db).is_some());
    let uses_pttl = generation == Generation::Before7;
    if uses_pttl {
        server.queue(&[b"TIME"])?;
    }
    let mut selected = None;
    for (key, _) in &*batch {
        let db = databases.to(key.db).unwrap_or_default();
        if selected != Some(db) {
            server.queue(&[b"SELECT", db.to_string().as_bytes()])?;
            selected = Some(db);
        }
        queue_fetch(server, &key.name, uses_pttl)?;
    }
    server.queue(&[b"TIME"])?;
    server.flush()?;
    let started = uses_pttl.then(|| read_time(server)).transpose()?;
    let mut sides = Vec::with_capacity(batch.len());
    let mut selected = None;
    for (key, _) in &*batch {
        let db = databases.to(key.db).unwrap_or_default();
        if selected != Some(db) {
            server.receive_checked(|| "SELECT".into())?;
            selected = Some(db);
        }
        sides.push(read_fetch(server, &key.name, uses_pttl, None)?);
    }
    let now = read_time(server)?;
    for ((key, digest), mut side) in batch.drain(..).zip(sides) {
        if let (Some(started), Some((_, Some(expires)))) = (started, &mut side) {
            *expires = absolute_expiry(*expires, started..=now, key.expires);
        }
        let db = databases.to(key.db).unwrap_or_default();
        comparison.record(db, &key.name, Some((digest, key.expires)), side, now);
    }
    Ok(())
}

/// Converts a time to live that was read at some moment of `read_at`. Returns `expected` if that is a possible result.
fn absolute_expiry(ttl: i64, read_at: RangeInclusive<i64>, expected: Option<i64>) -> i64 {
    /// The server rounds its times to milliseconds, and may cache them.
    const SLACK_MILLIS: i64 = 100;
    let [earliest, latest] = [read_at.start() - SLACK_MILLIS, read_at.end() + SLACK_MILLIS];
    let possible = earliest.saturating_add(ttl)..=latest.saturating_add(ttl);
    expected.filter(|at| possible.contains(at)).unwrap_or(read_at.start().saturating_add(ttl))
}

/// Queues the requests for a key's expiry and value.
fn queue_fetch(server: &mut Connection, key: &[u8], uses_pttl: bool) -> Result<(), Error> {
    // The key may expire between the two requests; `DUMP` then returns nil.
    server.queue(&[if uses_pttl { b"PTTL" } else { b"PEXPIRETIME" }, key])?;
    server.queue(&[b"DUMP", key])
}

/// Reads the replies to [`queue_fetch`]. With `uses_pttl`, the expiry is a time to live. With a `deferral`, expiries
/// are reported as they will be once they are restored.
fn read_fetch(
    server: &mut Connection,
    key: &[u8],
    uses_pttl: bool,
    deferral: Option<&Deferral>,
) -> Result<Side, Error> {
    let original = |scope, at| deferral.map_or(at, |deferral| deferral.original(scope, at));
    let request = || format!("{} {}", if uses_pttl { "PTTL" } else { "PEXPIRETIME" }, quoted(key));
    let expires = server.receive_checked(request)?.as_integer().filter(|at| *at >= 0);
    let payload = server.receive_checked(|| format!("DUMP {}", quoted(key)))?;
    let Value::Bulk(payload) = payload else { return Ok(None) };
    let digest = of_payload_with(&payload, &|at| Some(original(Scope::Field, at)));
    let digest = digest.map_err(|error| match error {
        quorate_commands::rdb::Error::Type(_) => Error::UnsupportedType(quoted(key)),
        error => Error::Protocol {
            who: server.name().to_owned(),
            what: format!("invalid DUMP payload of key {}: {error}", quoted(key)),
        },
    })?;
    Ok(Some((digest, expires.map(|at| original(Scope::Key, at)))))
}

/// Reads the reply to a queued `TIME`, in milliseconds.
pub(crate) fn read_time(server: &mut Connection) -> Result<i64, Error> {
    let reply = server.receive_checked(|| "TIME".into())?;
    let number = |i: usize| reply.as_array()?.get(i)?.as_str()?.parse::<i64>().ok();
    Ok(number(0).unwrap_or_default() * 1000 + number(1).unwrap_or_default() / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relative_expiry_matches_only_within_the_time_of_its_batch() {
        let convert = |expected| absolute_expiry(60_000, 1000..=4000, expected);
        assert_eq!([61_000, 64_000].map(|at| convert(Some(at))), [61_000, 64_000]);
        assert_eq!([Some(60_000), Some(65_000), None].map(convert), [61_000; 3]);
    }
}

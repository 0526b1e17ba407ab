//! Fetches the values and expiries of many keys in a few round trips, with `DUMP` or, if the server rejects that, with
//! type-specific commands.
//!
//! Invariant: memory holds [`GROUP_BYTES`] and one value. A value above [`LARGE_BYTES`] is left to be read in parts.

use bytes::Bytes;
use quorate_keyspace::ValueType;
use quorate_resp::Value;

use super::pieces::{Details, Piece, PiecesDigest, ValueReader, bytes_of};
use crate::compare::{Fingerprint, of_payload_with, read_time};
use crate::connection::major_version;
use crate::error::{if_accepted, quoted};
use crate::rdb::FOOTER_BYTES;
use crate::rejection::Rejection;
use crate::{Connection, Error};

/// A value of this size is read in parts.
const LARGE_BYTES: usize = 4 << 20;
/// The total size of the values in one pipeline.
const GROUP_BYTES: usize = 8 << 20;
/// The assumed size of an element, if `MEMORY USAGE` is unavailable.
const ELEMENT_BYTES: usize = 2048;
/// The number of round trips in which values are read by type concurrently.
const ROUNDS: usize = 8;
/// A key that is assumed not to exist.
const PROBE_KEY: &[u8] = b"quorate:import:nobody";

/// The commands that a server supports and allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Capabilities {
    /// `DUMP`.
    pub(super) dump: bool,
    /// `MEMORY USAGE`.
    memory: bool,
    /// `PEXPIRETIME`; older servers have only `PTTL`.
    pub(super) absolute: bool,
    pub(super) details: Details,
}

impl Capabilities {
    /// Probes the server with requests for a missing key, which are cheap and change nothing.
    pub(crate) fn probe(server: &mut Connection) -> Result<Capabilities, Error> {
        let version = if_accepted(server.info("server"))?.unwrap_or_default();
        let major = major_version(&version, "redis_version");
        // Any error other than "unknown command" shows that the server has this command of Redis 7.0.
        let is_new = match server.call(&[b"PEXPIRETIME", PROBE_KEY]) {
            Err(error @ Error::Rejected { .. }) => error.rejection() != Some(Rejection::UnknownCommand),
            reply => reply.map(|_| true)?,
        };
        let mut has = |args: &[&[u8]]| match server.call(args) {
            Ok(_) => Ok(true),
            // The user may be restricted to other keys.
            Err(error @ Error::Rejected { .. }) => Ok(error.rejection() == Some(Rejection::KeyForbidden)),
            Err(error) => Err(error),
        };
        Ok(Capabilities {
            dump: has(&[b"DUMP", PROBE_KEY])?,
            memory: has(&[b"MEMORY", b"USAGE", PROBE_KEY])?,
            absolute: has(&[b"PEXPIRETIME", PROBE_KEY])?,
            details: Details {
                field_expiries: has(&[b"HPEXPIRETIME", PROBE_KEY, b"FIELDS", b"1", b"a"])?,
                counters: major.map_or(is_new, |major| major >= 7),
            },
        })
    }

    /// Returns how to read `other`, so that its values are comparable with this server's.
    pub(super) fn comparable(self, other: Capabilities) -> Capabilities {
        let field_expiries = self.details.field_expiries && other.details.field_expiries;
        Capabilities {
            dump: self.dump && other.dump,
            details: Details { field_expiries, ..self.details },
            ..other
        }
    }
}

/// A fetched key.
#[derive(Debug)]
pub(super) enum Fetched {
    /// The key does not exist.
    Missing,
    /// A value, and when it expires.
    Payload(Bytes, Option<i64>),
    /// A value that was read by type, and when it expires.
    Pieces(Vec<Piece>, Option<i64>),
    /// A value that is to be read in parts.
    Large(Option<i64>),
}

impl Fetched {
    pub(super) fn expires(&self) -> Option<i64> {
        match self {
            Fetched::Missing => None,
            Fetched::Payload(_, at) | Fetched::Pieces(_, at) | Fetched::Large(at) => *at,
        }
    }

    /// Whether both are payloads with identical bytes, ignoring the footer.
    pub(super) fn is_same_payload(&self, other: &Fetched) -> bool {
        let value = |payload: &Bytes| payload.len().checked_sub(FOOTER_BYTES).map(|end| payload.slice(..end));
        match (self, other) {
            (Fetched::Payload(one, _), Fetched::Payload(other, _)) => value(one) == value(other),
            _ => false,
        }
    }

    /// Returns the fingerprint, if the value was fetched. Fields that have expired by `now` are ignored, because one
    /// side may still store them.
    pub(super) fn digest(&self, now: i64) -> Option<Fingerprint> {
        match self {
            Fetched::Payload(payload, _) => of_payload_with(payload, &|at| (at > now).then_some(at)).ok(),
            Fetched::Pieces(pieces, _) => {
                let mut digest = PiecesDigest::default();
                pieces.iter().for_each(|piece| digest.add(piece));
                Some(Fingerprint::from_digest(digest.finish()))
            }
            Fetched::Missing | Fetched::Large(_) => None,
        }
    }
}

/// Fetches keys of the selected database. Also returns the server's time.
pub(super) fn fetch(
    server: &mut Connection,
    capabilities: &Capabilities,
    keys: &[Vec<u8>],
) -> Result<(Vec<Fetched>, i64), Error> {
    if !capabilities.dump {
        return by_type(server, capabilities, keys);
    }
    let sizes = if capabilities.memory { memory(server, keys)? } else { lengths(server, keys)? };
    let mut found = Vec::with_capacity(keys.len());
    let mut now = 0;
    while found.len() < keys.len() {
        let (mut bytes, from) = (0, found.len());
        let fits = |size: &&usize| {
            bytes += **size;
            bytes <= GROUP_BYTES
        };
        let count = sizes[from..].iter().take_while(fits).count().max(1);
        let group = from..from + count;
        server.queue(&[b"TIME"])?;
        for (key, size) in keys[group.clone()].iter().zip(&sizes[group.clone()]) {
            server.queue(&[expiry_command(capabilities), key])?;
            if *size < LARGE_BYTES {
                server.queue(&[b"DUMP", key])?;
            }
        }
        server.flush()?;
        now = read_time(server)?;
        for (key, size) in keys[group.clone()].iter().zip(&sizes[group]) {
            let expires = expiry(server, capabilities, key, now)?;
            if *size >= LARGE_BYTES {
                found.push(Fetched::Large(expires));
                continue;
            }
            found.push(match server.receive_checked(|| format!("DUMP {}", quoted(key)))? {
                Value::Bulk(payload) => Fetched::Payload(payload, expires),
                _ => Fetched::Missing,
            });
        }
    }
    Ok((found, now))
}

/// Returns the sizes of the values, from `MEMORY USAGE`.
fn memory(server: &mut Connection, keys: &[Vec<u8>]) -> Result<Vec<usize>, Error> {
    let sizes = query_each(server, keys, |_| &[b"MEMORY", b"USAGE"])?;
    Ok(sizes.iter().map(size).collect())
}

/// Estimates the sizes of the values from their lengths.
fn lengths(server: &mut Connection, keys: &[Vec<u8>]) -> Result<Vec<usize>, Error> {
    let kinds = query_each(server, keys, |_| &[b"TYPE"])?;
    let kinds: Vec<_> = kinds.iter().map(|kind| kind.as_bytes().and_then(ValueType::named)).collect();
    let lengths = query_each(server, keys, |i| match kinds[i] {
        Some(ValueType::String) => &[b"STRLEN"],
        Some(ValueType::List) => &[b"LLEN"],
        Some(ValueType::Set) => &[b"SCARD"],
        Some(ValueType::Hash) => &[b"HLEN"],
        Some(ValueType::SortedSet) => &[b"ZCARD"],
        Some(ValueType::Stream) => &[b"XLEN"],
        None => &[b"EXISTS"],
    })?;
    let bytes = |(kind, length): (&Option<ValueType>, &Value)| match kind {
        Some(ValueType::String) => size(length),
        _ => size(length).saturating_mul(ELEMENT_BYTES),
    };
    Ok(kinds.iter().zip(&lengths).map(bytes).collect())
}

fn size(reply: &Value) -> usize {
    reply.as_integer().and_then(|size| usize::try_from(size).ok()).unwrap_or_default()
}

/// Runs one command per key in a pipeline.
fn query_each<'a>(
    server: &mut Connection,
    keys: &[Vec<u8>],
    command: impl Fn(usize) -> &'a [&'a [u8]],
) -> Result<Vec<Value>, Error> {
    for (i, key) in keys.iter().enumerate() {
        server.queue(&[command(i), &[key]].concat())?;
    }
    server.flush()?;
    let mut replies = Vec::with_capacity(keys.len());
    for (i, key) in keys.iter().enumerate() {
        let name = || format!("{} {}", String::from_utf8_lossy(command(i)[0]), quoted(key));
        replies.push(server.receive_checked(name)?);
    }
    Ok(replies)
}

fn expiry_command(capabilities: &Capabilities) -> &'static [u8] {
    if capabilities.absolute { b"PEXPIRETIME" } else { b"PTTL" }
}

fn expiry(
    server: &mut Connection,
    capabilities: &Capabilities,
    key: &[u8],
    now: i64,
) -> Result<Option<i64>, Error> {
    let name = || format!("{} {}", String::from_utf8_lossy(expiry_command(capabilities)), quoted(key));
    let millis = server.receive_checked(name)?.as_integer().filter(|millis| *millis >= 0);
    Ok(millis.map(|millis| if capabilities.absolute { millis } else { now + millis }))
}

/// Fetches values with type-specific commands. Small ones are read concurrently, since each takes at least one round
/// trip.
fn by_type(
    server: &mut Connection,
    capabilities: &Capabilities,
    keys: &[Vec<u8>],
) -> Result<(Vec<Fetched>, i64), Error> {
    server.queue(&[b"TIME"])?;
    for key in keys {
        server.queue(&[expiry_command(capabilities), key])?;
        server.queue(&[b"TYPE", key])?;
    }
    server.flush()?;
    let now = read_time(server)?;
    let mut found = Vec::with_capacity(keys.len());
    let mut open = Vec::new();
    for (i, key) in keys.iter().enumerate() {
        let expires = expiry(server, capabilities, key, now)?;
        let kind = bytes_of(&server.receive_checked(|| format!("TYPE {}", quoted(key)))?);
        if &kind[..] == b"none" {
            found.push(Fetched::Missing);
            continue;
        }
        found.push(Fetched::Pieces(Vec::new(), expires));
        open.push((i, walk_of(key, &kind, capabilities.details)?));
    }
    let mut bytes = 0;
    for _ in 0..ROUNDS {
        let counts =
            open.iter().map(|(_, walk)| walk.queue_requests(server)).collect::<Result<Vec<_>, _>>()?;
        server.flush()?;
        for ((i, walk), count) in open.iter_mut().zip(counts) {
            let pieces = take(server, walk, &keys[*i], count)?;
            bytes += pieces.iter().map(Piece::len).sum::<usize>();
            if let Fetched::Pieces(all, _) = &mut found[*i] {
                all.extend(pieces);
            }
        }
        open.retain(|(_, walk)| !walk.is_done());
        if open.is_empty() || bytes > GROUP_BYTES {
            break;
        }
    }
    for (i, _) in open {
        found[i] = Fetched::Large(found[i].expires());
    }
    Ok((found, now))
}

/// Reads a value of any size in parts. Returns false if the key does not exist.
pub(super) fn read_in_parts(
    server: &mut Connection,
    details: Details,
    key: &[u8],
    each: &mut dyn FnMut(Piece) -> Result<(), Error>,
) -> Result<bool, Error> {
    let kind = bytes_of(&server.call(&[b"TYPE", key])?);
    if &kind[..] == b"none" {
        return Ok(false);
    }
    let mut walk = walk_of(key, &kind, details)?;
    while !walk.is_done() {
        let count = walk.queue_requests(server)?;
        server.flush()?;
        take(server, &mut walk, key, count)?.into_iter().try_for_each(&mut *each)?;
    }
    Ok(true)
}

/// The digest of a value of any size; none if there is no value.
pub(super) fn digest_in_parts(
    server: &mut Connection,
    details: Details,
    key: &[u8],
) -> Result<Option<Fingerprint>, Error> {
    let mut digest = PiecesDigest::default();
    let is_there = read_in_parts(server, details, key, &mut |piece| {
        digest.add(&piece);
        Ok(())
    })?;
    Ok(is_there.then(|| Fingerprint::from_digest(digest.finish())))
}

fn walk_of(key: &[u8], kind: &[u8], details: Details) -> Result<ValueReader, Error> {
    ValueReader::new(key, kind, details).ok_or_else(|| {
        let kind = String::from_utf8_lossy(kind);
        Error::WrongFormat(format!(
            "key {} has the unsupported type {kind}; import an RDB file with --skip-unsupported, or save the \
             source with redis-cli --rdb and delete the key there",
            quoted(key)
        ))
    })
}

fn take(
    server: &mut Connection,
    walk: &mut ValueReader,
    key: &[u8],
    count: usize,
) -> Result<Vec<Piece>, Error> {
    let mut replies = Vec::with_capacity(count);
    let mut failed = None;
    for _ in 0..count {
        // Read all replies, so that none stays pending.
        match server.receive()? {
            reply if reply.as_error().is_some() => failed = Some(reply),
            reply => replies.push(reply),
        }
    }
    if let Some(failed) = failed {
        server.checked(failed, || format!("a read of key {}", quoted(key)))?;
    }
    Ok(walk.take(replies))
}

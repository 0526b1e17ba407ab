//! Synchronizes a batch of keys from the source to the target, whether they are new, changed or deleted.
//!
//! Invariants: syncing a key is idempotent, so a lost connection only costs a retry; a value that is written in parts
//! gets its name only when it is complete.

use bytes::Bytes;
use quorate_commands::rdb::kind;

use super::fetch::{Capabilities, Fetched, digest_in_parts, fetch, read_in_parts};
use super::pieces::Command;
use super::write::{Writer, name};
use crate::compare::{Fingerprint, PTTL_TOLERANCE_MILLIS, Side, only_in_target, read_time};
use crate::rdb::{FOOTER_BYTES, PAYLOAD_VERSION, PAYLOAD_VERSION_NEWER, repair_stream, with_footer};
use crate::rejection::Rejection;
use crate::target::staging_key;
use crate::{Comparison, Connection, Error};

/// The size at which a transaction ends.
const TRANSACTION_BYTES: usize = 4 << 20;
/// Limit on the differing keys that are recorded.
const DIFFERING_MAX: usize = 100_000;

/// A batch of keys to synchronize.
#[derive(Debug, Clone)]
pub(super) struct Job {
    /// Their database in the source, and in the target.
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) mode: SyncMode,
}

/// How to synchronize keys, given what is known about them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncMode {
    /// The target has none of them, so they are copied without a comparison.
    New,
    /// They are compared on both sides.
    Compare,
    /// They come from a scan of the target. Those that the source also has are handled by its scan.
    TargetOnly,
}

/// The result of some jobs.
#[derive(Debug, Clone, Default)]
pub(super) struct SyncStats {
    /// Keys that were examined.
    pub(super) keys: u64,
    /// Those of them that were written or removed.
    pub(super) changed: u64,
    /// Bytes of the values that were written.
    pub(super) bytes: u64,
    /// How the target compared before it was repaired.
    pub(super) comparison: Comparison,
    /// The differing keys with their source database, up to `DIFFERING_MAX`.
    pub(super) differing: Vec<(u32, Vec<u8>)>,
}

impl SyncStats {
    pub(super) fn add(&mut self, more: SyncStats) {
        self.keys += more.keys;
        self.changed += more.changed;
        self.bytes += more.bytes;
        self.comparison.add(more.comparison);
        self.differing.extend(more.differing);
        self.differing.truncate(DIFFERING_MAX);
    }
}

/// A connection to each side.
pub(super) struct Mirror {
    pub(super) source: Connection,
    pub(super) target: Writer,
    capabilities: Capabilities,
    target_capabilities: Capabilities,
}

impl Mirror {
    /// Creates a mirror. `capabilities` are those of the source.
    pub(super) fn new(
        source: Connection,
        mut target: Writer,
        capabilities: Capabilities,
    ) -> Result<Mirror, Error> {
        let target_capabilities = capabilities.comparable(Capabilities::probe(&mut target.connection)?);
        Ok(Mirror { source, target, capabilities, target_capabilities })
    }

    /// Synchronizes the job's keys. Idempotent.
    pub(super) fn sync(&mut self, job: &Job) -> Result<SyncStats, Error> {
        self.source.select(job.from)?;
        let strays;
        let keys = match job.mode {
            SyncMode::TargetOnly => {
                strays = only_in_target(&mut self.source, job.keys.clone())?;
                &strays
            }
            _ => &job.keys,
        };
        let mut stats = SyncStats { keys: keys.len() as u64, ..SyncStats::default() };
        if keys.is_empty() {
            return Ok(stats);
        }
        let (in_source, now) = fetch(&mut self.source, &self.capabilities, keys)?;
        let differing: Vec<usize> = if job.mode == SyncMode::New {
            (0..keys.len()).filter(|i| !matches!(in_source[*i], Fetched::Missing)).collect()
        } else {
            self.compare(job, keys, &in_source, now, &mut stats.comparison)?
        };
        stats.changed = differing.len() as u64;
        if job.mode != SyncMode::New {
            stats.differing = differing.iter().map(|i| (job.from, keys[*i].clone())).collect();
        }
        stats.bytes = self.write(job.to, keys, &in_source, &differing)?;
        Ok(stats)
    }

    /// Returns the indexes of the keys that differ.
    fn compare(
        &mut self,
        job: &Job,
        keys: &[Vec<u8>],
        in_source: &[Fetched],
        now: i64,
        comparison: &mut Comparison,
    ) -> Result<Vec<usize>, Error> {
        let target = &mut self.target.connection;
        target.select(job.to)?;
        let (in_target, _) = fetch(target, &self.target_capabilities, keys)?;
        // Taken after both reads: whatever has expired on either side has expired by then.
        target.queue(&[b"TIME"])?;
        target.flush()?;
        let now = now.max(read_time(target)?);
        let mut differing = Vec::new();
        for (i, key) in keys.iter().enumerate() {
            let (left, mut right) = self.sides(key, &in_source[i], &in_target[i], now)?;
            if !self.capabilities.absolute {
                align(&left, &mut right);
            }
            let before = comparison.different;
            comparison.record(job.from, key, left, right, now);
            if comparison.different > before {
                differing.push(i);
            }
        }
        Ok(differing)
    }

    /// Returns comparable fingerprints of a key on both sides.
    fn sides(
        &mut self,
        key: &[u8],
        in_source: &Fetched,
        in_target: &Fetched,
        now: i64,
    ) -> Result<(Side, Side), Error> {
        if in_source.is_same_payload(in_target) {
            let same = Fingerprint::from_digest(0);
            return Ok((Some((same, in_source.expires())), Some((same, in_target.expires()))));
        }
        let whole = |found: &Fetched| match found {
            Fetched::Missing => Some(None),
            found => {
                found.digest(now).map(|digest| (!digest.is_empty_hash()).then_some((digest, found.expires())))
            }
        };
        // The digest of a payload is not comparable with that of a value read by type.
        let is_by_type = |found: &Fetched| matches!(found, Fetched::Pieces(..));
        let is_payload = |found: &Fetched| matches!(found, Fetched::Payload(..));
        let is_mixed =
            is_by_type(in_source) && is_payload(in_target) || is_payload(in_source) && is_by_type(in_target);
        if let (false, Some(left), Some(right)) = (is_mixed, whole(in_source), whole(in_target)) {
            return Ok((left, right));
        }
        let details = self.target_capabilities.details;
        let side = |server: &mut Connection, found: &Fetched| match found {
            Fetched::Missing => Ok(None),
            found => {
                Ok::<_, Error>(digest_in_parts(server, details, key)?.map(|digest| (digest, found.expires())))
            }
        };
        Ok((side(&mut self.source, in_source)?, side(&mut self.target.connection, in_target)?))
    }

    /// Writes the keys at the indexes in `differing`, and returns the number of bytes.
    fn write(
        &mut self,
        db: u32,
        keys: &[Vec<u8>],
        found: &[Fetched],
        differing: &[usize],
    ) -> Result<u64, Error> {
        let (mut commands, mut owners, mut bytes, mut sum) = (Vec::new(), Vec::new(), 0, 0);
        let mut in_parts = Vec::new();
        for (n, i) in differing.iter().enumerate() {
            let of_key = match &found[*i] {
                Fetched::Large(_) => {
                    in_parts.push(*i);
                    Vec::new()
                }
                found => whole(&keys[*i], found),
            };
            bytes += of_key.iter().flatten().map(Bytes::len).sum::<usize>();
            owners.extend(of_key.iter().map(|_| *i));
            commands.extend(of_key);
            if bytes >= TRANSACTION_BYTES || n + 1 == differing.len() {
                in_parts.extend(self.run(db, &commands, &owners)?);
                commands.clear();
                owners.clear();
                sum += std::mem::take(&mut bytes) as u64;
            }
        }
        for i in in_parts {
            sum += self.write_in_parts(db, &keys[i], found[i].expires())?;
        }
        Ok(sum)
    }

    /// Runs commands, each for the key in `owners`. Returns the keys whose payload the target cannot decode.
    fn run(&mut self, db: u32, commands: &[Command], owners: &[usize]) -> Result<Vec<usize>, Error> {
        let mut unread = Vec::new();
        for ((command, owner), reply) in commands.iter().zip(owners).zip(self.target.run(db, commands)?) {
            let text = reply.as_error().unwrap_or_default();
            let is_unread = [&b"ERR DUMP payload"[..], b"ERR Bad data format"];
            if is_unread.iter().any(|unread| text.starts_with(unread)) {
                unread.push(*owner);
            } else {
                self.target.connection.checked(reply, || name(command))?;
            }
        }
        Ok(unread)
    }

    /// Copies a value by its type, under another name until it is complete.
    fn write_in_parts(&mut self, db: u32, key: &[u8], expires: Option<i64>) -> Result<u64, Error> {
        let part = staging_key(key);
        let (source, target) = (&mut self.source, &mut self.target);
        target.run_all(db, &[command([b"UNLINK", &part])])?;
        let mut bytes = 0;
        let is_there = read_in_parts(source, self.capabilities.details, key, &mut |piece| {
            bytes += piece.len() as u64;
            target.run_all(db, &piece.commands(&part))
        })?;
        let mut last = vec![command([b"UNLINK", key])];
        if is_there {
            last.push(command([b"RENAME", &part, key]));
            last.extend(expires.map(|at| expire(key, at)));
        }
        for (command, reply) in last.iter().zip(target.run(db, &last)?) {
            // The value was deleted while it was being read.
            if !reply.as_error().is_some_and(|text| Rejection::of(text) == Rejection::NoKey) {
                target.connection.checked(reply, || name(command))?;
            }
        }
        Ok(bytes)
    }
}

/// Returns the commands that set a key to its fetched state.
fn whole(key: &[u8], found: &Fetched) -> Vec<Command> {
    match found {
        Fetched::Payload(payload, expires) => {
            // `RESTORE` takes 0 for no expiry.
            let expires = expires.map_or(0, |at| at.max(1)).to_string();
            let payload =
                with_oldest_version(&repair_stream(payload).map_or_else(|| payload.clone(), Bytes::from));
            vec![command([b"RESTORE", key, expires.as_bytes(), &payload, b"REPLACE", b"ABSTTL"])]
        }
        Fetched::Pieces(pieces, expires) => {
            let mut commands = vec![command([b"UNLINK", key])];
            commands.extend(pieces.iter().flat_map(|piece| piece.commands(key)));
            commands.extend(expires.map(|at| expire(key, at)));
            commands
        }
        Fetched::Missing | Fetched::Large(_) => vec![command([b"UNLINK", key])],
    }
}

fn expire(key: &[u8], at: i64) -> Command {
    command([b"PEXPIREAT", key, at.max(1).to_string().as_bytes()])
}

fn command<const N: usize>(args: [&[u8]; N]) -> Command {
    args.into_iter().map(Bytes::copy_from_slice).collect()
}

/// Lowers a payload's version to the oldest that has its type, so that a target older than the source accepts it. New
/// versions have only added types.
fn with_oldest_version(payload: &Bytes) -> Bytes {
    match payload[..payload.len().saturating_sub(FOOTER_BYTES)].split_first() {
        Some((&kind, value)) if kind < kind::SET_LISTPACK => with_footer(kind, value, PAYLOAD_VERSION).into(),
        Some((&kind, value)) if kind <= kind::STREAM_3 => {
            with_footer(kind, value, PAYLOAD_VERSION_NEWER).into()
        }
        _ => payload.clone(),
    }
}

/// Treats the expiries as equal if they are within the tolerance of `PTTL`.
fn align(source: &Side, target: &mut Side) {
    if let (Some((_, Some(there))), Some((_, Some(here)))) = (source, target)
        && here.abs_diff(*there) <= PTTL_TOLERANCE_MILLIS
    {
        *here = *there;
    }
}

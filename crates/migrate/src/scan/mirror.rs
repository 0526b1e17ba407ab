//! Makes keys of the target what they are in the source.
//!
//! For: some keys at a time, whatever has become of them: new, changed, or gone. Leaves to others: which keys.
//! Invariants: what is done for a key can be done again, so a broken connection costs a repeat and nothing else; a value in
//! parts gets its name when it is complete.

use bytes::Bytes;
use quorate_commands::rdb::{crc64, kind};

use super::look::{Found, VERSION_BYTES, Ways, digest_in_parts, look, read_in_parts};
use super::pieces::Command;
use super::write::{Writer, name};
use crate::compare::{Held, Side, only_in_target, time};
use crate::rdb::repair_stream;
use crate::refusal::Refusal;
use crate::target::building;
use crate::{Comparison, Connection, Error};

/// Bytes of a transaction from which on the next one begins.
const TRANSACTION_BYTES: usize = 4 << 20;
/// Keys that differed and are remembered.
const WRONG_MAX: usize = 100_000;
/// How far apart expiries may be of which one is a time to live, asked a little before or after, in milliseconds.
const OLD_SLACK_MILLIS: u64 = 2000;
/// Versions of payloads: the one that Redis 7.0 reads, and that of the types that 7.2 added.
const PAYLOAD_VERSION: u16 = 10;
const PAYLOAD_VERSION_NEWER: u16 = 11;

/// Keys that are to be looked at.
#[derive(Debug, Clone)]
pub(super) struct Job {
    /// Their database in the source, and in the target.
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) look: Look,
}

/// What is known of the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    /// The target has none of them.
    New,
    /// Nothing.
    Both,
    /// The target has them; those that the source has are looked at elsewhere.
    Strays,
}

/// What came of it.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    /// Keys that were looked at.
    pub(super) keys: u64,
    /// Those of them that were written or removed.
    pub(super) changed: u64,
    /// Bytes of the values that were written.
    pub(super) bytes: u64,
    /// How the target was before.
    pub(super) comparison: Comparison,
    /// The keys that differed, with their database in the source; not all of them if they are many.
    pub(super) wrong: Vec<(u32, Vec<u8>)>,
}

impl Tally {
    pub(super) fn add(&mut self, more: Tally) {
        self.keys += more.keys;
        self.changed += more.changed;
        self.bytes += more.bytes;
        self.comparison.add(more.comparison);
        self.wrong.extend(more.wrong);
        self.wrong.truncate(WRONG_MAX);
    }
}

/// Both connections.
pub(super) struct Mirror {
    pub(super) source: Connection,
    pub(super) target: Writer,
    ways: Ways,
    target_ways: Ways,
}

impl Mirror {
    /// `ways`: of the source.
    pub(super) fn new(source: Connection, mut target: Writer, ways: Ways) -> Result<Mirror, Error> {
        let target_ways = ways.alike(Ways::of(&mut target.connection)?);
        Ok(Mirror { source, target, ways, target_ways })
    }

    /// Does it; may be done again.
    pub(super) fn settle(&mut self, job: &Job) -> Result<Tally, Error> {
        self.source.call(&[b"SELECT", job.from.to_string().as_bytes()])?;
        let strays;
        let keys = match job.look {
            Look::Strays => {
                strays = only_in_target(&mut self.source, job.keys.clone())?;
                &strays
            }
            _ => &job.keys,
        };
        let mut tally = Tally { keys: keys.len() as u64, ..Tally::default() };
        if keys.is_empty() {
            return Ok(tally);
        }
        let (there, now) = look(&mut self.source, &self.ways, keys)?;
        let wrong: Vec<usize> = if job.look == Look::New {
            (0..keys.len()).filter(|i| !matches!(there[*i], Found::Gone)).collect()
        } else {
            self.compare(job, keys, &there, now, &mut tally.comparison)?
        };
        tally.changed = wrong.len() as u64;
        if job.look != Look::New {
            tally.wrong = wrong.iter().map(|i| (job.from, keys[*i].clone())).collect();
        }
        tally.bytes = self.write(job.to, keys, &there, &wrong)?;
        Ok(tally)
    }

    /// The places of those keys that differ.
    fn compare(
        &mut self,
        job: &Job,
        keys: &[Vec<u8>],
        there: &[Found],
        now: i64,
        comparison: &mut Comparison,
    ) -> Result<Vec<usize>, Error> {
        let target = &mut self.target.connection;
        target.call(&[b"SELECT", job.to.to_string().as_bytes()])?;
        let (here, _) = look(target, &self.target_ways, keys)?;
        // Taken after both reads: whatever has expired on either side has expired by then.
        target.queue(&[b"TIME"])?;
        target.flush()?;
        let now = now.max(time(target)?);
        let mut wrong = Vec::new();
        for (i, key) in keys.iter().enumerate() {
            let (left, mut right) = self.sides(key, &there[i], &here[i], now)?;
            if !self.ways.absolute {
                align(&left, &mut right);
            }
            let before = comparison.different;
            comparison.enter(job.from, key, left, right, now);
            if comparison.different > before {
                wrong.push(i);
            }
        }
        Ok(wrong)
    }

    /// Both sides of a key, read alike.
    fn sides(&mut self, key: &[u8], there: &Found, here: &Found, now: i64) -> Result<(Side, Side), Error> {
        if there.is_same_payload(here) {
            let same = Held::other(0);
            return Ok((Some((same, there.expires())), Some((same, here.expires()))));
        }
        let whole = |found: &Found| match found {
            Found::Gone => Some(None),
            found => {
                found.digest(now).map(|digest| (!digest.is_empty_hash()).then_some((digest, found.expires())))
            }
        };
        // Digests of different ways are of different kinds.
        let is_by_type = |found: &Found| matches!(found, Found::Pieces(..));
        let is_payload = |found: &Found| matches!(found, Found::Payload(..));
        let is_mixed = is_by_type(there) && is_payload(here) || is_payload(there) && is_by_type(here);
        if let (false, Some(left), Some(right)) = (is_mixed, whole(there), whole(here)) {
            return Ok((left, right));
        }
        let details = self.target_ways.details;
        let side = |server: &mut Connection, found: &Found| match found {
            Found::Gone => Ok(None),
            found => {
                Ok::<_, Error>(digest_in_parts(server, details, key)?.map(|digest| (digest, found.expires())))
            }
        };
        Ok((side(&mut self.source, there)?, side(&mut self.target.connection, here)?))
    }

    /// Writes what was found of these keys; gives how many bytes that were.
    fn write(&mut self, db: u32, keys: &[Vec<u8>], found: &[Found], wrong: &[usize]) -> Result<u64, Error> {
        let (mut commands, mut owners, mut bytes, mut sum) = (Vec::new(), Vec::new(), 0, 0);
        let mut in_parts = Vec::new();
        for (n, i) in wrong.iter().enumerate() {
            let of_key = match &found[*i] {
                Found::Large(_) => {
                    in_parts.push(*i);
                    Vec::new()
                }
                found => whole(&keys[*i], found),
            };
            bytes += of_key.iter().flatten().map(Bytes::len).sum::<usize>();
            owners.extend(of_key.iter().map(|_| *i));
            commands.extend(of_key);
            if bytes >= TRANSACTION_BYTES || n + 1 == wrong.len() {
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

    /// Runs commands, each for a key; gives the keys whose payload the target does not read.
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
        let part = building(key);
        let (source, target) = (&mut self.source, &mut self.target);
        target.run_all(db, &[command([b"UNLINK", &part])])?;
        let mut bytes = 0;
        let is_there = read_in_parts(source, self.ways.details, key, &mut |piece| {
            bytes += piece.len() as u64;
            target.run_all(db, &piece.commands(&part))
        })?;
        let mut last = vec![command([b"UNLINK", key])];
        if is_there {
            last.push(command([b"RENAME", &part, key]));
            last.extend(expires.map(|at| expire(key, at)));
        }
        for (command, reply) in last.iter().zip(target.run(db, &last)?) {
            // All elements have gone while it was read: so has the value.
            if !reply.as_error().is_some_and(|text| Refusal::of(text) == Refusal::NoKey) {
                target.connection.checked(reply, || name(command))?;
            }
        }
        Ok(bytes)
    }
}

/// What makes a key what was found of it.
fn whole(key: &[u8], found: &Found) -> Vec<Command> {
    match found {
        Found::Payload(payload, expires) => {
            // Nought says never, so what was due in 1970 or before was due a moment after.
            let expires = expires.map_or(0, |at| at.max(1)).to_string();
            let payload =
                as_old_as_can_be(&repair_stream(payload).map_or_else(|| payload.clone(), Bytes::from));
            vec![command([b"RESTORE", key, expires.as_bytes(), &payload, b"REPLACE", b"ABSTTL"])]
        }
        Found::Pieces(pieces, expires) => {
            let mut commands = vec![command([b"UNLINK", key])];
            commands.extend(pieces.iter().flat_map(|piece| piece.commands(key)));
            commands.extend(expires.map(|at| expire(key, at)));
            commands
        }
        Found::Gone | Found::Large(_) => vec![command([b"UNLINK", key])],
    }
}

fn expire(key: &[u8], at: i64) -> Command {
    command([b"PEXPIREAT", key, at.max(1).to_string().as_bytes()])
}

fn command<const N: usize>(args: [&[u8]; N]) -> Command {
    args.into_iter().map(Bytes::copy_from_slice).collect()
}

/// The payload with the oldest version that has its type, so that targets read it that are older than the source. Newer
/// versions have brought types and changed none.
fn as_old_as_can_be(payload: &Bytes) -> Bytes {
    let value = payload.len().checked_sub(VERSION_BYTES).map(|end| &payload[..end]);
    let version = match value.and_then(<[u8]>::first) {
        Some(&kind) if kind < kind::SET_LISTPACK => PAYLOAD_VERSION,
        Some(&kind) if kind <= kind::STREAM_3 => PAYLOAD_VERSION_NEWER,
        _ => return payload.clone(),
    };
    let mut old = [value.unwrap_or_default(), &version.to_le_bytes()].concat();
    old.extend(crc64(&old).to_le_bytes());
    old.into()
}

/// Takes the expiry of a source that says how long a key has to live for that of the target, where they are close.
fn align(source: &Side, target: &mut Side) {
    if let (Some((_, Some(there))), Some((_, Some(here)))) = (source, target)
        && here.abs_diff(*there) <= OLD_SLACK_MILLIS
    {
        *here = *there;
    }
}

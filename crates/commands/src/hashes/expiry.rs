//! Hash field expiry: `HEXPIRE`, `HPERSIST`, `HTTL` and their variants.
//!
//! Relative times are resolved against the batch's cluster time. Error messages and the `hdel` event for a time in the
//! past follow Redis. Conditions may be combined as in Valkey.

use quorate_keyspace::{Millis, Place};
use quorate_resp::{Reply, parse_i64};

use super::hash_mut;
use crate::expiry::{Condition, Unit};
use crate::{Args, Error, EventClass, Read, Write};

/// The latest time at which a field may expire.
const EXPIRY_MILLIS_MAX: i64 = (1 << 46) - 1;

/// Reply: the field does not exist.
const NO_FIELD: i64 = -2;
/// Reply: the field has no expiry.
const NO_EXPIRY: i64 = -1;
/// Reply: the condition was not met.
const NOT_MET: i64 = 0;
/// Reply: the expiry was set or cleared.
const CHANGED: i64 = 1;
/// Reply: the field was deleted because the time is in the past.
const REMOVED: i64 = 2;

/// `HEXPIRE key seconds [NX|XX] [GT|LT] FIELDS numfields field [field ...]`
pub(crate) fn hexpire(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiries(write, args, reply, "hexpire", Unit::EX)
}

/// `HPEXPIRE key milliseconds [NX|XX] [GT|LT] FIELDS numfields field [field ...]`
pub(crate) fn hpexpire(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiries(write, args, reply, "hpexpire", Unit::PX)
}

/// `HEXPIREAT key unix-time-seconds [NX|XX] [GT|LT] FIELDS numfields field [field ...]`
pub(crate) fn hexpireat(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiries(write, args, reply, "hexpireat", Unit::EXAT)
}

/// `HPEXPIREAT key unix-time-milliseconds [NX|XX] [GT|LT] FIELDS numfields field [field ...]`
pub(crate) fn hpexpireat(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiries(write, args, reply, "hpexpireat", Unit::PXAT)
}

/// `HPERSIST key FIELDS numfields field [field ...]`
pub(crate) fn hpersist(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    write.hash(key)?;
    let fields = fields(args, 2)?;
    let changed = write.update_field_expiries(key, fields, |expires| expires.is_some().then_some(None));
    reply.array(fields.len());
    for outcome in &changed.outcomes {
        reply.integer(match outcome {
            Outcome::Missing => NO_FIELD,
            Outcome::Unchanged => NO_EXPIRY,
            Outcome::Changed | Outcome::Removed => CHANGED,
        });
    }
    if changed.any {
        write.notify(EventClass::Hash, "hpersist", key);
    }
    Ok(())
}

/// `HTTL key FIELDS numfields field [field ...]`
pub(crate) fn httl(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    expiries(read, args, reply, |at| seconds(read.clock().remaining(at)))
}

/// `HPTTL key FIELDS numfields field [field ...]`
pub(crate) fn hpttl(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    expiries(read, args, reply, |at| read.clock().remaining(at))
}

/// `HEXPIRETIME key FIELDS numfields field [field ...]`
pub(crate) fn hexpiretime(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    expiries(read, args, reply, |at| seconds(at.0))
}

/// `HPEXPIRETIME key FIELDS numfields field [field ...]`
pub(crate) fn hpexpiretime(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    expiries(read, args, reply, |at| at.0)
}

fn expiries(
    read: &Read<'_>,
    args: Args<'_>,
    reply: &mut Reply,
    shown: impl Fn(Millis) -> i64,
) -> Result<(), Error> {
    let hash = read.hash(&args[1])?;
    let fields = fields(args, 2)?;
    reply.array(fields.len());
    for field in fields {
        let expires = hash.and_then(|hash| hash.expires(field));
        reply.integer(expires.map_or(NO_FIELD, |expires| expires.map_or(NO_EXPIRY, &shown)));
    }
    Ok(())
}

/// Rounded up, unlike the expiry of a key.
fn seconds(millis: i64) -> i64 {
    millis.saturating_add(999) / 1000
}

fn set_expiries(
    write: &mut Write<'_>,
    args: Args<'_>,
    reply: &mut Reply,
    name: &'static str,
    unit: Unit,
) -> Result<(), Error> {
    let key = &args[1];
    write.hash(key)?;
    let expires = absolute(&args[2], unit, write.now, name)?;
    let (condition, next) = condition(args)?;
    let fields = parse_fields(args, next, "ERR Parameter `numFields` should be greater than 0")?;
    let changed = write
        .update_field_expiries(key, fields, |old| condition.is_met(old, expires).then_some(Some(expires)));
    reply.array(fields.len());
    for outcome in &changed.outcomes {
        reply.integer(match outcome {
            Outcome::Missing => NO_FIELD,
            Outcome::Unchanged => NOT_MET,
            Outcome::Changed => CHANGED,
            Outcome::Removed => REMOVED,
        });
    }
    write.notify_field_expiries(key, &changed, expires);
    Ok(())
}

/// Parses the condition and returns the next argument's index. Redis accepts one flag; Valkey also XX with GT or LT.
fn condition(args: Args<'_>) -> Result<(Condition, usize), Error> {
    let mut condition = Condition::default();
    let mut i = 3;
    while let Some(flag) = args.get(i).and_then(|word| condition.flag(word)) {
        if std::mem::replace(flag, true) || condition.conflict().is_some() {
            return Err(no_fields());
        }
        i += 1;
    }
    Ok((condition, i))
}

fn no_fields() -> Error {
    Error::text("ERR Mandatory argument FIELDS is missing or not at the right position")
}

/// Parses `FIELDS numfields field …` at argument `i`.
pub(super) fn fields(args: Args<'_>, i: usize) -> Result<&[&[u8]], Error> {
    parse_fields(args, i, "ERR Number of fields must be a positive integer")
}

fn parse_fields<'a>(args: Args<'a>, i: usize, wrong_number: &'static str) -> Result<&'a [&'a [u8]], Error> {
    if !args.is(i, "FIELDS") {
        return Err(no_fields());
    }
    let number = args.get(i + 1).and_then(parse_i64).filter(|number| *number > 0);
    let number = number.ok_or(Error::text(wrong_number))?;
    let fields = args.from(i + 2);
    if number != fields.len() as i64 {
        return Err(Error::text("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(fields)
}

/// Parses a field's expiry into an absolute time, which may be in the past.
pub(super) fn absolute(time: &[u8], unit: Unit, now: Millis, name: &'static str) -> Result<Millis, Error> {
    let time = parse_i64(time).ok_or(Error::NotInteger)?;
    if time < 0 {
        return Err(Error::text("ERR invalid expire time, must be >= 0"));
    }
    unit.resolve(time, now).filter(|at| at.0 <= EXPIRY_MILLIS_MAX).ok_or(Error::InvalidExpire(name))
}

/// The result of changing one field's expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// There is no such field.
    Missing,
    Unchanged,
    Changed,
    /// Its time is in the past.
    Removed,
}

/// The results for all fields of a request.
#[derive(Debug)]
pub(super) struct ExpiryChanges {
    pub(super) outcomes: Vec<Outcome>,
    /// Whether a field was changed or removed.
    pub(super) any: bool,
    /// Whether the last field was deleted.
    pub(super) is_emptied: bool,
}

impl Write<'_> {
    /// Updates the expiry of each field in turn. `wanted` maps the current expiry to the new one, or to `None` for no
    /// change. The key counts as changed only if a field does.
    pub(super) fn update_field_expiries(
        &mut self,
        key: &[u8],
        fields: &[&[u8]],
        wanted: impl Fn(Option<Millis>) -> Option<Option<Millis>>,
    ) -> ExpiryChanges {
        let now = self.now;
        let mut changed =
            ExpiryChanges { outcomes: Vec::with_capacity(fields.len()), any: false, is_emptied: false };
        let hash = self.hash(key).ok().flatten();
        let outcome = |field: &[u8]| match hash.and_then(|hash| hash.expires(field)) {
            None => Outcome::Missing,
            Some(old) if wanted(old).is_none() => Outcome::Unchanged,
            Some(_) => Outcome::Changed,
        };
        changed.outcomes.extend(fields.iter().map(|field| outcome(field)));
        changed.any = changed.outcomes.contains(&Outcome::Changed);
        if !changed.any {
            return changed;
        }
        let is_past = |at: Option<Option<Millis>>| at.flatten().is_some_and(|at| at <= now);
        let removes = hash
            .is_some_and(|hash| fields.iter().any(|field| is_past(hash.expires(field).and_then(&wanted))));
        let place = if removes { Place::Fields(fields) } else { Place::Expiries(fields) };
        let mut entry = self.get_mut_at(key, place).expect("the hash was found");
        let hash = hash_mut(&mut entry);
        for (field, outcome) in fields.iter().zip(&mut changed.outcomes) {
            // A repeated field sees the result of its earlier occurrence.
            let old = hash.at(now).expires(field);
            *outcome = match old.map(&wanted) {
                None => Outcome::Missing,
                Some(None) => Outcome::Unchanged,
                Some(Some(Some(at))) if at <= now => {
                    hash.remove(field);
                    Outcome::Removed
                }
                Some(Some(expires)) => {
                    hash.set_expires(field, expires);
                    Outcome::Changed
                }
            };
        }
        changed.is_emptied = hash.is_empty();
        changed
    }

    /// Emits the notification for changed expiries, and deletes the key if no field is left.
    pub(super) fn notify_field_expiries(&mut self, key: &[u8], changed: &ExpiryChanges, expires: Millis) {
        if changed.any {
            let event = if expires <= self.now { "hdel" } else { "hexpire" };
            self.notify(EventClass::Hash, event, key);
        }
        if changed.is_emptied {
            self.remove_emptied(key);
        }
    }
}

//! `SET` and its options, and the older commands that are special cases of it.

use quorate_keyspace::{Entry, Millis, Value};
use quorate_resp::Reply;

use super::comparison::Comparison;
use super::write_old_string;
use crate::context::check_option_level;
use crate::expiry::{self, Unit};
use crate::{Args, Command, Error, EventClass, KeyFlag, KeyFlags, Read, State, Write};

/// When a value is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition<'a> {
    Always,
    Missing,
    Present,
    Value(Comparison<'a>),
}

/// What happens to a key's expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry<'a> {
    Clear,
    Keep,
    At(Unit, &'a [u8]),
}

impl<'a> Expiry<'a> {
    /// Parses the expiry option at argument `i`, and returns the number of arguments consumed.
    pub(super) fn parse_option(&mut self, args: Args<'a>, i: usize) -> Result<usize, Error> {
        if args.is(i, "KEEPTTL") && matches!(self, Expiry::Clear | Expiry::Keep) {
            *self = Expiry::Keep;
            return Ok(1);
        }
        let (Some(unit), Some(time)) = (Unit::from_option(&args[i]), args.get(i + 1)) else {
            return Err(Error::Syntax);
        };
        // The same unit twice is accepted and the last one counts, as in Redis.
        match self {
            Expiry::Keep => return Err(Error::Syntax),
            Expiry::At(other, _) if *other != unit => return Err(Error::Syntax),
            _ => *self = Expiry::At(unit, time),
        }
        Ok(2)
    }

    /// Returns the new absolute expiry, if one was given.
    pub(super) fn time(self, now: Millis, command: &'static str) -> Result<Option<Millis>, Error> {
        match self {
            Expiry::At(unit, time) => expiry::absolute(time, unit, now, command).map(Some),
            Expiry::Clear | Expiry::Keep => Ok(None),
        }
    }
}

/// Returns the options of a `SET`: its condition, its expiry, and whether it has `GET`.
fn parse_options<'a>(state: &State, args: Args<'a>) -> Result<(Condition<'a>, Expiry<'a>, bool), Error> {
    let mut condition = Condition::Always;
    let mut expiry = Expiry::Clear;
    let mut get = false;
    let mut i = 3;
    while i < args.len() {
        if args.is(i, "NX") && matches!(condition, Condition::Always | Condition::Missing) {
            condition = Condition::Missing;
        } else if args.is(i, "XX") && matches!(condition, Condition::Always | Condition::Present) {
            condition = Condition::Present;
        } else if args.is(i, "GET") {
            get = true;
        } else if let Some(comparison) =
            args.get(i + 1).and_then(|with| Comparison::from_option(&args[i], with))
        {
            if condition != Condition::Always {
                return Err(Error::Syntax);
            }
            check_option_level(state, "set", comparison.option)?;
            condition = Condition::Value(comparison);
            i += 1;
        } else {
            i += expiry.parse_option(args, i)? - 1;
        }
        i += 1;
    }
    Ok((condition, expiry, get))
}

/// A plain `SET … NX` or `SET … XX` whose condition fails.
pub(crate) fn set_no_op(read: &Read<'_>, _: &Command, args: Args<'_>, reply: &mut Reply) -> bool {
    let Ok((condition, expiry, false)) = parse_options(read.state, args) else { return false };
    let fails = match condition {
        Condition::Missing => read.get(&args[1]).is_some(),
        Condition::Present => read.get(&args[1]).is_none(),
        Condition::Always | Condition::Value(_) => false,
    };
    reply.null();
    fails && expiry.time(read.now, "set").is_ok()
}

/// A `SETNX` of a key that exists.
pub(crate) fn setnx_no_op(read: &Read<'_>, _: &Command, args: Args<'_>, reply: &mut Reply) -> bool {
    reply.integer(0);
    read.get(&args[1]).is_some()
}

/// `SET key value [NX|XX|IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL]`
pub(crate) fn set(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (condition, expiry, get) = parse_options(write.state, args)?;
    let expires = expiry.time(write.now, "set")?;
    let key = &args[1];
    let old = if get { write.string(key)? } else { None };
    let met = match condition {
        Condition::Always => true,
        Condition::Missing => write.get(key).is_none(),
        Condition::Present => write.get(key).is_some(),
        Condition::Value(comparison) => comparison.holds(write.string(key)?, args)?,
    };
    match (get, met, old) {
        (true, _, Some(old)) => write_old_string(write.state, old, reply)?,
        (true, _, None) | (false, false, _) => reply.null(),
        (false, true, _) => reply.ok(),
    }
    if met {
        store(write, key, &args[2], expires, expiry == Expiry::Keep);
    }
    Ok(())
}

/// Returns the key flags of a `SET`, which exposes the value only with `GET`.
pub(crate) fn key_flags(args: Args<'_>) -> KeyFlags {
    if (3..args.len()).any(|i| args.is(i, "GET")) {
        KeyFlags::of(&[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update])
    } else if args.from(3).iter().any(|word| Comparison::from_option(word, b"").is_some()) {
        KeyFlags::of(&[KeyFlag::Rw, KeyFlag::Update])
    } else {
        KeyFlags::of(&[KeyFlag::Ow, KeyFlag::Update])
    }
}

/// `SETNX key value`
pub(crate) fn setnx(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let free = write.get(&args[1]).is_none();
    if free {
        store(write, &args[1], &args[2], None, false);
    }
    reply.integer(free.into());
    Ok(())
}

/// `SETEX key seconds value`
pub(crate) fn setex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let expires = expiry::absolute(&args[2], Unit::EX, write.now, "setex")?;
    store(write, &args[1], &args[3], Some(expires), false);
    reply.ok();
    Ok(())
}

/// `PSETEX key milliseconds value`
pub(crate) fn psetex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let expires = expiry::absolute(&args[2], Unit::PX, write.now, "psetex")?;
    store(write, &args[1], &args[3], Some(expires), false);
    reply.ok();
    Ok(())
}

/// `GETSET key value`
pub(crate) fn getset(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    match write.string(&args[1])? {
        Some(old) => write_old_string(write.state, old, reply)?,
        None => reply.null(),
    }
    store(write, &args[1], &args[2], None, false);
    Ok(())
}

/// Stores a string and emits what Redis emits.
pub(super) fn store(
    write: &mut Write<'_>,
    key: &[u8],
    value: &[u8],
    expires: Option<Millis>,
    keep_expiry: bool,
) {
    let kept = if keep_expiry { write.get(key).and_then(Entry::expires) } else { None };
    write.set(key, Value::string(value), expires.or(kept));
    write.notify(EventClass::String, "set", key);
    if expires.is_some() {
        write.notify(EventClass::Generic, "expire", key);
    }
}

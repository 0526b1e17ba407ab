//! `HGETDEL`, `HGETEX` and `HSETEX`.

use quorate_keyspace::{Millis, Place};
use quorate_resp::{Reply, parse_i64};

use super::expiry::{absolute, fields};
use super::hash_mut;
use super::reading::write_field;
use crate::expiry::Unit;
use crate::{Args, Error, EventClass, Write};

/// `HGETDEL key FIELDS numfields field [field ...]`
pub(crate) fn hgetdel(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    write.hash(key)?;
    let fields = fields(args, 2)?;
    get_and_delete(write, key, fields, reply)
}

/// `HGETEX key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] FIELDS numfields
/// field [field ...]`
pub(crate) fn hgetex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    write.hash(key)?;
    let unit = Unit::from_option(&args[2]);
    let expires = match unit {
        Some(unit) => Some(absolute(&args[3], unit, write.now, "hgetex")?),
        None => None,
    };
    let persists = args.is(2, "PERSIST");
    let next = if unit.is_some() { 4 } else { 2 + usize::from(persists) };
    if args.len() <= next + 1 {
        return Err(Error::WrongArity("hgetex".into()));
    }
    let fields = fields(args, next)?;
    if expires.is_some_and(|at| at <= write.now) {
        return get_and_delete(write, key, fields, reply);
    }
    reply.array(fields.len());
    let hash = write.hash(key)?;
    fields.iter().for_each(|field| write_field(hash, field, reply));
    if let Some(expires) = expires {
        let changed = write.update_field_expiries(key, fields, |_| Some(Some(expires)));
        write.notify_field_expiries(key, &changed, expires);
    } else if persists {
        let changed = write.update_field_expiries(key, fields, |expires| expires.is_some().then_some(None));
        if changed.any {
            write.notify(EventClass::Hash, "hpersist", key);
        }
    }
    Ok(())
}

/// Replies with each field and deletes it, so a repeated field yields null.
fn get_and_delete(
    write: &mut Write<'_>,
    key: &[u8],
    fields: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Error> {
    reply.array(fields.len());
    let hash = write.hash(key)?;
    if !hash.is_some_and(|hash| fields.iter().any(|field| hash.contains(field))) {
        fields.iter().for_each(|_| reply.null());
        return Ok(());
    }
    let now = write.now;
    let is_emptied = {
        let mut entry = write.get_mut_at(key, Place::Fields(fields)).expect("the hash was found");
        let hash = hash_mut(&mut entry);
        for field in fields {
            let live = hash.at(now);
            let is_there = live.contains(field);
            write_field(Some(live), field, reply);
            if is_there {
                hash.remove(field);
            }
        }
        hash.is_empty()
    };
    write.notify(EventClass::Hash, "hdel", key);
    if is_emptied {
        write.remove_emptied(key);
    }
    Ok(())
}

/// `HSETEX key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]
/// FIELDS numfields field value [field value ...]`
pub(crate) fn hsetex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    let options = Options::parse(write, args)?;
    let hash = write.hash(key)?;
    let pairs = || options.pairs.as_chunks().0.iter().map(|&[field, value]| (field, value));
    let has = |field: &[u8]| hash.is_some_and(|hash| hash.contains(field));
    let is_met = options.key_exists.is_none_or(|wanted| hash.is_some() == wanted)
        && options.fields_exist.is_none_or(|wanted| pairs().all(|(field, _)| has(field) == wanted));
    if !is_met {
        reply.integer(0);
        return Ok(());
    }
    write.set_fields(key, matches!(options.expiry, Expiry::Kept), pairs())?;
    write.notify(EventClass::Hash, "hset", key);
    if let Expiry::At(expires) = options.expiry {
        let fields: Vec<&[u8]> = pairs().map(|(field, _)| field).collect();
        let changed = write.update_field_expiries(key, &fields, |_| Some(Some(expires)));
        write.notify_field_expiries(key, &changed, expires);
    }
    reply.integer(1);
    Ok(())
}

/// The expiry of the fields that `HSETEX` sets.
enum Expiry {
    Never,
    /// `KEEPTTL`
    Kept,
    At(Millis),
}

/// The parsed arguments of `HSETEX`.
struct Options<'a> {
    /// Whether the key has to exist, or must not.
    key_exists: Option<bool>,
    /// Whether all fields have to exist, or none may.
    fields_exist: Option<bool>,
    expiry: Expiry,
    /// Fields and values in turn.
    pairs: &'a [&'a [u8]],
}

impl<'a> Options<'a> {
    fn parse(write: &Write<'_>, args: Args<'a>) -> Result<Options<'a>, Error> {
        let wrong_arity = || Error::WrongArity("hsetex".into());
        let mut options = Options { key_exists: None, fields_exist: None, expiry: Expiry::Never, pairs: &[] };
        let mut i = 2;
        while i < args.len() {
            let (word, unit) = (&args[i], Unit::from_option(&args[i]));
            let is = |names: [&str; 2]| names.iter().position(|name| args.is(i, name));
            if args.is(i, "FIELDS") {
                let number = args.get(i + 1).ok_or_else(wrong_arity)?;
                let number = parse_i64(number).filter(|number| *number > 0);
                let number = number.ok_or(Error::text("ERR invalid number of fields"))?;
                options.pairs = args.from(i + 2);
                let is_right = number.checked_mul(2) == Some(options.pairs.len() as i64);
                return if is_right { Ok(options) } else { Err(wrong_arity()) };
            } else if let Some(exists) = is(["FNX", "FXX"]) {
                if options.fields_exist.replace(exists == 1).is_some() {
                    return Err(Error::text("ERR Only one of FXX or FNX arguments can be specified"));
                }
            } else if let Some(exists) = is(["NX", "XX"]) {
                if options.key_exists.replace(exists == 1).is_some() {
                    return Err(Error::Syntax);
                }
            } else if unit.is_some() || args.is(i, "KEEPTTL") {
                if !matches!(options.expiry, Expiry::Never) {
                    let text = "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified";
                    return Err(Error::text(text));
                }
                options.expiry = match unit {
                    None => Expiry::Kept,
                    Some(unit) => {
                        i += 1;
                        let time = args.get(i).ok_or_else(wrong_arity)?;
                        Expiry::At(absolute(time, unit, write.now, "hsetex")?)
                    }
                };
            } else {
                let word = String::from_utf8_lossy(word).replace(['\r', '\n'], " ");
                return Err(Error::text(format!("ERR unknown argument: {word}")));
            }
            i += 1;
        }
        Err(wrong_arity())
    }
}

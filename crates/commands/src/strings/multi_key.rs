//! `MGET`, `MSET` and their variants.

use quorate_keyspace::{Entry, Value};
use quorate_resp::Reply;

use super::set::Expiry;
use super::{set, write_string};
use crate::{Args, Error, Read, Write};

/// `MGET key …`; keys of other types count as missing.
pub(crate) fn mget(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let keys = args.from(1);
    reply.array(keys.len());
    for key in keys {
        match read.get(key).map(Entry::value) {
            Some(Value::String(string)) => write_string(string, reply),
            _ => reply.null(),
        }
    }
    Ok(())
}

/// `MSET key value …`
pub(crate) fn mset(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let pairs = pairs(args, "mset")?;
    store_all(write, pairs);
    reply.ok();
    Ok(())
}

/// `MSETNX key value …`
pub(crate) fn msetnx(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let pairs = pairs(args, "msetnx")?;
    let free = pairs.iter().all(|[key, _]| write.get(key).is_none());
    if free {
        store_all(write, pairs);
    }
    reply.integer(free.into());
    Ok(())
}

/// `MSETEX numkeys key value … [NX|XX] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL]`
pub(crate) fn msetex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let count = args.integer(1).ok().and_then(|count| i32::try_from(count).ok()).filter(|count| *count > 0);
    let count = count.ok_or(Error::text("ERR invalid numkeys value or out of range"))?;
    let options_at = usize::try_from(count).expect("numkeys is positive").saturating_mul(2).saturating_add(2);
    if options_at > args.len() {
        return Err(Error::Syntax);
    }
    let (mut expiry, mut must_exist) = (Expiry::Clear, None);
    let mut i = options_at;
    while i < args.len() {
        if args.is(i, "NX") && must_exist != Some(true) {
            must_exist = Some(false);
        } else if args.is(i, "XX") && must_exist != Some(false) {
            must_exist = Some(true);
        } else {
            i += expiry.parse_option(args, i)? - 1;
        }
        i += 1;
    }
    let expires = expiry.time(write.now, "msetex")?;
    let (pairs, _) = args.as_slice()[2..options_at].as_chunks::<2>();
    let met = pairs.iter().all(|[key, _]| must_exist.is_none_or(|must| write.get(key).is_some() == must));
    if met {
        for [key, value] in pairs {
            set::store(write, key, value, expires, expiry == Expiry::Keep);
        }
    }
    reply.integer(met.into());
    Ok(())
}

fn pairs<'a>(args: Args<'a>, name: &'static str) -> Result<&'a [[&'a [u8]; 2]], Error> {
    let (pairs, rest) = args.from(1).as_chunks();
    if rest.is_empty() { Ok(pairs) } else { Err(Error::WrongArity(name.into())) }
}

fn store_all(write: &mut Write<'_>, pairs: &[[&[u8]; 2]]) {
    for [key, value] in pairs {
        set::store(write, key, value, None, false);
    }
}

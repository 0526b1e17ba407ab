//! `EXPIRE`, `PERSIST` and their variants. Relative times are resolved against the batch's cluster time.

use quorate_resp::Reply;

use crate::args::c_string;
use crate::expiry::{Condition, Unit};
use crate::{Args, Error, EventClass, Write};

/// `EXPIRE key seconds [NX|XX] [GT|LT]`
pub(crate) fn expire(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiry(write, args, reply, "expire", Unit::EX)
}

/// `PEXPIRE key milliseconds [NX|XX] [GT|LT]`
pub(crate) fn pexpire(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiry(write, args, reply, "pexpire", Unit::PX)
}

/// `EXPIREAT key unix-time-seconds [NX|XX] [GT|LT]`
pub(crate) fn expireat(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiry(write, args, reply, "expireat", Unit::EXAT)
}

/// `PEXPIREAT key unix-time-milliseconds [NX|XX] [GT|LT]`
pub(crate) fn pexpireat(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_expiry(write, args, reply, "pexpireat", Unit::PXAT)
}

/// `PERSIST key`
pub(crate) fn persist(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    let has_expiry = write.get(key).is_some_and(|entry| entry.expires().is_some());
    if has_expiry {
        write.set_expiry(key, None);
        write.notify(EventClass::Generic, "persist", key);
    }
    reply.integer(i64::from(has_expiry));
    Ok(())
}

fn condition(args: Args<'_>) -> Result<Condition, Error> {
    let mut condition = Condition::default();
    for word in args.from(3) {
        *condition.flag(word).ok_or_else(|| unsupported_option(word))? = true;
    }
    condition.conflict().map_or(Ok(condition), |conflict| Err(Error::text(conflict)))
}

fn unsupported_option(option: &[u8]) -> Error {
    // Redis prints the option as a C string, and an error reply must be one line.
    let printed = String::from_utf8_lossy(c_string(option));
    let text = format!("Unsupported option {printed}");
    Error::text(format!("ERR {}", text.trim_matches(['\r', '\n']).replace(['\r', '\n'], " ")))
}

fn set_expiry(
    write: &mut Write<'_>,
    args: Args<'_>,
    reply: &mut Reply,
    name: &'static str,
    unit: Unit,
) -> Result<(), Error> {
    let condition = condition(args)?;
    let expires = unit.resolve(args.integer(2)?, write.now).ok_or(Error::InvalidExpire(name))?;
    let key = &args[1];
    let met = write.get(key).is_some_and(|entry| condition.is_met(entry.expires(), expires));
    if met && expires <= write.now {
        write.remove(key);
        write.notify(EventClass::Generic, "del", key);
    } else if met {
        write.set_expiry(key, Some(expires));
        write.notify(EventClass::Generic, "expire", key);
    }
    reply.integer(i64::from(met));
    Ok(())
}

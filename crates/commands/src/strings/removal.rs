//! Conditional deletion, typically used to release a lock: `DELIFEQ` and `DELEX`.

use quorate_resp::Reply;

use super::comparison::Comparison;
use crate::{Args, Error, EventClass, KeyFlag, KeyFlags, Write};

/// `DELIFEQ key value`, as Valkey has it
pub(crate) fn delifeq(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let matches = match write.string(&args[1])? {
        Some(string) => Comparison::equal(args.at(2)).holds(Some(string), args)?,
        None => false,
    };
    remove_if(write, &args[1], matches, reply);
    Ok(())
}

/// `DELEX key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]`, as Redis has it
pub(crate) fn delex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    let matches = match (args.len(), write.get(key)) {
        (2, entry) => entry.is_some(),
        (4, None) => false,
        (4, Some(entry)) => {
            let string = entry
                .value()
                .as_string()
                .ok_or(Error::text("ERR Key should be of string type if conditions are specified"))?;
            let comparison = Comparison::from_option(&args[2], args.at(3))
                .ok_or(Error::text("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?;
            comparison.holds(Some(string), args)?
        }
        _ => return Err(Error::WrongArity("delex".into())),
    };
    remove_if(write, key, matches, reply);
    Ok(())
}

/// Returns the key flags of a `DELEX`, which reads the value only if it has a condition.
pub(crate) fn key_flags(args: Args<'_>) -> KeyFlags {
    let reads_value = args.from(2).iter().any(|word| Comparison::from_option(word, b"").is_some());
    KeyFlags::of(&[if reads_value { KeyFlag::Rw } else { KeyFlag::Rm }, KeyFlag::Delete])
}

fn remove_if(write: &mut Write<'_>, key: &[u8], matches: bool, reply: &mut Reply) {
    if matches {
        write.remove(key);
        write.notify(EventClass::Generic, "del", key);
    }
    reply.integer(matches.into());
}

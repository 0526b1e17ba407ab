//! Setting and removing fields.

use quorate_keyspace::{HashValue, Value};
use quorate_resp::Reply;

use super::hash_mut;
use crate::{Args, Error, EventClass, Write};

/// `HSET key field value [field value ...]`
pub(crate) fn hset(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let added = set_pairs(write, args, "hset")?;
    reply.integer(added);
    Ok(())
}

/// `HMSET key field value [field value ...]`
pub(crate) fn hmset(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    set_pairs(write, args, "hmset")?;
    reply.ok();
    Ok(())
}

/// `HSETNX key field value`
pub(crate) fn hsetnx(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (key, field) = (&args[1], &args[2]);
    let missing = write.hash(key)?.is_none_or(|hash| !hash.contains(field));
    if missing {
        write.set_fields(key, false, [(field, &args[3])].into_iter())?;
        write.notify(EventClass::Hash, "hset", key);
    }
    reply.integer(i64::from(missing));
    Ok(())
}

/// `HDEL key field [field ...]`
pub(crate) fn hdel(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    let fields = args.from(2);
    let hits = write.hash(key)?.is_some_and(|hash| fields.iter().any(|field| hash.contains(field)));
    if !hits {
        reply.integer(0);
        return Ok(());
    }
    write.expire_fields_if_needed(key, fields.iter().copied());
    let (removed, empty) = {
        let mut entry = write.get_mut_elements(key, fields.iter().copied()).expect("the hash was found");
        let hash = hash_mut(&mut entry);
        let removed = fields.iter().filter(|field| hash.remove(field)).count();
        (removed, hash.is_empty())
    };
    write.notify(EventClass::Hash, "hdel", key);
    if empty {
        write.remove_emptied(key);
    }
    reply.integer(removed as i64);
    Ok(())
}

/// Sets a request's field-value pairs and returns the number of new fields.
fn set_pairs(write: &mut Write<'_>, args: Args<'_>, name: &'static str) -> Result<i64, Error> {
    let pairs = args.from(2);
    if !pairs.len().is_multiple_of(2) {
        return Err(Error::WrongArity(name.into()));
    }
    let key = &args[1];
    let added =
        write.set_fields(key, false, pairs.as_chunks().0.iter().map(|&[field, value]| (field, value)))?;
    write.notify(EventClass::Hash, "hset", key);
    Ok(added)
}

impl Write<'_> {
    /// Sets fields, creating the hash if needed, and returns the number of new ones. Clears their expiry unless
    /// `keep_ttl`.
    pub(super) fn set_fields<'p>(
        &mut self,
        key: &[u8],
        keep_ttl: bool,
        pairs: impl Iterator<Item = (&'p [u8], &'p [u8])> + Clone,
    ) -> Result<i64, Error> {
        self.hash(key)?;
        self.expire_fields_if_needed(key, pairs.clone().map(|(field, _)| field));
        let (limits, seed) = (self.state.settings.hash_limits(), self.state.keyspace.seed());
        let fields = pairs.clone().map(|(field, _)| field);
        let set_in = |hash: &mut HashValue| {
            let mut added = 0;
            for (field, value) in pairs {
                let set = if keep_ttl { HashValue::update } else { HashValue::insert };
                added += i64::from(set(hash, field, value, limits, seed));
            }
            added
        };
        if let Some(mut entry) = self.get_mut_elements(key, fields) {
            return Ok(set_in(hash_mut(&mut entry)));
        }
        let mut hash = HashValue::new();
        let added = set_in(&mut hash);
        self.set(key, Value::hash(hash), None);
        Ok(added)
    }
}

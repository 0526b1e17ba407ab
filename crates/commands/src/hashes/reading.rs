//! Reading fields and values.

use quorate_keyspace::LiveHash;
use quorate_resp::Reply;

use crate::{Args, Error, Read};

/// `HGET key field`
pub(crate) fn hget(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    write_field(read.hash(&args[1])?, &args[2], reply);
    Ok(())
}

/// `HMGET key field [field ...]`
pub(crate) fn hmget(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let hash = read.hash(&args[1])?;
    let fields = args.from(2);
    reply.array(fields.len());
    for field in fields {
        write_field(hash, field, reply);
    }
    Ok(())
}

/// `HEXISTS key field`
pub(crate) fn hexists(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let hash = read.hash(&args[1])?;
    let found = hash.is_some_and(|hash| hash.contains(&args[2]));
    reply.integer(i64::from(found));
    Ok(())
}

/// `HLEN key`
pub(crate) fn hlen(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply.count(read.hash(&args[1])?.map_or(0, LiveHash::len));
    Ok(())
}

/// `HSTRLEN key field`
pub(crate) fn hstrlen(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let hash = read.hash(&args[1])?;
    reply.count(hash.and_then(|hash| hash.get(&args[2])).map_or(0, <[u8]>::len));
    Ok(())
}

/// `HGETALL key`
pub(crate) fn hgetall(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let Some(hash) = read.hash(&args[1])? else {
        reply.map(0);
        return Ok(());
    };
    reply.map(hash.len());
    for (field, value) in hash.iter() {
        reply.bulk(field);
        reply.bulk(value);
    }
    Ok(())
}

/// `HKEYS key`
pub(crate) fn hkeys(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let hash = read.hash(&args[1])?;
    reply.array(hash.map_or(0, LiveHash::len));
    hash.into_iter().flat_map(LiveHash::iter).for_each(|(field, _)| reply.bulk(field));
    Ok(())
}

/// `HVALS key`
pub(crate) fn hvals(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let hash = read.hash(&args[1])?;
    reply.array(hash.map_or(0, LiveHash::len));
    hash.into_iter().flat_map(LiveHash::iter).for_each(|(_, value)| reply.bulk(value));
    Ok(())
}

/// Writes the value of a field, or null.
pub(super) fn write_field(hash: Option<LiveHash<'_>>, field: &[u8], reply: &mut Reply) {
    reply.bulk_or_null(hash.and_then(|hash| hash.get(field)));
}

//! `DBSIZE`, `FLUSHDB`, `FLUSHALL` and `SWAPDB`.

use quorate_resp::Reply;

use super::int;
use crate::{Args, Error, EventClass, Read, Write};

/// The most expired keys that `SWAPDB` removes first. Beyond that, `WATCH` may see an expired key as modified.
const SWAPDB_EXPIRE_MAX: usize = 512;

/// `DBSIZE`
pub(crate) fn dbsize(read: &Read<'_>, _: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply.integer(read.db().len() as i64);
    Ok(())
}

/// `FLUSHDB [ASYNC|SYNC]`
pub(crate) fn flushdb(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    check_flush_options(args)?;
    let (now, version) = (write.now, write.version);
    write.db_mut().flush(now, version);
    write.state.deliveries.flushed(Some(write.db));
    reply.ok();
    Ok(())
}

/// `FLUSHALL [ASYNC|SYNC]`
pub(crate) fn flushall(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    check_flush_options(args)?;
    write.state.keyspace.flush_all(write.now, write.version);
    write.state.deliveries.flushed(None);
    reply.ok();
    Ok(())
}

/// `SWAPDB index1 index2`
pub(crate) fn swapdb(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let first = int(args, 1).map_err(|_| Error::text("ERR invalid first DB index"))?;
    let second = int(args, 2).map_err(|_| Error::text("ERR invalid second DB index"))?;
    let settings = &write.state.settings;
    let (first, second) = (settings.database(first.into())?, settings.database(second.into())?);
    if first != second {
        for gone in write.state.keyspace.remove_expired_keys(write.now, SWAPDB_EXPIRE_MAX) {
            write.events.notify(EventClass::Expired, "expired", gone.db, &gone.key);
        }
        for gone in write.state.keyspace.remove_expired_fields(write.now, write.version, SWAPDB_EXPIRE_MAX) {
            write.events.fields_expired(&gone);
        }
        write.state.keyspace.swap(first, second, write.now, write.version);
        write.state.deliveries.swapped(first, second);
    }
    reply.ok();
    Ok(())
}

/// Accepts `ASYNC` and `SYNC`. Removed data is always freed in the background.
fn check_flush_options(args: Args<'_>) -> Result<(), Error> {
    match args.len() {
        1 => Ok(()),
        2 if args.is(1, "ASYNC") || args.is(1, "SYNC") => Ok(()),
        _ => Err(Error::Syntax),
    }
}

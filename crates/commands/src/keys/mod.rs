//! Generic key commands, which work on values of any type. All checks precede the first change.

pub(crate) mod database;
pub(crate) mod dump;
pub(crate) mod existence;
pub(crate) mod expire;
pub(crate) mod object;
pub(crate) mod rename;
pub(crate) mod scan;
pub(crate) mod ttl;

use quorate_keyspace::DbIndex;

use crate::{Args, Error, State};

/// Argument `i` as C's `int`, with Redis' two different errors.
fn int(args: Args<'_>, i: usize) -> Result<i32, Error> {
    i32::try_from(args.integer(i)?).map_err(|_| {
        Error::text(format!("ERR value is out of range, value must between {} and {}", i32::MIN, i32::MAX))
    })
}

/// Argument `i` as the index of a database.
fn database(state: &State, args: Args<'_>, i: usize) -> Result<DbIndex, Error> {
    state.settings.database(int(args, i)?.into())
}

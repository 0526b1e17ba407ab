//! Replies to writes that change nothing, from a state that is only read.
//!
//! Invariant: [`try_no_op`] succeeds only if the write, applied to the same state at the same time, gives the same reply
//! and has no effect. When in doubt it fails, and the write goes through the log. Errors always do.
//!
//! `DEL`, `UNLINK` and `GETDEL` take no part: an undo must find them in the log, also for a key that is missing.

use std::cell::RefCell;

use quorate_keyspace::{DbIndex, Rng, Seed, Version};
use quorate_resp::Reply;

use crate::{Args, Command, EventClasses, Events, KeyFlag, Read, State, WriteContext, keys, write};

thread_local! {
    static EMPTY: RefCell<State> = RefCell::new(State::new(Seed([0; 16])));
}

/// Writes the reply to a write and returns true, if the write would change nothing. Otherwise writes nothing.
pub fn try_no_op(read: &Read<'_>, command: &Command, args: Args<'_>, reply: &mut Reply) -> bool {
    let (Some(no_op), state) = (command.no_op, read.state) else { return false };
    // Near a memory limit the write may be rejected, or evict.
    let bytes = args.from(0).iter().map(|arg| arg.len() + State::ARGUMENT_BYTES).sum();
    let is_ordinary = state.feature_level >= State::SCRIPT_ROLLBACK.max(command.level)
        && !state.is_over_limit()
        && state.fits_ceiling(bytes)
        && state.check_overdraft(0).is_ok()
        && state.settings.database(read.db.as_u8().into()).is_ok();
    let start = reply.len();
    let is_no_op = is_ordinary
        && read.recording_accesses(|read| no_op(read, command, args, reply))
        && reply.as_bytes().get(start) != Some(&b'-');
    if !is_no_op {
        reply.truncate(start);
    }
    is_no_op
}

/// For a command that does nothing if the keys that it takes from are missing. The command itself replies, on an empty
/// state.
pub(crate) fn if_missing(read: &Read<'_>, command: &Command, args: Args<'_>, reply: &mut Reply) -> bool {
    let Some(keys) = keys(command, args) else { return false };
    let mut sources = keys.iter().filter(|key| !key.flags.has(KeyFlag::Insert));
    // The write would remove a key that has expired.
    if sources.any(|key| read.db().stored(&args[key.index]).is_some()) {
        return false;
    }
    EMPTY.with_borrow_mut(|empty| {
        empty.feature_level = read.state.feature_level;
        let (rng, events) = (&mut Rng::from_u64(0), &mut Events::new(EventClasses::default()));
        let context = WriteContext::new(read.now, Version(1), rng, events);
        write(empty, context, command, args, reply);
        assert!(empty.keyspace.db(DbIndex::ZERO).is_empty(), "{} creates no key by itself", command.name);
    });
    true
}

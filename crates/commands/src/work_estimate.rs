//! Estimates, before a request runs, whether it is short enough for the consensus thread.
//!
//! A row's cost counts elements, and calls `GETSET` constant although it copies a value of any size. So a request is
//! short only if its row and the size of the values that it names both say so, and if it is a command on data at all.
//!
//! Invariant: the estimate chooses a thread and nothing else, so it may differ between nodes and versions.
//! Called by: the apply task.

use quorate_keyspace::DbIndex;

use crate::key_search::all_keys;
use crate::{Args, Command, Group, State, Work};

/// Requests that together pass over at most this many bytes take a few milliseconds.
pub const SHORT_WORK_BYTES_MAX: usize = 4 << 20;
/// The cost of a request without its values, as bytes that are copied in the same time.
const REQUEST_BYTES: usize = 1 << 10;
/// Keys are not looked up if even the largest value of the database keeps the request below this.
const NEGLIGIBLE_BYTES: usize = 16 << 10;

/// Returns an upper estimate of the bytes that a request processes, or `usize::MAX` if they are unbounded.
pub fn work_bytes(state: &State, db: DbIndex, command: &Command, args: Args<'_>) -> usize {
    let is_on_data = !matches!(command.group, Group::Scripting | Group::Server | Group::Connection);
    let is_bounded = command.cost.short_if.map_or(command.is_bounded(), |is_short| is_short(state, db, args));
    if !is_on_data || !is_bounded || command.cost.work == Work::Constant {
        return usize::MAX;
    }
    let db = state.keyspace.db(db);
    let at_most = db.largest_entry_bytes().saturating_mul(args.len());
    if at_most <= NEGLIGIBLE_BYTES {
        return REQUEST_BYTES + at_most;
    }
    let values = all_keys(command, args).into_iter().filter_map(|key| db.stored(args.at(key.index)));
    let bytes = values.map(|entry| {
        let value = entry.value();
        // `HMGET` may name the largest field with each argument.
        let times = if value.as_string().is_some() { 1 } else { args.len().saturating_sub(2).max(1) };
        value.largest_part_bytes().saturating_mul(times)
    });
    bytes.fold(REQUEST_BYTES, usize::saturating_add)
}

/// For commands that make a whole value available at once: a blocked client may then take all of it.
pub(crate) fn has_no_blocked_clients(state: &State, _: DbIndex, _: Args<'_>) -> bool {
    state.waiters.is_empty()
}

/// For `RANDOMKEY`, which searches the database if nearly all keys have expired.
pub(crate) fn has_few_expiries(state: &State, db: DbIndex, _: Args<'_>) -> bool {
    const KEYS_MAX: usize = 10_000;
    state.keyspace.db(db).expiring_len() <= KEYS_MAX
}

/// For `PUBLISH`: matching one pattern is quadratic in the length of the channel at worst.
pub(crate) fn matches_few_patterns(state: &State, _: DbIndex, args: Args<'_>) -> bool {
    let (patterns, len) = (state.subscriptions.len(crate::SubscriptionKind::Pattern), args[1].len());
    patterns.saturating_mul(len).saturating_mul(len) <= SHORT_WORK_BYTES_MAX
}

//! Estimates, before a request runs, how much data it processes.
//!
//! A row's cost counts elements, and calls `GETSET` constant although it copies a value of any size. So the estimate
//! takes the sizes of the values that a request names: their largest parts if its row bounds the number of elements, and
//! otherwise the whole values.
//!
//! Invariant: the estimate changes no result, so it may differ between nodes and versions.
//! Called by: the apply task, to choose a thread and to measure its memory; reads; script trials and dry runs, to give up
//! early.

use quorate_keyspace::{DbIndex, Value};

use crate::key_search::all_keys;
use crate::{Args, Command, Flag, Group, State, Work};

/// Requests that together pass over at most this many bytes take a few milliseconds.
pub const SHORT_WORK_BYTES_MAX: usize = 4 << 20;
/// The cost of a request without its values, as bytes that are copied in the same time.
const REQUEST_BYTES: usize = 1 << 10;
/// Keys are not looked up if even the largest value of the database keeps the request below this.
const NEGLIGIBLE_BYTES: usize = 16 << 10;
/// The cost of visiting a collection's elements, relative to copying their bytes.
const ELEMENT_FACTOR: usize = 6;
/// A scan visits its elements once more for this many bytes of its arguments, which may be a pattern.
const PATTERN_BYTES_PER_VISIT: usize = 32;

/// Returns an upper estimate of the bytes that a request processes, or `usize::MAX` if they are unbounded.
///
/// Many short commands can together store far more than their entry holds. Once an entry has changed much, those that
/// store whole values may therefore have to wait for memory, as a large command does. [`later_work_bytes`] has already
/// moved a transaction with such a command off the consensus thread.
pub fn work_bytes(state: &State, db: DbIndex, command: &Command, args: Args<'_>) -> usize {
    let may_wait = always_visits_all(command) && command.flags.has(Flag::DenyOom) && state.has_changed_much();
    if may_wait { usize::MAX } else { own_work_bytes(state, db, command, args) }
}

/// Like [`work_bytes`], whatever the earlier requests of the entry have done.
pub(crate) fn own_work_bytes(state: &State, db: DbIndex, command: &Command, args: Args<'_>) -> usize {
    let is_on_data = !matches!(command.group, Group::Scripting | Group::Server | Group::Connection);
    if !is_on_data || matches!(command.cost.work, Work::Constant | Work::Pairs | Work::Sorting) {
        return usize::MAX;
    }
    let visits_all = match command.cost.short_if {
        Some(is_short) if is_short(state, db, args) => false,
        None if command.is_bounded() => false,
        None if !command.keys.is_empty() => true,
        _ => return usize::MAX,
    };
    let db = state.keyspace.db(db);
    let at_most = db.largest_entry_bytes().saturating_mul(args.len());
    if at_most <= NEGLIGIBLE_BYTES && command.cost.work != Work::Iteration {
        return REQUEST_BYTES + if visits_all { at_most * ELEMENT_FACTOR } else { at_most };
    }
    let keys = all_keys(command, args);
    let visits = match command.cost.work {
        Work::Iteration => {
            1 + args.from(2).iter().map(|arg| arg.len()).sum::<usize>() / PATTERN_BYTES_PER_VISIT
        }
        // `ZDIFF` visits its first value once for each of the others.
        _ => keys.len(),
    };
    let bytes = |value: &Value| match value.as_string() {
        Some(_) => value.heap_bytes(),
        None if visits_all => value.heap_bytes().saturating_mul(ELEMENT_FACTOR * visits),
        // `HMGET` may name the largest field with each argument.
        None => value.largest_part_bytes().saturating_mul(args.len().saturating_sub(2).max(1)),
    };
    let values = keys.iter().filter_map(|key| db.stored(args.at(key.index)));
    values.map(|entry| bytes(entry.value())).fold(REQUEST_BYTES, usize::saturating_add)
}

/// Like [`work_bytes`], for a request that follows writes which `state` does not show yet. They may put a value of any
/// size under its keys.
pub fn later_work_bytes(state: &State, db: DbIndex, command: &Command, args: Args<'_>) -> usize {
    if always_visits_all(command) { usize::MAX } else { work_bytes(state, db, command, args) }
}

fn always_visits_all(command: &Command) -> bool {
    !command.is_bounded() && command.cost.short_if.is_none()
}

/// Returns how far a request may write into the string at its key without filling a long gap. Shorter gaps add up, so
/// they count too once an entry has changed much.
pub(crate) fn near_bytes_max(state: &State, db: DbIndex, args: Args<'_>) -> i64 {
    let string = state.keyspace.db(db).stored(&args[1]).and_then(|entry| entry.value().as_string());
    let gap_bytes = if state.has_changed_much() { NEGLIGIBLE_BYTES } else { SHORT_WORK_BYTES_MAX / 8 };
    (string.map_or(0, |string| string.len()) + gap_bytes) as i64
}

/// For commands whose second argument is an optional count of elements. A negative one may repeat the largest element.
pub(crate) fn returns_few(_: &State, _: DbIndex, args: Args<'_>) -> bool {
    args.len() <= 2 || args.integer(2).ok().is_none_or(|count| (-16..=1000).contains(&count))
}

/// For `RESTORE`, whose payload may be compressed a hundredfold.
pub(crate) fn has_small_payload(_: &State, _: DbIndex, args: Args<'_>) -> bool {
    args.get(3).is_none_or(|payload| payload.len() <= 4 << 10)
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

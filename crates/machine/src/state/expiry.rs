//! Active expiry: removes the keys and hash fields that are due, in rounds of a bounded size.
//!
//! A due key is logically gone already, so its removal changes only `DBSIZE`, the memory in use and notifications.

use quorate_commands::{EventClass, Events, State};
use quorate_keyspace::Version;
use quorate_mutations::Mutation;

use super::effects::{EntryStats, Frontend, Writer};

/// The most due keys, and due hash fields, that one round removes.
const EXPIRED_PER_ROUND_MAX: usize = 512;

/// Whether a key or a field is due and still stored.
pub(super) fn is_due(state: &State) -> bool {
    state.keyspace.next_expiry().is_some_and(|next| next <= state.clock)
}

/// Runs one round. Returns whether it has removed anything.
pub(super) fn run_round(
    state: &mut State,
    version: Version,
    events: &mut Events,
    stats: &mut EntryStats,
    frontend: &mut impl Frontend,
) -> bool {
    let (now, before) = (state.clock, (stats.expired_keys, stats.expired_fields));
    let keys_max =
        if Mutation::LocalExpiry.is_on() && !frontend.is_idle() { 0 } else { EXPIRED_PER_ROUND_MAX };
    for gone in frontend.measure("expire-cycle", || state.keyspace.remove_expired_keys(now, keys_max)) {
        events.notify(EventClass::Expired, "expired", gone.db, &gone.key);
        stats.expired_keys += 1;
    }
    let expire = || state.keyspace.remove_expired_fields(now, version, EXPIRED_PER_ROUND_MAX);
    for gone in frontend.measure("expire-cycle", expire) {
        events.fields_expired(&gone);
        stats.expired_fields += gone.fields as u64;
    }
    frontend.written(state, Writer::Expiry);
    before != (stats.expired_keys, stats.expired_fields)
}

//! Moves the cluster time of a state back, for a restore. A running cluster's time never decreases.
//!
//! Expiries and the idle times of consumer groups move with it, so every TTL keeps its remaining length. Stream ids are
//! data, and stay as they are.

use quorate_commands::State;
use quorate_keyspace::{Entry, Group, HashValue, Millis, StreamId, StreamValue};

/// Sets cluster time to `to`, unless it is earlier already.
pub(super) fn rewind(state: &mut State, to: Millis) {
    let distance_ms = state.clock.0.saturating_sub(to.0);
    if distance_ms <= 0 {
        return;
    }
    let shift = |time: Millis| Millis(time.0.saturating_sub(distance_ms).max(1));
    // At this time no key has expired, so those that await their removal stay expired too.
    let epoch = Millis(0);
    let has_times = |entry: &Entry| {
        entry.expires().is_some()
            || entry.has_expiring_fields()
            || entry.value().as_stream().is_some_and(|stream| stream.groups().len() > 0)
    };
    for index in state.keyspace.dbs().map(|(index, _)| index).collect::<Vec<_>>() {
        let db = state.keyspace.db_mut(index);
        let timed = db.iter(epoch).filter(|(_, entry)| has_times(entry));
        let timed: Vec<_> =
            timed.map(|(key, entry)| (key.clone(), entry.expires(), entry.version())).collect();
        for (key, expires, version) in timed {
            db.set_expiry(&key, expires.map(shift), epoch, version);
            let Some(mut entry) = db.get_mut(&key, epoch, version) else { continue };
            if let Some(hash) = entry.value_mut().as_hash_mut() {
                shift_fields(hash, shift);
            } else if let Some(stream) = entry.value_mut().as_stream_mut() {
                shift_groups(stream, shift);
            }
        }
    }
    state.clock = to;
}

fn shift_fields(hash: &mut HashValue, shift: impl Fn(Millis) -> Millis) {
    let timed = hash.iter_with_expiries().filter_map(|(field, _, expires)| Some((field.to_vec(), expires?)));
    for (field, expires) in timed.collect::<Vec<_>>() {
        hash.set_expires(&field, Some(shift(expires)));
    }
}

fn shift_groups(stream: &mut StreamValue, shift: impl Fn(Millis) -> Millis) {
    for before in stream.groups().cloned().collect::<Vec<Group>>() {
        stream.change_group(before.name(), |_, group| {
            for pending in before.pending_from(StreamId::new(0, 0)) {
                group.assign(pending.id, &pending.consumer, shift(pending.delivered), pending.deliveries);
            }
            for consumer in before.consumers() {
                group.mark_seen(consumer.name(), shift(consumer.seen()));
                if let Some(active) = consumer.active() {
                    group.mark_active(consumer.name(), shift(active));
                }
            }
        });
    }
}

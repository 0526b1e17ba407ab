//! Streams in unusual states, such as those that only `RESTORE` or `XSETID` can create.

use std::assert_matches;

use quorate_keyspace::{
    Consumer, DbIndex, Group, Millis, ProducerRetention, Producers, Rng, Seed, StreamId, StreamLimits,
    StreamValue, Value as Stored,
};
use quorate_resp::Value;

use crate::fuzzing::Machine;
use crate::{MemoryCeiling, State, rdb};

fn run(machine: &mut Machine, request: &str) -> Value {
    let reply = machine.run(&Vec::from_iter(request.split(' ')));
    assert!(!matches!(reply, Value::Error(_)), "{request}: {reply:?}");
    reply
}

fn restore(machine: &mut Machine, key: &str, payload: &[u8]) {
    let reply = machine.run(&[b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"]);
    assert_matches!(reply, Value::Simple(_));
}

/// Returns a machine with an empty stream `s`, whose counters all have the value `count`.
fn restored(seconds: u64, messages_max: u64, count: u64) -> Machine {
    let mut stream = StreamValue::new();
    stream.entries_mut().set_ids(StreamId::MIN, Some(count), None);
    *stream.producers_mut() = Producers::new(ProducerRetention { seconds, messages_max }, count, count);
    let mut machine = Machine::new(State::new(Seed([7; 16])));
    restore(&mut machine, "s", &rdb::dump(&Stored::Stream(stream.into())));
    machine
}

fn send(machine: &mut Machine, key: &str, message: u64) -> Value {
    run(machine, &format!("XADD {key} IDMP p {message} * f v"))
}

fn set_last_id(machine: &mut Machine, ms: u64) {
    run(machine, "XTRIM s MAXLEN 0");
    run(machine, &format!("XSETID s {ms}-0"));
}

#[test]
fn counters_wrap_around() {
    let mut machine = restored(100, 100, u64::MAX);
    assert_eq!(send(&mut machine, "s", 1), send(&mut machine, "s", 1));
    let Value::Map(info) = run(&mut machine, "XINFO STREAM s") else { panic!("expected a map") };
    for name in ["entries-added", "iids-added", "iids-duplicates"] {
        assert!(info.contains(&(Value::Bulk(name.into()), Value::Integer(0))), "{name}: {info:?}");
    }
}

#[test]
fn a_retention_of_zero_retains_nothing() {
    for (seconds, messages_max) in [(0, 100), (100, 0), (0, 0)] {
        let mut machine = restored(seconds, messages_max, 0);
        assert_ne!(send(&mut machine, "s", 1), send(&mut machine, "s", 1));
        machine.assert_round_trip();
    }
}

#[test]
fn a_replica_from_a_snapshot_deduplicates_alike_after_the_last_id_was_lowered() {
    let mut rng = Rng::from_u64(1);
    let (mut machine, mut replica) = (restored(1, 4, 0), restored(1, 4, 0));
    for _ in 0..2000 {
        machine.state.clock.0 += rng.below(600) as i64;
        replica.state = State::decode(machine.state.capture().encode()).expect("a valid snapshot");
        let (ms, message) = (machine.state.clock.0 as u64 + 2000 * rng.below(3), rng.below(5));
        // The lower level has the bug of 0.5.0, but the state that it leaves must not matter afterwards.
        let level = State::LOWERED_STREAM_IDS - rng.below(2) as u32;
        let [first, second] = [&mut machine, &mut replica].map(|node| {
            node.feature_level = level;
            set_last_id(node, ms);
            (send(node, "s", message), node.state.digest())
        });
        assert!(first == second || level < State::LOWERED_STREAM_IDS, "{first:?} and {second:?}");
    }
}

#[test]
fn a_dump_is_valid_after_the_last_id_was_lowered() {
    let mut machine = restored(1, 100, 0);
    let first = send(&mut machine, "s", 1);
    set_last_id(&mut machine, 1 << 50);
    send(&mut machine, "s", 2);
    set_last_id(&mut machine, 500);
    let copy = |machine: &mut Machine| {
        let Value::Bulk(payload) = run(machine, "DUMP s") else { panic!("expected a payload") };
        restore(machine, "copy", &payload);
    };
    let third = send(&mut machine, "s", 3);
    copy(&mut machine);
    assert_eq!([1, 3].map(|message| send(&mut machine, "copy", message)), [first, third.clone()]);

    // The expired message stays behind the second one, so its ID is then retained twice.
    machine.state.clock.0 += 2000;
    let again = send(&mut machine, "s", 3);
    assert_ne!(again, third);
    copy(&mut machine);
    assert_eq!(send(&mut machine, "copy", 3), again);
}

/// Returns a machine at this level whose stream retains message 2 twice: expired, and live. Message 1 is older, and live.
fn with_a_repeated_message(level: u32) -> (Machine, Value) {
    let mut machine = restored(1, 3, 0);
    machine.feature_level = level;
    set_last_id(&mut machine, 1 << 50);
    send(&mut machine, "s", 1);
    set_last_id(&mut machine, 0);
    let expired = send(&mut machine, "s", 2);
    machine.state.clock.0 += 2000;
    let live = send(&mut machine, "s", 2);
    assert_ne!(live, expired);
    (machine, live)
}

#[test]
fn a_repeated_message_outlives_its_expired_record_from_its_level_on() {
    for level in [State::LOWERED_STREAM_IDS - 1, State::LOWERED_STREAM_IDS] {
        let (mut machine, live) = with_a_repeated_message(level);
        // These displace message 1 and the expired record.
        send(&mut machine, "s", 3);
        send(&mut machine, "s", 4);
        assert_eq!(send(&mut machine, "s", 2) == live, level == State::LOWERED_STREAM_IDS);
        machine.assert_round_trip();
    }
}

#[test]
fn nodes_agree_on_a_message_that_was_repeated_before_the_level_rose() {
    let (mut machine, live) = with_a_repeated_message(State::LOWERED_STREAM_IDS - 1);
    send(&mut machine, "s", 3);
    send(&mut machine, "s", 4);
    let replica = Machine::new(State::decode(machine.state.capture().encode()).expect("a valid snapshot"));
    for mut node in [machine, replica] {
        node.feature_level = State::LOWERED_STREAM_IDS;
        assert_eq!(send(&mut node, "s", 2), live);
    }
}

#[test]
fn a_dump_keeps_all_records_below_its_level() {
    for level in [State::LOWERED_STREAM_IDS - 1, State::LOWERED_STREAM_IDS] {
        let (mut machine, _) = with_a_repeated_message(level);
        let Value::Bulk(payload) = run(&mut machine, "DUMP s") else { panic!("expected a payload") };
        let reply = machine.run(&[&b"RESTORE"[..], b"copy", b"0", &payload]);
        assert_eq!(reply.as_error().is_none(), level == State::LOWERED_STREAM_IDS, "{reply:?}");
    }
}

#[test]
fn a_claimed_entry_with_the_highest_id_is_not_new_again() {
    for (level, expected) in [(State::HIGHEST_ID_ONCE - 1, 2), (State::HIGHEST_ID_ONCE, 1)] {
        for id in [StreamId::MAX, StreamId::new(u64::MAX, u64::MAX - 1)] {
            let mut machine = restored(1, 1, 0);
            machine.feature_level = level;
            run(&mut machine, &format!("XADD s {}-{} f v", id.ms, id.seq));
            run(&mut machine, "XGROUP CREATE s g 0");
            let mut read = |consumer: &str| {
                let reply = run(&mut machine, &format!("XREADGROUP GROUP g {consumer} CLAIM 0 STREAMS s >"));
                let Value::Map(streams) = reply else { panic!("expected a map: {reply:?}") };
                let Value::Array(entries) = &streams[0].1 else { panic!("expected entries: {streams:?}") };
                entries.len()
            };
            assert_eq!([read("first"), read("second")], [1, if id == StreamId::MAX { expected } else { 1 }]);
        }
    }
}

const MIB: usize = 1 << 20;

/// Returns a stream of at least `bytes`, nearly all of them in `part`.
fn stream_of(part: &str, bytes: usize) -> Stored {
    let consumer = |name: &[u8]| Consumer::new(name, Millis(0), None);
    let mut stream = StreamValue::new();
    stream.add_group(Group::new(b"g", StreamId::MIN, None));
    stream.change_group(b"g", |_, group| group.add_consumer(consumer(b"c")));
    let (mut id, one_entry_per_block) =
        (StreamId::MIN, StreamLimits { entries_max: 1, ..StreamLimits::default() });
    while stream.heap_bytes() < bytes {
        id.ms += 1;
        let name = &id.ms.to_be_bytes();
        match part {
            "blocks" => stream.entries_mut().append(id, &[b"f", b"v"], one_entry_per_block),
            "groups" => _ = stream.add_group(Group::new(name, id, None)),
            "consumers" => _ = stream.change_group(b"g", |_, group| group.add_consumer(consumer(name))),
            "pending" => _ = stream.change_group(b"g", |_, group| group.assign(id, b"c", Millis(0), 1)),
            _ => stream.producers_mut().record(name, b"m", id, Millis(0)),
        }
    }
    Stored::stream(stream)
}

/// Returns `OK` or the error code of the request.
fn outcome(machine: &mut Machine, request: &[&[u8]]) -> String {
    String::from_utf8_lossy(machine.run(request).as_error().map_or(b"OK", |text| &text[..3])).into_owned()
}

/// Restores a payload with at most `room` bytes, and hardly less, below the end of the overdraft. At such a small limit,
/// the ceiling is 8/32 of it, and the overdraft 1/32.
fn restore_with_room(payload: &[u8], room: usize, level: u32) -> String {
    let mut machine = Machine::new(State::new(Seed([7; 16])));
    machine.feature_level = level;
    machine.state.memory = MemoryCeiling::new(&[(machine.state.used_bytes() + room) as u64 / 9 * 32], 0);
    outcome(&mut machine, &[b"RESTORE", b"s", b"0", payload])
}

#[test]
fn every_part_of_a_restored_stream_counts_against_the_ceiling_from_its_level_on() {
    for part in ["blocks", "groups", "consumers", "pending", "producers"] {
        let payload = rdb::dump(&stream_of(part, 3 * MIB / 2));
        let (mut unlimited, level) = (restored(1, 1, 0), State::WHOLE_STREAM_GROWTH);
        restore(&mut unlimited, "s", &payload);
        let db = unlimited.state.keyspace.db(DbIndex::ZERO);
        let bytes = db.get(b"s", Millis(0)).expect("the restored key").value().heap_bytes();
        // The roots of trees count too. Each producer has two, and its records are read into a buffer first.
        let needed = if part == "producers" { 2 * bytes } else { bytes + 256 };
        assert_eq!(restore_with_room(&payload, needed, level), "OK", "{part}");
        assert_eq!(restore_with_room(&payload, bytes - 1, level), "OOM", "{part}");
        assert_eq!(restore_with_room(&payload, bytes - 1, level - 1), "OK", "{part}");
    }
}

#[test]
fn a_restored_stream_is_rejected_before_it_is_read_to_its_end() {
    for part in ["blocks", "groups", "consumers", "pending"] {
        let payload = rdb::dump(&stream_of(part, 2 * MIB));
        let truncated = rdb::seal(payload[..payload.len() - 200].to_vec());
        assert_eq!(restore_with_room(&truncated, MIB, State::WHOLE_STREAM_GROWTH), "OOM", "{part}");
    }
}

#[test]
fn a_restored_stream_may_be_larger_than_a_temporary_buffer() {
    // A buffer gets half of the 11 MiB below the ceiling and of the reserve, which is 8 MiB.
    let payload = rdb::dump(&stream_of("groups", 10 * MIB));
    assert_eq!(restore_with_room(&payload, 25 * MIB / 2, State::WHOLE_STREAM_GROWTH), "OK");
}

#[test]
fn a_stream_of_a_few_mib_can_be_restored_just_below_the_ceiling() {
    // The ceiling is 56 MiB, and large allocations stop at 40 MiB. A buffer gets 4 MiB there.
    for (mib, expected) in [(3, "OK"), (6, "OOM")] {
        let mut machine = restored(1, 1, 0);
        run(&mut machine, &format!("SETRANGE large {} x", 47 * MIB));
        machine.state.memory = MemoryCeiling::new(&[128 * MIB as u64], 0);
        let payload = rdb::dump(&stream_of("groups", mib * MIB));
        assert_eq!(outcome(&mut machine, &[b"RESTORE", b"new", b"0", &payload]), expected, "{mib} MiB");
    }
}

#[test]
fn a_restored_stream_gets_the_room_of_the_value_that_it_replaces_within_the_free_memory() {
    // The new stream is built beside the old one, in the room and the reserve of 8 MiB.
    for (old_mib, new_mib, expected) in [(6, 6, "OK"), (2, 6, "OOM"), (10, 10, "OOM")] {
        let mut machine = restored(1, 1, 0);
        run(&mut machine, &format!("SETRANGE old {} x", old_mib * MIB));
        let payload = rdb::dump(&stream_of("groups", new_mib * MIB));
        let request: [&[u8]; 5] = [b"RESTORE", b"old", b"0", &payload, b"REPLACE"];
        machine.state.memory = MemoryCeiling::new(&[128 * MIB as u64], 0);
        machine.state.memory.script_bytes = machine.state.growth_bytes_max() - MIB;
        assert_eq!(outcome(&mut machine, &request), expected, "{old_mib} to {new_mib} MiB");
    }
}

#[test]
fn the_consumer_name_counts_once_for_each_stream_that_lacks_it_from_its_level_on() {
    let keys = Vec::from_iter((0..100).map(|n| format!("s{n}")));
    let (long, short) = (vec![b'c'; MIB / 2], b"c");
    for id in [b">", b"0"] {
        let mut machine = restored(1, 1, 0);
        keys.iter().for_each(|key| _ = run(&mut machine, &format!("XGROUP CREATE {key} g 0 MKSTREAM")));
        // The data is beyond the ceiling and its overdraft.
        let mut read = |consumer: &[u8], level: u32| {
            let mut request: Vec<&[u8]> = vec![b"XREADGROUP", b"GROUP", b"g", consumer, b"STREAMS"];
            request.extend(keys.iter().map(String::as_bytes).chain(keys.iter().map(|_| &id[..])));
            (machine.feature_level, machine.state.memory) = (level, MemoryCeiling::new(&[1024], 0));
            machine.run(&request).as_error().map(|text| text[..3].to_vec())
        };
        assert_eq!(read(&long, State::COPIED_NAMES_GROWTH), Some(b"OOM".to_vec()));
        assert_eq!(read(short, State::COPIED_NAMES_GROWTH), None);
        assert_eq!(read(&long, State::COPIED_NAMES_GROWTH - 1), None);
        assert_eq!(read(&long, State::COPIED_NAMES_GROWTH), None, "the consumers exist");
    }
}

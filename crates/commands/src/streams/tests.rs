//! Streams in states that only `RESTORE` or `XSETID` can create.

use quorate_keyspace::{ProducerRetention, Producers, Rng, Seed, StreamId, StreamValue, Value as Stored};
use quorate_resp::Value;

use crate::fuzzing::Machine;
use crate::{State, rdb};

fn run(machine: &mut Machine, request: &str) -> Value {
    let reply = machine.run(&Vec::from_iter(request.split(' ')));
    assert!(!matches!(reply, Value::Error(_)), "{request}: {reply:?}");
    reply
}

fn restore(machine: &mut Machine, key: &str, payload: &[u8]) {
    let reply = machine.run(&[b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"]);
    assert!(matches!(reply, Value::Simple(_)), "{reply:?}");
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
    for _ in 0..1000 {
        machine.state.clock.0 += rng.below(600) as i64;
        replica.state = State::decode(machine.state.capture().encode()).expect("a valid snapshot");
        let (ms, message) = (machine.state.clock.0 as u64 + 2000 * rng.below(3), rng.below(5));
        set_last_id(&mut machine, ms);
        set_last_id(&mut replica, ms);
        assert_eq!(send(&mut machine, "s", message), send(&mut replica, "s", message));
        assert_eq!(machine.state.digest(), replica.state.digest());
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

//! Each way in which a pending entry can change a key, compared with what applying the entry does.

use bytes::BytesMut;
use quorate_commands::{Ticket, Unblock};
use quorate_keyspace::{DbIndex, Millis};
use quorate_raft_types::{Members, Payload};
use quorate_resp::Request;

use super::{Machine, ORIGIN, batch};
use crate::log::batch::{BatchBuilder, Origin, Timestamp, level, node_timeout, set_timestamp, tick};
use crate::state::effects::Audience;
use crate::state::footprint::{Exposure, Footprint, exposure, hash, side_effects_if_disjoint};
use crate::state::internal;

/// The timestamp of the pending entry. The setup runs at 1.
const PENDING_TIME: Millis = Millis(100);

/// Returns whether a read of `k` must wait for `pending`, or needs a dry run. If it need not, checks that the entry leaves `k` unchanged.
fn conflicts(setup: &[&str], mut pending: BytesMut) -> bool {
    let mut machine = Machine::new(Audience::default());
    machine.apply(1, batch(ORIGIN, 1, setup));
    set_timestamp(&mut pending, Timestamp { time: PENDING_TIME, seed: 0 }).unwrap();
    let footprint = Footprint::of(&Payload::Data(pending.clone().freeze()));
    let is_conflict = side_effects_if_disjoint([&footprint], &[hash(b"k")]).is_none_or(|effects| {
        exposure(&machine.replicated.state, DbIndex::ZERO, b"k", effects) != Exposure::Unaffected
    });
    let version = |machine: &Machine| {
        let state = &machine.replicated.state;
        state.keyspace.db(DbIndex::ZERO).key_version(b"k", state.clock)
    };
    let before = version(&machine);
    machine.apply(PENDING_TIME.0, pending);
    assert!(is_conflict || version(&machine) == before, "a change was overlooked after {setup:?}");
    is_conflict
}

fn write(request: &str) -> BytesMut {
    batch(ORIGIN, 2, &[request])
}

fn built(build: impl FnOnce(&mut BatchBuilder)) -> BytesMut {
    let mut builder = BatchBuilder::with_capacity(0);
    build(&mut builder);
    builder.seal(ORIGIN, 2)
}

fn words(line: &str) -> std::vec::IntoIter<&[u8]> {
    line.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter()
}

#[test]
fn a_write_conflicts_with_the_keys_that_it_names() {
    for request in ["SET other k", "MSET a k b k", "DEL a b", "BLPOP a 0", "PUBLISH k k"] {
        assert!(!conflicts(&["SET k v"], write(request)), "{request}");
    }
    let named = [
        "SET k w",
        "MSET a 1 k 2",
        "RENAME a k",
        "PEXPIRE k 1",
        "BLMOVE a k LEFT LEFT 0",
        "GEORADIUS a 0 0 1 km STORE b STORE k",
        "XREADGROUP GROUP STREAMS c STREAMS k >",
    ];
    for request in named {
        assert!(conflicts(&["SET k v"], write(request)), "{request}");
    }
}

#[test]
fn a_write_in_another_database_conflicts_by_name() {
    for request in ["MOVE k 0", "COPY a k DB 0"] {
        let pending = built(|builder| builder.push(DbIndex::new(1).unwrap(), None, words(request)));
        assert!(conflicts(&[], pending), "{request}");
    }
}

#[test]
fn a_transaction_conflicts_if_one_of_its_writes_does() {
    for (last, expected) in [("SET b 1", false), ("SET k 1", true), ("FLUSHDB", true)] {
        let requests = ["SET a 1", last].map(|request| (DbIndex::ZERO, None, words(request)));
        let pending = built(|builder| builder.push_transaction(&[], requests.into_iter()));
        assert_eq!(conflicts(&["SET k v"], pending), expected, "{last}");
    }
}

#[test]
fn a_write_with_unknown_keys_conflicts_with_every_read() {
    let unknown = [
        "EVAL redis.call('del','k') 1 other",
        "FLUSHALL",
        "SWAPDB 0 1",
        "SORT a BY * STORE b",
        "CONFIG SET maxmemory 1",
        "ACL SETUSER someone off",
        "NO-SUCH-COMMAND a",
    ];
    for request in unknown {
        assert!(conflicts(&["SET k v"], write(request)), "{request}");
    }
    assert!(conflicts(&[], level(0)));
    for payload in [Payload::Members(Members::default()), Payload::Data("malformed".into())] {
        assert!(matches!(Footprint::of(&payload), Footprint::Everything), "{payload:?}");
    }
}

#[test]
fn a_timestamp_conflicts_with_the_keys_and_fields_that_it_expires() {
    assert!(conflicts(&["SET k v PX 50"], write("SET other v")));
    assert!(conflicts(&["HSET k f v g v", "HPEXPIRE k 50 FIELDS 1 f"], write("SET other v")));
    assert!(!conflicts(&["SET k v PX 5000", "SET a v PX 50"], write("SET other v")));
    let ticks = [7, 9, 8].map(|time| Payload::Data(tick(Timestamp { time: Millis(time), seed: 0 })));
    let footprints: Vec<_> = ticks.iter().chain([&Payload::Blank]).map(Footprint::of).collect();
    let effects = side_effects_if_disjoint(&footprints, &[hash(b"k")]);
    assert_eq!(effects.map(|effects| effects.time), Some(Millis(9)));
}

#[test]
fn a_key_that_can_be_evicted_is_exposed_to_every_entry() {
    let cases = [
        ("allkeys-lru", "SET k v", true),
        ("allkeys-lru", "SET a v", false),
        ("volatile-lru", "SET k v PX 5000", true),
        ("volatile-lru", "SET k v", false),
        ("noeviction", "SET k v", false),
    ];
    for (policy, setup, expected) in cases {
        let limit = format!("CONFIG SET maxmemory 100000000 maxmemory-policy {policy}");
        assert_eq!(conflicts(&[limit.as_str(), setup], write("SET other v")), expected, "{policy}: {setup}");
    }
    // Without `maxmemory`, the policy evicts at the memory ceiling.
    assert!(conflicts(&["CONFIG SET maxmemory-policy allkeys-lru", "SET k v"], write("SET other v")));
}

#[test]
fn a_key_that_a_blocked_client_names_is_exposed_to_every_entry() {
    let chain = ["BLMOVE a b LEFT LEFT 0", "BLMOVE b k LEFT LEFT 0"];
    assert!(conflicts(&chain, write("RPUSH a x")));
    assert!(conflicts(&["RPUSH k x", chain[0], chain[1]], write("RPUSH a x")));
    assert!(!conflicts(&["SET k v", chain[0], chain[1]], write("RPUSH a x")), "no client moves to a string");
    assert!(!conflicts(&chain[..1], write("RPUSH a x")));
    assert!(conflicts(&["BLPOP a 0"; 200], write("SET other v")), "too many to search");
    let unblock = built(|builder| builder.push_unblock(Ticket(1), Unblock::Gone));
    assert!(!conflicts(&["BLPOP a 0"], unblock));
}

#[test]
fn an_entry_that_can_return_a_delivery_conflicts_with_every_read() {
    let popped = ["RPUSH k x", "BLPOP k 0"];
    let sent = |request: Request| built(|builder| builder.push_internal(request.args()));
    assert!(conflicts(&popped, sent(internal::ack_deliveries(&[(Ticket(1), false)]))));
    assert!(conflicts(&popped, node_timeout(ORIGIN)));
    assert!(conflicts(&popped, batch(Origin { incarnation: 2, ..ORIGIN }, 1, &[])));
    assert!(!conflicts(&popped, sent(internal::ack_deliveries(&[(Ticket(1), true)]))));
    assert!(!conflicts(&popped, sent(internal::compare_subscriptions())));
    assert!(conflicts(&popped, sent(internal::first_password("secret", crate::level::LEVEL))));
}

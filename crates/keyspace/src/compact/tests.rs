//! Compaction changes nothing observable, in bounded steps, and terminates. `crates/commands/tests/compaction.rs` tests
//! its effect on the allocator.

use proptest::prelude::*;

use super::*;
use crate::{
    Blob, Consumer, CowMap, DbIndex, End, Group, HashLimits, HashValue, Keyspace, ListLimit, ListValue,
    Millis, Rng, Seed, SetLimits, SetValue, SortedSetLimits, SortedSetValue, StreamId, StreamLimits,
    StreamValue, Version,
};

const SEED: Seed = Seed([7; 16]);
const NOW: Millis = Millis(1_000);
const LIST_LIMIT: ListLimit = ListLimit::Elements(4);
/// The kinds of value that `empty` and `add` know.
const KINDS: usize = 9;
const STRING: usize = 0;
const INTEGER_SET: usize = 1;
const TIMED_HASH: usize = 2;

fn empty(kind: usize) -> Value {
    match kind {
        STRING => Value::string(b""),
        INTEGER_SET | 3 => Value::set(SetValue::new()),
        TIMED_HASH | 4 => Value::hash(HashValue::new()),
        5 | 6 => Value::sorted_set(SortedSetValue::new()),
        7 => Value::list(ListValue::new()),
        _ => Value::stream(StreamValue::new()),
    }
}

/// Returns the `n`th name, padded to `len` bytes.
fn name(n: usize, len: usize) -> Vec<u8> {
    format!("n{n:<len$}").into_bytes()
}

/// Adds the `n`th element, of about `len` bytes.
fn add(value: &mut Value, kind: usize, n: usize, len: usize) {
    let element = name(n, len);
    match value {
        Value::String(string) => _ = string.append(&element),
        Value::Set(set) => {
            let member = if kind == INTEGER_SET { (n << 16).to_string().into_bytes() } else { element };
            set.insert(&member, SetLimits::default(), SEED);
        }
        Value::Hash(hash) => {
            hash.insert(&element, &element, HashLimits::default(), SEED);
            hash.set_expires(&element, (kind == TIMED_HASH).then_some(Millis(2_000 + n as i64)));
        }
        Value::SortedSet(set) => {
            set.insert(&element, (n * kind % 97) as f64, SortedSetLimits::default(), SEED);
        }
        Value::List(list) => {
            let list = Arc::make_mut(list);
            list.convert_for(&[&element], LIST_LIMIT);
            list.push([End::Head, End::Tail][n % 2], &element, LIST_LIMIT);
        }
        Value::Stream(stream) => {
            let stream = Arc::make_mut(stream);
            let id = StreamId::new(stream.entries().last_id().ms + 1, 0);
            let limits = StreamLimits { entries_max: 4, ..StreamLimits::default() };
            stream.entries_mut().append(id, &[b"field", &element], limits);
            let (group, owner) = (name(n % 2, 30), name(n % 3, 30));
            stream.add_group(Group::new(&group, StreamId::MIN, None));
            stream.change_group(&group, |_, group| {
                group.add_consumer(Consumer::new(&owner, NOW, None));
                group.assign(id, &owner, NOW, 1);
            });
            stream.producers_mut().record(&owner, &name(id.ms as usize, 30), id, NOW);
        }
    }
}

/// Removes an element, unless it is the last.
fn remove(value: &mut Value, rng: &mut Rng) {
    match value {
        Value::Set(set) if set.len() > 1 => drop(set.take_nth(rng.index(set.len()))),
        Value::Hash(hash) if hash.len() > 1 => {
            let field = hash.nth(rng.index(hash.len())).expect("a field").0.to_vec();
            hash.remove(&field);
        }
        Value::SortedSet(set) if set.len() > 1 => {
            let rank = rng.index(set.len());
            set.remove_range(rank..rank + 1);
        }
        Value::List(list) if list.len() > 1 => {
            let at = rng.index(list.len());
            Arc::make_mut(list).remove_range(at, at + 1, LIST_LIMIT);
        }
        Value::Stream(stream) => {
            let id = StreamId::new(rng.below(stream.entries().last_id().ms + 1), 0);
            Arc::make_mut(stream).entries_mut().delete(id);
            Arc::make_mut(stream).acknowledge_in_all_groups(id);
        }
        _ => {}
    }
}

fn value_of(kind: usize, elements: usize, len: usize) -> Value {
    let mut value = empty(kind);
    (0..elements).for_each(|n| add(&mut value, kind, n, len));
    value
}

fn keyspace_of(value: Value) -> Keyspace {
    let mut keyspace = Keyspace::new(SEED);
    keyspace.db_mut(DbIndex::ZERO).set(b"key", value, None, Version(1));
    keyspace
}

/// Makes one random change.
fn change(keyspace: &mut Keyspace, mut rng: Rng, version: Version) {
    let dbs = [0, 0, 0, 0, 3, 200].map(|number| DbIndex::new(number).expect("a database"));
    let index = dbs[rng.index(dbs.len())];
    let key = name(rng.index(6), [0, 40, 300][rng.index(3)]);
    let expires = (rng.below(2) == 0).then(|| Millis(2_000 + rng.below(1_000) as i64));
    let (kind, elements) = (rng.index(KINDS), [1, 3, 20, 140, 600][rng.index(5)]);
    let len = [0, 10, 40, 300, 20_000][rng.index(if elements <= 3 { 5 } else { 4 })];
    let db = keyspace.db_mut(index);
    match rng.below(50) {
        0..12 => drop(db.set(&key, value_of(kind, elements, len), expires, version)),
        12..16 => (0..elements.min(100)).for_each(|_| {
            db.set(&name(rng.index(300), 40), Value::string(&name(0, len)), expires, version);
        }),
        16..32 => {
            let Some(mut entry) = db.get_mut(&key, NOW, version) else { return };
            for _ in 0..elements.min(100) {
                match kind % 2 {
                    0 => add(entry.value_mut(), kind, rng.index(1_000), len),
                    _ => remove(entry.value_mut(), &mut rng),
                }
            }
        }
        32..36 => (0..elements).for_each(|_| drop(db.remove(&name(rng.index(300), 40), NOW, version))),
        36..40 => _ = db.set_expiry(&key, expires, NOW, version),
        40..44 => {
            if let Some(copy) = db.get(&key, NOW).map(|entry| entry.value().clone()) {
                db.set(&name(rng.index(6), 0), copy, expires, version);
            }
        }
        44 => drop(db.await_key(&key)),
        45 => _ = db.flush(NOW, version),
        46 => keyspace.swap(dbs[0], dbs[5], NOW, version),
        47 => drop(keyspace.remove_expired_keys(Millis(2_500), elements)),
        48 => drop(keyspace.remove_expired_fields(Millis(2_100), version, elements)),
        _ => {
            *keyspace = Keyspace::decode(keyspace.capture().encode()).expect("a snapshot decodes");
            keyspace.track_changes(true);
        }
    }
    drop(keyspace.take_garbage());
}

/// Compares what a snapshot omits.
fn assert_same_local_state(a: &mut Keyspace, b: &mut Keyspace) {
    assert_eq!((a.memory_bytes(), a.next_expiry()), (b.memory_bytes(), b.next_expiry()));
    assert_eq!(a.take_changes(), b.take_changes());
    assert!(a.indexes().eq(b.indexes()));
    for index in a.indexes().collect::<Vec<_>>() {
        assert_eq!(a.db_mut(index).take_ready_keys(), b.db_mut(index).take_ready_keys());
    }
}

/// Runs a pass, and returns its cursor, its number of steps, and the most allocations that a step moved.
fn pass(keyspace: &mut Keyspace, work_max: usize) -> (Compaction, u64, u64) {
    let (mut cursor, mut steps, mut most) = (Compaction::default(), 0, 0);
    loop {
        let before = cursor.moved();
        let is_complete = keyspace.compact_within(&mut cursor, work_max);
        (steps, most) = (steps + 1, most.max(cursor.moved() - before));
        if is_complete {
            return (cursor, steps, most);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn compaction_changes_no_contents(seed in any::<u64>()) {
        let mut rng = Rng::from_u64(seed);
        let [mut compacted, mut twin] = [SEED; 2].map(Keyspace::new);
        compacted.track_changes(true);
        twin.track_changes(true);
        let (mut cursor, mut captures) = (Compaction::default(), None);
        for version in (1..150).map(Version) {
            let change_rng = Rng::from_u64(rng.next_u64());
            change(&mut compacted, change_rng.clone(), version);
            change(&mut twin, change_rng, version);
            if rng.below(if captures.is_some() { 10 } else { 25 }) == 0 {
                match captures.take() {
                    None => captures = Some((compacted.capture(), twin.capture())),
                    Some((a, b)) => prop_assert!(a.encode().eq(b.encode())),
                }
            }
            for _ in 0..rng.below(6) {
                compacted.compact_within(&mut cursor, [1, 1_000, 30_000, STEP_WORK][rng.index(4)]);
            }
            assert_same_local_state(&mut compacted, &mut twin);
        }
        drop(captures);

        let (whole, ..) = pass(&mut compacted, usize::MAX);
        let (whole_again, ..) = pass(&mut compacted, usize::MAX);
        let (stepwise, ..) = pass(&mut compacted, 1);
        prop_assert!(whole.moved() >= whole_again.moved());
        prop_assert_eq!(stepwise.moved(), whole_again.moved(), "resuming neither repeats nor skips");
        prop_assert_eq!(compacted.digest(), twin.digest());
        prop_assert!(compacted.capture().encode().eq(twin.capture().encode()));
        let end = Millis(i64::MAX);
        let drain_indexes = |keyspace: &mut Keyspace| {
            let fields = keyspace.remove_expired_fields(end, Version(200), usize::MAX);
            (fields, keyspace.remove_expired_keys(end, usize::MAX))
        };
        prop_assert_eq!(drain_indexes(&mut compacted), drain_indexes(&mut twin));
    }
}

#[test]
fn steps_are_bounded_inside_a_large_value() {
    const WORK_MAX: usize = 5_000;
    // A step may also finish the containers around its last element.
    const MOVES_MAX: u64 = (WORK_MAX / MOVE_WORK) as u64 + 12;
    const ELEMENTS: usize = 5_000;
    for kind in (0..KINDS).filter(|kind| *kind != STRING) {
        // Short elements have no allocations of their own.
        for len in [0, 40] {
            let mut keyspace = keyspace_of(value_of(kind, ELEMENTS, len));
            let (cursor, steps, most) = pass(&mut keyspace, WORK_MAX);
            assert!(most <= MOVES_MAX, "kind {kind}, {len} B: a step moved {most} allocations");
            assert!(
                steps >= (ELEMENTS * VISIT_WORK / WORK_MAX) as u64,
                "kind {kind}, {len} B: {steps} steps"
            );
            assert_eq!(cursor.moved(), pass(&mut keyspace, usize::MAX).0.moved(), "kind {kind}, {len} B");
        }
    }
}

#[test]
fn shared_data_is_skipped() {
    for kind in 0..KINDS {
        // Snapshots omit the expiry indexes.
        let index = if kind == TIMED_HASH { 2 } else { 0 };
        let value = value_of(kind, 200, 40);
        let mut keyspace = keyspace_of(value.clone());
        let snapshot = keyspace.capture();
        let (cursor, ..) = pass(&mut keyspace, STEP_WORK);
        assert_eq!((cursor.moved(), cursor.skipped()), (index, 1), "kind {kind}");
        drop(snapshot);
        let (cursor, ..) = pass(&mut keyspace, STEP_WORK);
        assert_eq!((cursor.moved(), cursor.skipped()), (index + 2, 1), "kind {kind}: the bucket moves");
    }
}

#[test]
fn a_large_string_keeps_its_buffer() {
    let mut value = value_of(STRING, 2, MOVED_BYTES_MAX);
    let buffer_of = |value: &mut Value| {
        let buffer = value.as_string_mut().expect("a string").make_raw();
        (buffer.as_ptr(), buffer.capacity())
    };
    let before = buffer_of(&mut value);
    assert!(Compaction::default().step(STEP_WORK, |step| value.compact(step)));
    assert_eq!(buffer_of(&mut value), before);
}

#[test]
fn a_pass_ends_while_a_value_grows_faster() {
    for kind in [5, 7, 8] {
        let mut keyspace = keyspace_of(value_of(kind, 40, 40));
        let mut cursor = Compaction::default();
        let is_complete = (1..400).any(|round| {
            let mut entry = keyspace.db_mut(DbIndex::ZERO).get_mut(b"key", NOW, Version(2)).expect("the key");
            (0..10).for_each(|n| add(entry.value_mut(), kind, 40 * round + n, 40));
            drop(entry);
            keyspace.compact_within(&mut cursor, 5_000)
        });
        assert!(is_complete, "kind {kind}");
    }
}

#[test]
fn a_pass_ends_while_a_key_keeps_changing_its_type() {
    let mut keyspaces: Vec<_> = (0..KINDS).map(|kind| keyspace_of(value_of(kind, 200, 40))).collect();
    for (a, b) in (0..KINDS).flat_map(|a| (0..KINDS).map(move |b| (a, b))) {
        let mut cursor = Compaction::default();
        let is_complete =
            (0..500).any(|round| keyspaces[[a, b][round % 2]].compact_within(&mut cursor, 2_000));
        assert!(is_complete, "kinds {a} and {b}");
    }
}

#[test]
fn a_pass_resumes_among_keys_with_one_hash() {
    let mut map = CowMap::new(SEED);
    for n in 0..100 {
        map.insert_hashed(u64::MAX, &name(n, 0)[..], Blob::new(&name(n, 40)));
    }
    let [mut whole, mut stepwise] = [(); 2].map(|()| Compaction::default());
    assert!(whole.step(usize::MAX, |step| map.compact(step)));
    assert!(whole.moved() > 100);
    assert!((0..200).any(|_| stepwise.step(1, |step| map.compact(step))));
    assert!((100..=whole.moved()).contains(&stepwise.moved()), "{stepwise:?} {whole:?}");
}

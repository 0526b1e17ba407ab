//! Databases: expiry, versions for WATCH, the memory account, garbage.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::{
    CursorFormat, Db, DbIndex, ExpiredFields, Garbage, HashLimits, HashValue, Keyspace, Millis, Rng, Scope,
    Seed, Value, Version,
};

const SEED: Seed = Seed([3; 16]);
const DB: DbIndex = DbIndex::ZERO;

impl Db {
    /// Moves a key as `RENAME` does, and returns whether it existed.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8], now: Millis, version: Version) -> bool {
        let Some(entry) = self.take(from, now, version) else { return false };
        let expires = entry.expires();
        self.set(to, entry.into_value(), expires, version);
        true
    }
}

fn keyspace() -> Keyspace {
    Keyspace::new(SEED)
}

fn set(keyspace: &mut Keyspace, key: &str, expires: Option<i64>, version: u64) {
    keyspace.db_mut(DB).set(key.as_bytes(), Value::string(b"v"), expires.map(Millis), Version(version));
}

#[test]
fn an_expired_key_does_not_exist() {
    let mut keyspace = keyspace();
    set(&mut keyspace, "k", Some(100), 1);
    let db = keyspace.db_mut(DB);
    assert!(db.contains(b"k", Millis(99)));
    assert_eq!(db.expires(b"k", Millis(99)), Some(Some(Millis(100))));
    assert!(!db.contains(b"k", Millis(100)), "the expiry itself is past it");
    assert_eq!(db.expires(b"k", Millis(100)), None);
    assert_eq!((db.len(), db.iter(Millis(100)).count()), (1, 0));
    assert_eq!(db.scan(0, 10, CursorFormat::Short, Millis(100), |_, _| panic!("expired")), 0);
    assert!(db.random(&mut Rng::from_u64(1), Millis(100)).is_none());
    assert!(!db.set_expiry(b"k", None, Millis(100), Version(2)));
    assert_eq!((db.len(), db.expiring_len()), (0, 0), "a write that found it removed it");
    assert_eq!(db.memory_bytes(), 0);
}

#[test]
fn a_slice_removes_in_order_of_expiry_database_and_key() {
    let mut keyspace = keyspace();
    let other = DbIndex::new(5).expect("a database");
    for (db, key, at) in [(other, "a", 10), (DB, "c", 10), (DB, "b", 10), (other, "z", 5), (DB, "y", 11)] {
        keyspace.db_mut(db).set(key.as_bytes(), Value::integer(1), Some(Millis(at)), Version(1));
    }
    assert_eq!(keyspace.next_expiry(), Some(Millis(5)));
    let mut removed = keyspace.remove_expired_keys(Millis(10), 2);
    assert_eq!(removed.len(), 2, "bounded");
    removed.extend(keyspace.remove_expired_keys(Millis(10), 100));
    let names: Vec<_> = removed.iter().map(|e| (e.at.0, e.db.index(), e.key.to_vec())).collect();
    assert_eq!(
        names,
        [(5, 5, b"z".to_vec()), (10, 0, b"b".to_vec()), (10, 0, b"c".to_vec()), (10, 5, b"a".to_vec())]
    );
    assert_eq!((keyspace.next_expiry(), keyspace.db(DB).len()), (Some(Millis(11)), 1));
}

#[test]
fn key_versions_change_when_redis_would_abort_a_watch() {
    const T: Millis = Millis(50);
    let late = Millis(200);
    let mut keyspace = keyspace();
    let version = |keyspace: &Keyspace, key: &str, now| keyspace.db(DB).key_version(key.as_bytes(), now);

    let missing = version(&keyspace, "k", T);
    set(&mut keyspace, "k", None, 1);
    let created = version(&keyspace, "k", T);
    assert_ne!(missing, created);
    assert!(keyspace.db_mut(DB).remove(b"k", T, Version(2)).is_some());
    let removed = version(&keyspace, "k", T);
    assert!(removed != missing && removed != created, "created and removed again is a change");
    assert!(keyspace.db_mut(DB).remove(b"k", T, Version(3)).is_none());
    assert_eq!(version(&keyspace, "k", T), removed, "removing nothing is none");

    set(&mut keyspace, "ttl", Some(100), 4);
    let live = version(&keyspace, "ttl", T);
    let expired = version(&keyspace, "ttl", late);
    assert_ne!(live, expired, "expired between WATCH and EXEC");
    assert_eq!(keyspace.remove_expired_keys(late, 10).len(), 1);
    assert_eq!(version(&keyspace, "ttl", late), expired, "already expired at WATCH");

    set(&mut keyspace, "a", None, 5);
    let a = version(&keyspace, "a", T);
    assert!(keyspace.db_mut(DB).get_mut(b"a", T, Version(6)).is_some());
    let changed = version(&keyspace, "a", T);
    assert_ne!(a, changed);
    keyspace.swap(DB, DbIndex::new(1).expect("a database"), T, Version(7));
    assert!(version(&keyspace, "a", T) > changed);
    keyspace.swap(DB, DbIndex::new(1).expect("a database"), T, Version(8));
    let back = version(&keyspace, "a", T);
    assert!(back > changed, "swapped there and back");
    assert_eq!(keyspace.flush_all(T, Version(9)), 1);
    assert_ne!(version(&keyspace, "a", T), back);
    let flushed = version(&keyspace, "a", T);
    assert!(flushed > removed);
}

/// Checks that WATCH reacts to a flush or a swap as in Redis.
#[test]
fn flushing_and_swapping_change_the_keys_that_exist() {
    const T: Millis = Millis(150);
    const OTHER: i64 = 1;
    let other = DbIndex::new(OTHER).expect("a database");
    type Change = fn(&mut Keyspace, DbIndex);
    let flush: Change = |keyspace, _| {
        keyspace.flush_all(T, Version(9));
    };
    let swap: Change = |keyspace, other| {
        keyspace.remove_expired_keys(T, 10);
        keyspace.swap(DB, other, T, Version(9));
    };
    let swap_twice: Change = |keyspace, other| {
        keyspace.swap(DB, other, T, Version(9));
        keyspace.swap(DB, other, T, Version(10));
    };
    let create_and_flush: Change = |keyspace, _| {
        keyspace.db_mut(DB).set(b"k", Value::integer(1), None, Version(8));
        keyspace.flush_all(T, Version(9));
    };
    // None: missing; Some(100): expired at T; Some(0): without expiry.
    for (name, here, there, change, changes) in [
        ("flush: missing", None, None, flush, false),
        ("flush: there", Some(0), None, flush, true),
        ("flush: expired", Some(100), None, flush, false),
        ("flush: created before", None, None, create_and_flush, true),
        ("flush: expired and created before", Some(100), None, create_and_flush, true),
        ("swap: missing in both", None, None, swap, false),
        ("swap: goes", Some(0), None, swap, true),
        ("swap: comes", None, Some(0), swap, true),
        ("swap: another", Some(0), Some(0), swap, true),
        ("swap: expired goes", Some(100), None, swap, false),
        ("swap: expired comes", None, Some(100), swap, false),
        ("swap: expired for expired", Some(100), Some(100), swap, false),
        ("swap: comes for expired", Some(100), Some(0), swap, true),
        ("swap: comes and goes", None, Some(0), swap_twice, true),
        ("swap: goes and comes", Some(0), None, swap_twice, true),
        ("swap: missing twice", None, None, swap_twice, false),
    ] {
        let mut keyspace = keyspace();
        set(&mut keyspace, "unrelated", None, 1);
        for (db, expires, version) in [(DB, here, 5), (other, there, 6)] {
            if let Some(at) = expires {
                let expires = Some(Millis(at)).filter(|at| at.0 > 0);
                keyspace.db_mut(db).set(b"k", Value::integer(1), expires, Version(version));
            }
        }
        let watched = keyspace.db(DB).key_version(b"k", T);
        let restored =
            |keyspace: &Keyspace| Keyspace::decode(keyspace.capture().encode()).expect("a snapshot");
        let mut copy = restored(&keyspace);
        change(&mut keyspace, other);
        change(&mut copy, other);
        assert_eq!(keyspace.db(DB).key_version(b"k", T) != watched, changes, "{name}");
        let found = restored(&copy).db(DB).key_version(b"k", T);
        assert_eq!(found, keyspace.db(DB).key_version(b"k", T), "{name}: after a snapshot");
    }
}

#[test]
fn a_large_flush_changes_the_version_of_all_missing_keys() {
    let mut keyspace = keyspace();
    (0..5000).for_each(|n| set(&mut keyspace, &n.to_string(), None, 1));
    let watched = keyspace.db(DB).key_version(b"7", Millis(0));
    keyspace.flush_all(Millis(0), Version(2));
    assert_ne!(keyspace.db(DB).key_version(b"7", Millis(0)), watched);
    assert_eq!(keyspace.db(DB).key_version(b"7", Millis(0)), Version(2 << 1));
    assert_eq!(keyspace.db(DB).key_version(b"none", Millis(0)), Version(2 << 1));
}

#[test]
fn large_values_are_freed_lazily() {
    let mut keyspace = keyspace();
    let hash = |len: usize| {
        let mut hash = HashValue::new();
        (0..len).for_each(|n| {
            hash.insert(n.to_string().as_bytes(), b"v", HashLimits::default(), SEED);
        });
        Value::hash(hash)
    };
    let db = keyspace.db_mut(DB);
    db.set(b"small", hash(64), None, Version(1));
    db.set(b"large", hash(65), None, Version(1));
    assert!(db.remove(b"small", Millis(0), Version(2)).is_some());
    assert_eq!(keyspace.take_garbage().len(), 0);
    let db = keyspace.db_mut(DB);
    assert!(db.remove(b"large", Millis(0), Version(2)).is_some());
    db.set(b"large", hash(65), None, Version(3));
    db.set(b"large", Value::integer(1), None, Version(4));
    db.set(b"large", hash(65), None, Version(5));
    db.get_mut(b"large", Millis(0), Version(6)).expect("it was set").replace(Value::integer(2));
    assert_eq!(keyspace.take_garbage().len(), 3);
    assert_eq!(keyspace.take_garbage().len(), 0);
    assert_eq!(keyspace.flush_all(Millis(0), Version(7)), 1);
    assert_eq!((keyspace.memory_bytes(), keyspace.db(DB).len()), (0, 0));
    assert!(!keyspace.take_garbage().is_empty());
}

/// Otherwise each of many pipelined overwrites would need new pages.
#[test]
fn a_temporary_string_becomes_garbage_only_if_freeing_it_returns_pages() {
    let mut keyspace = keyspace();
    for (bytes, garbage) in [(1_000_000, 0), (7 << 20, 0), ((7 << 20) + 1, 1), (16 << 20, 1)] {
        let db = keyspace.db_mut(DB);
        db.set(b"key", Value::string(&vec![b'x'; bytes]), None, Version(1));
        db.set(b"key", Value::integer(1), None, Version(2));
        assert_eq!(keyspace.take_garbage().len(), garbage, "{bytes} bytes");
    }
}

/// The system allocator unmaps such strings, so freeing hundreds of them would stall apply.
#[test]
fn strings_become_garbage_when_the_data_shrinks() {
    const KEYS: usize = 8;
    let long = || Value::string(&vec![b'x'; 2 << 20]);
    let garbage_after = |change: &dyn Fn(&mut Db, &[u8])| {
        let mut keyspace = keyspace();
        let keys = || (0..KEYS).map(|key| key.to_string().into_bytes());
        for key in keys() {
            keyspace.db_mut(DB).set(&key, long(), Some(Millis(100)), Version(1));
        }
        keyspace.take_garbage();
        keys().for_each(|key| change(keyspace.db_mut(DB), &key));
        keyspace.take_garbage().len()
    };
    let replace = |db: &mut Db, key: &[u8], value| {
        db.get_mut(key, Millis(0), Version(2)).expect("it was set").replace(value);
    };
    assert_eq!(garbage_after(&|db, key| drop(db.remove(key, Millis(0), Version(2)))), KEYS);
    assert_eq!(garbage_after(&|db, key| assert!(db.remove_expired(key, Millis(200)))), KEYS);
    assert_eq!(garbage_after(&|db, key| drop(db.set(key, Value::integer(1), None, Version(2)))), KEYS);
    assert_eq!(garbage_after(&|db, key| replace(db, key, Value::integer(1))), KEYS);

    assert_eq!(garbage_after(&|db, key| drop(db.set(key, long(), Some(Millis(100)), Version(2)))), 0);
    assert_eq!(garbage_after(&|db, key| replace(db, key, long())), 0);
    let remove_and_set = |db: &mut Db, key: &[u8]| {
        db.remove(key, Millis(0), Version(2));
        db.set(key, long(), Some(Millis(100)), Version(2));
    };
    assert_eq!(garbage_after(&remove_and_set), 2, "until the garbage outweighs one key and its value");
}

/// Memory accounting ignores garbage, so without a bound one entry could allocate any multiple of the memory limit.
#[test]
fn temporary_values_do_not_pile_up_as_garbage() {
    const LARGE: usize = 16 << 20;
    let mut keyspace = keyspace();
    let set = |db: &mut Db, key: usize| {
        db.set(key.to_string().as_bytes(), Value::string(&vec![b'x'; LARGE]), None, Version(1));
    };
    let db = keyspace.db_mut(DB);
    for key in 0..10 {
        set(db, key);
        assert!(db.remove(key.to_string().as_bytes(), Millis(0), Version(2)).is_some());
    }
    assert_eq!(keyspace.take_garbage().len(), 4, "until there are more than 64 MiB");
    let db = keyspace.db_mut(DB);
    for _ in 0..10 {
        set(db, 0);
        let mut entry = db.get_mut(b"0", Millis(0), Version(3)).expect("it was set");
        entry.replace(Value::integer(1));
        drop(entry);
        db.flush(Millis(0), Version(4));
    }
    let garbage = keyspace.take_garbage();
    assert_eq!(garbage.iter().filter(|garbage| matches!(garbage, Garbage::Value(_))).count(), 4);
    // Values that were stored before add no memory, so all of them may be deferred.
    (0..10).for_each(|key| set(keyspace.db_mut(DB), key));
    keyspace.take_garbage();
    (0..10).for_each(|key| {
        keyspace.db_mut(DB).remove(key.to_string().as_bytes(), Millis(0), Version(5));
    });
    assert_eq!(keyspace.take_garbage().len(), 10);
    // So may one large value, even after many new ones were stored.
    set(keyspace.db_mut(DB), 0);
    keyspace.take_garbage();
    (1..10).for_each(|key| set(keyspace.db_mut(DB), key));
    keyspace.db_mut(DB).remove(b"0", Millis(0), Version(6));
    assert_eq!(keyspace.take_garbage().len(), 1);
}

#[test]
fn renaming_keeps_value_and_expiry() {
    let mut keyspace = keyspace();
    set(&mut keyspace, "a", Some(100), 1);
    set(&mut keyspace, "b", Some(50), 2);
    let db = keyspace.db_mut(DB);
    assert!(db.rename(b"a", b"b", Millis(0), Version(3)));
    assert!(!db.rename(b"a", b"b", Millis(0), Version(4)));
    assert!(db.rename(b"b", b"b", Millis(0), Version(5)));
    assert_eq!(db.expires(b"b", Millis(0)), Some(Some(Millis(100))));
    assert_eq!((db.len(), db.expiring_len()), (1, 1));
}

#[test]
fn random_keys_are_uniform_and_live() {
    let mut keyspace = keyspace();
    for n in 0..100 {
        set(&mut keyspace, &n.to_string(), (n % 10 != 0).then_some(10), 1);
    }
    let mut rng = Rng::from_u64(5);
    let mut drawn = BTreeMap::new();
    for _ in 0..10_000 {
        let key = keyspace.db(DB).random(&mut rng, Millis(10)).expect("ten are live");
        *drawn.entry(key.clone()).or_insert(0) += 1;
    }
    assert_eq!(drawn.len(), 10);
    assert!(drawn.values().all(|n| (850..1150).contains(n)), "{drawn:?}");
}

/// The expected contents of a database.
#[derive(Clone, Debug, Default)]
struct Model(BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>);

impl Model {
    fn expire(&mut self, now: i64) {
        self.0.retain(|_, (_, at)| at.is_none_or(|at| at > now));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn behaves_as_a_map_with_expiries(
        steps in prop::collection::vec((0u8..8, 0u8..60, 0i64..40, 0i64..3), 1..300),
    ) {
        let mut keyspace = keyspace();
        let mut model = Model::default();
        let mut captured = None;
        let mut now = 0;
        for (version, (kind, key, number, later)) in (1u64..).zip(steps) {
            now += later;
            model.expire(now);
            let key = vec![b'k'; usize::from(key)];
            let (now, version) = (Millis(now), Version(version));
            let db = keyspace.db_mut(DB);
            match kind {
                0 | 1 => {
                    let expires = (kind == 1).then_some(now.0 + 1 + number);
                    let bytes = vec![b'x'; number as usize * 20];
                    db.set(&key, Value::string(&bytes), expires.map(Millis), version);
                    model.0.insert(key, (bytes, expires));
                }
                2 => {
                    let removed = db.remove(&key, now, version).map(|entry| entry.value().as_string().map(|s| s.bytes().into_owned()));
                    prop_assert_eq!(removed, model.0.remove(&key).map(|(bytes, _)| Some(bytes)));
                }
                3 => {
                    let expires = (number % 2 == 0).then_some(now.0 + 1 + number);
                    let found = model.0.get_mut(&key).map(|(_, at)| *at = expires).is_some();
                    prop_assert_eq!(db.set_expiry(&key, expires.map(Millis), now, version), found);
                }
                4 => {
                    let mut entry = db.get_mut(&key, now, version);
                    prop_assert_eq!(entry.is_some(), model.0.contains_key(&key));
                    if let Some(entry) = &mut entry {
                        entry.value_mut().as_string_mut().expect("only strings").append(b"more");
                        model.0.entry(key.clone()).and_modify(|(bytes, _)| bytes.extend_from_slice(b"more"));
                    }
                }
                5 => { keyspace.remove_expired_keys(now, number as usize); }
                6 => captured = Some((keyspace.capture(), keyspace.digest())),
                _ => {
                    let to = vec![b'k'; number as usize];
                    let moved = model.0.remove(&key);
                    prop_assert_eq!(db.rename(&key, &to, now, version), moved.is_some());
                    moved.map(|moved| model.0.insert(to, moved));
                }
            }
            keyspace.take_garbage();
        }
        let now = Millis(now);
        let db = keyspace.db(DB);
        let found: BTreeMap<_, _> = db.iter(now).map(|(key, entry)| {
            let bytes = entry.value().as_string().expect("only strings").bytes().into_owned();
            (key.to_vec(), (bytes, entry.expires().map(|at| at.0)))
        }).collect();
        prop_assert_eq!(&found, &model.0);
        let account: usize = db.map.iter().map(|(key, entry)| entry.accounted_bytes(key.len())).sum();
        prop_assert_eq!(keyspace.memory_bytes(), account, "the account is a function of contents");
        prop_assert_eq!(db.expiring_len(), db.map.iter().filter(|(_, e)| e.expires().is_some()).count());
        if let Some((snapshot, digest)) = captured {
            prop_assert_eq!(snapshot.digest(), digest, "a capture stays as it was");
        }
        let loaded = Keyspace::decode(keyspace.capture().encode()).expect("a round trip");
        prop_assert_eq!(loaded.digest(), keyspace.digest());
    }
}

fn timed_hash(fields: &[(&str, Option<i64>)]) -> Value {
    let mut hash = HashValue::new();
    for (field, expires) in fields {
        hash.insert(field.as_bytes(), b"v", HashLimits::default(), SEED);
        hash.set_expires(field.as_bytes(), expires.map(Millis));
    }
    Value::hash(hash)
}

#[test]
fn fields_expire_in_order_and_in_slices() {
    let mut keyspace = keyspace();
    let other = DbIndex::new(3).expect("a valid index");
    let db = keyspace.db_mut(DB);
    db.set(b"all", timed_hash(&[("a", Some(5)), ("b", Some(7))]), None, Version(1));
    db.set(b"some", timed_hash(&[("a", Some(6)), ("b", None)]), None, Version(2));
    keyspace.db_mut(other).set(b"late", timed_hash(&[("a", Some(11))]), Some(Millis(20)), Version(3));
    assert_eq!(keyspace.next_expiry(), Some(Millis(5)));
    assert_eq!(keyspace.db(DB).expiring_fields_len(), 2);
    let mut expire = |now, max| -> Vec<(String, usize, bool)> {
        let expired = keyspace.remove_expired_fields(Millis(now), Version(9), max);
        let show = |gone: &ExpiredFields| (format!("{:?}", gone.key), gone.fields, gone.is_emptied);
        expired.iter().map(show).collect()
    };
    assert_eq!(expire(4, 9), []);
    assert_eq!(expire(6, 1), [("\"all\"".into(), 1, false)]);
    assert_eq!(expire(7, 1), [("\"some\"".into(), 1, false)]);
    assert_eq!(expire(7, 9), [("\"all\"".into(), 1, true)]);
    assert_eq!(expire(7, 9), []);
    assert_eq!((keyspace.db(DB).len(), keyspace.next_expiry()), (1, Some(Millis(11))));
    // A hash whose fields have all expired is removed at once, whatever its size.
    let many: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    let many: Vec<(&str, Option<i64>)> = many.iter().map(|field| (field.as_str(), Some(8))).collect();
    keyspace.db_mut(DB).set(b"many", timed_hash(&many), None, Version(9));
    assert_eq!(keyspace.remove_expired_fields(Millis(8), Version(9), 1).len(), 1);
    assert_eq!((keyspace.db(DB).len(), keyspace.take_garbage().len()), (1, 1));
    keyspace.flush_all(Millis(8), Version(10));
    assert_eq!((keyspace.next_expiry(), keyspace.memory_bytes()), (None, 0));
}

#[test]
fn a_hash_without_live_fields_does_not_exist() {
    let mut keyspace = keyspace();
    let db = keyspace.db_mut(DB);
    db.set(b"h", timed_hash(&[("a", Some(5)), ("b", Some(7))]), None, Version(1));
    for (now, exists) in [(4, true), (6, true), (7, false)] {
        let now = Millis(now);
        assert_eq!(db.contains(b"h", now), exists);
        assert_eq!(db.iter(now).count(), usize::from(exists));
        let mut seen = 0;
        db.scan(0, 10, CursorFormat::Short, now, |_, _| seen += 1);
        assert_eq!(seen, usize::from(exists));
    }
    assert!(db.get_mut(b"h", Millis(7), Version(2)).is_none());
    assert_eq!((db.len(), db.expiring_fields_len(), db.memory_bytes()), (0, 0, 0));
}

/// This holds whether or not the field is still stored, and however it is removed.
#[test]
fn watch_sees_each_field_expire() {
    let mut keyspace = keyspace();
    let fields = [("a", Some(5)), ("b", Some(7)), ("c", Some(9)), ("d", None)];
    keyspace.db_mut(DB).set(b"h", timed_hash(&fields), None, Version(1));
    let version = |keyspace: &Keyspace, now| keyspace.db(DB).key_version(b"h", Millis(now));
    let mut seen = vec![version(&keyspace, 4)];
    for now in [5, 7, 9] {
        seen.push(version(&keyspace, now));
    }
    assert_eq!(version(&keyspace, 8), seen[2], "nothing expired since");
    keyspace.remove_expired_fields(Millis(9), Version(2), 9);
    seen.push(version(&keyspace, 9));
    let distinct: std::collections::BTreeSet<_> = seen.iter().collect();
    assert_eq!(distinct.len(), seen.len(), "{seen:?}");

    keyspace.db_mut(DB).set(b"h", timed_hash(&fields[..1]), None, Version(3));
    let (before, gone) = (version(&keyspace, 4), version(&keyspace, 5));
    assert_ne!(before, gone);
    keyspace.remove_expired_fields(Millis(5), Version(4), 9);
    assert_eq!(version(&keyspace, 5), gone, "its removal shows nothing");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn hashes_with_expiring_fields_stay_in_their_index(
        steps in prop::collection::vec((0u8..8, 0u8..12, 0u8..150, 1i64..40, 0i64..3), 1..300),
    ) {
        let mut keyspace = keyspace();
        let mut model: BTreeMap<u8, BTreeMap<Vec<u8>, Option<i64>>> = BTreeMap::new();
        let mut captured = None;
        let mut now = 0;
        for (version, (kind, key, field, later, passed)) in (1u64..).zip(steps) {
            now += passed;
            for fields in model.values_mut() {
                fields.retain(|_, at| at.is_none_or(|at| at > now));
            }
            model.retain(|_, fields| !fields.is_empty());
            let (at, version, name) = (Millis(now), Version(version), [b'k', key]);
            let field = field.to_string().into_bytes();
            let db = keyspace.db_mut(DB);
            match kind {
                0..=3 => {
                    let expires = (kind > 0).then_some(now + later);
                    if !db.contains(&name, at) {
                        db.set(&name, Value::hash(HashValue::new()), None, version);
                    }
                    let mut entry = db.get_mut_without_wakeup(&name, Scope::Value, at, version);
                    let hash = entry.as_mut().and_then(|entry| entry.value_mut().as_hash_mut()).expect("a hash");
                    hash.insert(&field, b"v", HashLimits::default(), SEED);
                    hash.set_expires(&field, expires.map(Millis));
                    model.entry(key).or_default().insert(field, expires);
                }
                4 => { keyspace.remove_expired_fields(at, version, later as usize); }
                5 => captured = Some((keyspace.capture(), keyspace.digest())),
                6 => prop_assert_eq!(db.remove(&name, at, version).is_some(), model.remove(&key).is_some()),
                _ => {
                    let moved = model.remove(&key);
                    prop_assert_eq!(db.rename(&name, b"kx", at, version), moved.is_some());
                    moved.map(|moved| model.insert(b'x', moved));
                }
            }
        }
        let db = keyspace.db(DB);
        let found: BTreeMap<_, BTreeMap<_, _>> = db.iter(Millis(now)).map(|(key, entry)| {
            let hash = entry.value().as_hash().expect("only hashes").at(Millis(now));
            let expiry = |field| hash.expires(field).expect("it was listed").map(|at| at.0);
            (key[1], hash.iter().map(|(field, _)| (field.to_vec(), expiry(field))).collect())
        }).collect();
        prop_assert_eq!(&found, &model);
        let account: usize = db.map.iter().map(|(key, entry)| entry.accounted_bytes(key.len())).sum();
        prop_assert_eq!(keyspace.memory_bytes(), account, "the account is a function of contents");
        let firsts = db.map.iter().filter_map(|(_, entry)| entry.value().as_hash()?.first_expiry());
        prop_assert_eq!(db.expiring_fields_len(), firsts.clone().count());
        prop_assert_eq!(keyspace.next_expiry(), firsts.min());
        if let Some((snapshot, digest)) = captured {
            prop_assert_eq!(snapshot.digest(), digest, "a capture stays as it was");
        }
        let loaded = Keyspace::decode(keyspace.capture().encode()).expect("a round trip");
        prop_assert_eq!(loaded.digest(), keyspace.digest());
        prop_assert_eq!(loaded.next_expiry(), keyspace.next_expiry());
        keyspace.remove_expired_fields(Millis(i64::MAX), Version(u64::MAX / 4), usize::MAX);
        prop_assert_eq!(keyspace.next_expiry(), None);
    }
}

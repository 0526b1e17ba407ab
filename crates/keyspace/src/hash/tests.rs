//! Hashes against a model, and when they become tables.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::Rng;

const SEED: Seed = Seed([5; 16]);

#[test]
fn the_limits_are_those_of_redis() {
    let limits = HashLimits { entries_max: 3, value_bytes_max: 4 };
    let mut hash = HashValue::new();
    for field in [b"c", b"a", b"b"] {
        assert!(hash.insert(field, b"1234", limits, SEED));
    }
    assert_eq!(hash.encoding().name(), "listpack", "at the limits");
    let order: Vec<&[u8]> = hash.iter().map(|(field, _)| field).collect();
    assert_eq!(order, [b"c", b"a", b"b"], "order of insertion");

    let mut longer = hash.clone();
    assert!(!longer.insert(b"a", b"12345", limits, SEED));
    assert_eq!(longer.encoding().name(), "hashtable", "a value too long");
    let mut longer = hash.clone();
    assert!(longer.insert(b"d", b"", limits, SEED));
    assert_eq!(longer.encoding().name(), "hashtable", "a field too many");
    assert!(longer.remove(b"d") && longer.remove(b"c"));
    assert_eq!((longer.encoding().name(), longer.len()), ("hashtable", 2), "it never goes back");
    assert_eq!((hash.len(), hash.get(b"a")), (3, Some(&b"1234"[..])), "clones are apart");
}

#[test]
fn field_expiry_and_its_encodings_match_redis() {
    let limits = HashLimits { entries_max: 3, value_bytes_max: 4 };
    let mut hash = HashValue::new();
    for field in [b"a", b"b", b"c"] {
        hash.insert(field, b"1", limits, SEED);
    }
    assert!(hash.set_expires(b"c", Some(Millis(9))) && hash.set_expires(b"b", Some(Millis(5))));
    assert!(!hash.set_expires(b"x", Some(Millis(5))));
    let order = |hash: &HashValue| hash.iter().map(|(field, _)| field[0]).collect::<Vec<_>>();
    assert_eq!((hash.encoding().name(), order(&hash)), ("listpackex", b"bca".to_vec()));
    hash.insert(b"b", b"2", limits, SEED);
    assert_eq!((hash.expires(b"b"), order(&hash)), (Some(None), b"cab".to_vec()));
    hash.update(b"c", b"2", limits, SEED);
    assert_eq!(hash.expires(b"c"), Some(Some(Millis(9))));

    let mut table = hash.clone();
    table.insert(b"d", b"1", limits, SEED);
    assert_eq!((table.encoding().name(), table.expires(b"c")), ("hashtable", Some(Some(Millis(9)))));
    for hash in [&mut hash, &mut table] {
        assert_eq!(hash.at(Millis(8)).len(), hash.len());
        assert_eq!((hash.at(Millis(9)).len(), hash.at(Millis(9)).get(b"c")), (hash.len() - 1, None));
        assert_eq!((hash.remove_expired(Millis(9), 10), hash.first_expiry()), (1, None));
    }
    assert_eq!((hash.encoding().name(), table.encoding().name()), ("listpack", "hashtable"));
    assert!(hash.set_expires(b"a", Some(Millis(i64::MAX))), "a time too late is the latest");
    assert_eq!(hash.first_expiry(), Some(FIELD_EXPIRY_MAX));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn fields_expire_as_in_a_map(
        entries_max in 0usize..60,
        steps in prop::collection::vec((0u8..10, 0u16..40, 0usize..100, 0i64..60, 0i64..3), 1..300),
        count in 1usize..30,
        seed in any::<u64>(),
    ) {
        let limits = HashLimits { entries_max, value_bytes_max: 80 };
        let mut hash = HashValue::new();
        let mut model: BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)> = BTreeMap::new();
        let mut now = 0;
        for (kind, field, len, later, passed) in steps {
            now += passed;
            let field = field.to_string().into_bytes();
            match kind {
                // Like every caller, remove an expired field before writing it.
                0..=3 => {
                    if hash.at(Millis(now)).get(&field).is_none() {
                        hash.remove(&field);
                    }
                    let live = model.remove(&field).filter(|(_, at)| at.is_none_or(|at| at > now));
                    let value = vec![b'v'; len];
                    let (is_new, kept) = (live.is_none(), live.and_then(|(_, at)| at));
                    let added = if kind < 2 {
                        hash.insert(&field, &value, limits, SEED)
                    } else {
                        hash.update(&field, &value, limits, SEED)
                    };
                    prop_assert_eq!(added, is_new);
                    model.insert(field, (value, kept.filter(|_| kind >= 2)));
                }
                4 => prop_assert_eq!(hash.remove(&field), model.remove(&field).is_some()),
                5 => {
                    let due = model.values().filter(|(_, at)| at.is_some_and(|at| at <= now)).count();
                    prop_assert_eq!(hash.expired_len(Millis(now)), due);
                    prop_assert_eq!(hash.remove_expired(Millis(now), usize::MAX), due);
                    model.retain(|_, (_, at)| at.is_none_or(|at| at > now));
                }
                _ => {
                    let expires = (kind != 6).then_some(now + later);
                    let found = model.get_mut(&field).map(|(_, at)| *at = expires).is_some();
                    prop_assert_eq!(hash.set_expires(&field, expires.map(Millis)), found);
                }
            }
            prop_assert_eq!(hash.len(), model.len());
            let first = model.values().filter_map(|(_, at)| *at).min();
            prop_assert_eq!(hash.first_expiry(), first.map(Millis));
        }
        let stored: BTreeMap<_, _> = hash.iter_with_expiries()
            .map(|(f, v, at)| (f.to_vec(), (v.to_vec(), at.map(|at| at.0)))).collect();
        prop_assert_eq!(&stored, &model);
        for (rank, pair) in hash.iter().enumerate() {
            prop_assert_eq!(hash.nth(rank), Some(pair));
        }
        model.retain(|_, (_, at)| at.is_none_or(|at| at > now));
        let live = hash.at(Millis(now));
        prop_assert_eq!((live.len(), live.is_empty()), (model.len(), model.is_empty()));
        let mut scanned = BTreeMap::new();
        let mut cursor = 0;
        loop {
            cursor = live.scan(cursor, count, CursorFormat::Short, |f, v| {
                assert!(scanned.insert(f.to_vec(), v.to_vec()).is_none());
            });
            if cursor == 0 { break }
        }
        let found: BTreeMap<Vec<u8>, Vec<u8>> = live.iter().map(|(f, v)| (f.to_vec(), v.to_vec())).collect();
        prop_assert_eq!(&scanned, &found);
        prop_assert!(found.iter().eq(model.iter().map(|(f, (v, _))| (f, v))));
        for (field, (value, at)) in &stored {
            let is_live = model.contains_key(field);
            prop_assert_eq!(live.get(field), is_live.then_some(&value[..]));
            prop_assert_eq!(live.expires(field), is_live.then_some(at.map(Millis)));
        }
        let ranks = live.ranks();
        prop_assert!(live.iter().eq((0..live.len()).map(|rank| ranks.get(rank).expect("a field"))));
        prop_assert_eq!(ranks.get(live.len()), None);
        if !model.is_empty() {
            let (field, _) = live.random(&mut Rng::from_u64(seed)).expect("a field");
            prop_assert!(model.contains_key(field));
        }
        // The accounted size depends only on the contents.
        if let HashContents::TimedTable(map, _) = hash.contents() {
            let expiries = stored.iter().filter_map(|(f, (_, at))| Some((Blob::new(f), Millis((*at)?))));
            let again = HashValue::from_timed_table(map.clone(), expiries.collect()).expect("a timed hash");
            prop_assert_eq!(again.heap_bytes(), hash.heap_bytes());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn behaves_as_a_map(
        entries_max in 0usize..200,
        steps in prop::collection::vec((any::<bool>(), 0u16..150, 0usize..400), 1..400),
        count in 1usize..30,
    ) {
        let limits = HashLimits { entries_max, value_bytes_max: 300 };
        let mut hash = HashValue::new();
        let mut model = BTreeMap::new();
        for (insert, field, len) in steps {
            let field = field.to_string().into_bytes();
            if insert {
                let value = vec![b'v'; len];
                prop_assert_eq!(hash.insert(&field, &value, limits, SEED), model.insert(field, value).is_none());
            } else {
                prop_assert_eq!(hash.remove(&field), model.remove(&field).is_some());
            }
        }
        prop_assert_eq!(hash.len(), model.len());
        let found: BTreeMap<Vec<u8>, Vec<u8>> = hash.iter().map(|(f, v)| (f.to_vec(), v.to_vec())).collect();
        prop_assert_eq!(&found, &model);
        for (rank, pair) in hash.iter().enumerate() {
            prop_assert_eq!(hash.nth(rank), Some(pair));
            prop_assert_eq!(hash.get(pair.0), Some(pair.1));
        }
        let mut scanned = BTreeMap::new();
        let mut cursor = 0;
        loop {
            cursor = hash.scan(cursor, count, CursorFormat::Short, |f, v| {
                assert!(scanned.insert(f.to_vec(), v.to_vec()).is_none());
            });
            if cursor == 0 { break }
        }
        prop_assert_eq!(&scanned, &model);
        // The accounted and encoded sizes depend only on the contents.
        if let HashContents::Table(map, encoded_bytes) = hash.contents() {
            let again = HashValue::from_table(map.clone());
            prop_assert_eq!(again.heap_bytes(), hash.heap_bytes());
            let mut encoded = Vec::new();
            hash.iter().for_each(|(f, v)| { packed::push(&mut encoded, f); packed::push(&mut encoded, v); });
            prop_assert_eq!(encoded.len(), encoded_bytes);
        }
    }
}

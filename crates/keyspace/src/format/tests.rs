//! Round trips of snapshots, and decoding of corrupt ones.

use std::assert_matches;

use proptest::prelude::*;

use super::*;
use crate::{
    AccessClock, Consumer, DbIndex, DrainOrder, End, Error, Group, HashLimits, HashValue, Keyspace,
    ListLimit, ListValue, Millis, Rng, Seed, SetLimits, SetValue, SortedSetLimits, SortedSetValue, StreamId,
    StreamLimits, StreamValue, StringValue, Value, Version,
};

#[path = "../../../../tests/released/kept.rs"]
mod kept;

const NOW: Millis = Millis(1_000);

impl Keyspace {
    pub(crate) fn decode<B: AsRef<[u8]>>(blocks: impl IntoIterator<Item = B>) -> Result<Keyspace, Error> {
        let mut decoder = Decoder::new();
        blocks.into_iter().try_for_each(|block| decoder.push(block.as_ref()))?;
        decoder.finish()
    }
}

/// A keyspace with every type, length class and oddity; `scale` in thousands of bytes.
fn sample(seed: u64, keys: usize, scale: usize) -> Keyspace {
    let mut rng = Rng::from_u64(seed);
    let mut keyspace = Keyspace::new(Seed([seed as u8; 16]));
    let hash_seed = keyspace.seed();
    for n in 0..keys {
        let version = Version(n as u64 + 1);
        let db = keyspace.db_mut(DbIndex::new(rng.below(3) as i64 * 7).expect("0, 7 or 14"));
        let key = vec![b'a' + (n % 26) as u8; rng.index(40) + usize::from(rng.below(50) == 0) * 70_000];
        let expires = (rng.below(3) == 0).then(|| Millis(rng.below(5_000) as i64));
        let bytes = vec![n as u8; rng.index(scale * 1000 + 1)];
        let value = match rng.below(12) {
            10 | 11 => Value::list(sample_list(&mut rng)),
            8 | 9 => Value::set(sample_set(&mut rng, hash_seed)),
            0 => Value::integer(rng.next_u64() as i64),
            1 => Value::string(&bytes),
            2 => {
                let mut string = StringValue::new(&bytes);
                string.append(b"1");
                Value::String(string)
            }
            7 => Value::stream(sample_stream(&mut rng, &bytes)),
            kind @ 3..5 => {
                let mut set = SortedSetValue::new();
                let limits =
                    SortedSetLimits { entries_max: [128, 2][kind as usize - 3], value_bytes_max: 1 << 20 };
                for member in 0..rng.index(200) + 3 {
                    let member = format!("{member}{:1$}", "", rng.index(scale * 20 + 1));
                    let score = [0.0, -1.5, f64::INFINITY, rng.next_u64() as f64][rng.index(4)];
                    set.insert(member.as_bytes(), score, limits, hash_seed);
                }
                Value::sorted_set(set)
            }
            kind => {
                let mut hash = HashValue::new();
                let entries_max = if kind == 5 { 128 } else { 2 };
                for field in 0..rng.index(200) + 3 {
                    let limits = HashLimits { entries_max, value_bytes_max: 1 << 20 };
                    let field = format!("{field}{:1$}", "", rng.index(30));
                    hash.insert(
                        field.as_bytes(),
                        &bytes[..bytes.len().min(rng.index(3_000))],
                        limits,
                        hash_seed,
                    );
                }
                for rank in 0..[0, rng.index(hash.len() + 1)][rng.index(2)] {
                    let field = hash.nth(rank).expect("a field").0.to_vec();
                    hash.set_expires(&field, Some(Millis(rng.below(9_000) as i64)));
                }
                Value::hash(hash)
            }
        };
        if rng.below(4) == 0 {
            db.remove(&key, NOW, version);
        } else {
            db.set(&key, value, expires, version);
        }
    }
    keyspace
}

/// One block or several, of numbers and words; now and then a large one.
fn sample_list(rng: &mut Rng) -> ListValue {
    let limit = ListLimit::from_setting(rng.below(20) as i64 - 5);
    let mut list = ListValue::new();
    for _ in 0..rng.index(2_000) / rng.index(1_000).max(1) + 1 {
        let number = rng.next_u64() as i64 >> (rng.next_u64() & 63);
        let element = match rng.below(200) {
            0 => vec![b'x'; 90_000],
            1..100 => vec![b'y'; rng.index(60)],
            _ => number.to_string().into_bytes(),
        };
        list.convert_for(&[&element], limit);
        list.push(if number < 0 { End::Head } else { End::Tail }, &element, limit);
    }
    list
}

/// Integers, a few words, or many.
fn sample_set(rng: &mut Rng, seed: Seed) -> SetValue {
    let mut set = SetValue::new();
    let words = rng.below(2) == 0;
    for _ in 0..rng.index(2_000) / rng.index(1_000).max(1) + 1 {
        let number = rng.next_u64() as i64 >> (rng.next_u64() & 63);
        let member = if words { format!("word {number:50}") } else { number.to_string() };
        set.insert(member.as_bytes(), SetLimits::default(), seed);
    }
    set
}

fn sample_stream(rng: &mut Rng, bytes: &[u8]) -> StreamValue {
    let mut stream = StreamValue::new();
    let entries = stream.entries_mut();
    for n in 1..=rng.below(150) {
        let value = &bytes[..bytes.len().min(rng.index(300))];
        let pairs = [&b"field"[..], value, b"n", b"12345"];
        let used = if rng.below(4) == 0 { 4 } else { 2 };
        entries.append(StreamId::new(n / 4 + 1, n), &pairs[..used], StreamLimits::default());
        if rng.below(5) == 0 {
            entries.delete(StreamId::new(n / 4 + 1, n));
        }
    }
    for n in 0..rng.below(3) {
        let read = (n > 0).then_some(n);
        stream.add_group(Group::new(format!("group {n}").as_bytes(), StreamId::new(n, 0), read));
        stream.change_group(format!("group {n}").as_bytes(), |_, group| {
            for consumer in [&b"one"[..], b"another one, with a longer name"] {
                group.add_consumer(Consumer::new(consumer, NOW, (n > 0).then_some(NOW)));
                for _ in 0..rng.below(60) {
                    group.assign(StreamId::new(rng.below(30), 0), consumer, Millis(n as i64), n);
                }
            }
        });
    }
    stream
}

fn check_round_trip(keyspace: &Keyspace) {
    let blocks: Vec<Vec<u8>> = keyspace.capture().encode().collect();
    assert!(blocks.iter().all(|block| block.len() <= BLOCK_BYTES_MAX && !block.is_empty()));
    let mut loaded = Keyspace::decode(&blocks).expect("what was encoded decodes");
    assert_eq!(loaded.digest(), keyspace.digest());
    assert_eq!(loaded.memory_bytes(), keyspace.memory_bytes());
    assert_eq!(loaded.next_expiry(), keyspace.next_expiry());
    assert!(loaded.capture().encode().eq(blocks), "the same contents give the same bytes");
    for db in DbIndex::all() {
        let (a, b) = (loaded.db(db), keyspace.db(db));
        assert_eq!((a.len(), a.expiring_len()), (b.len(), b.expiring_len()));
        assert!(a.iter(NOW).zip(b.iter(NOW)).all(|((ka, ea), (kb, eb))| {
            (ka, ea.version(), ea.expires(), ea.value().encoding_name())
                == (kb, eb.version(), eb.expires(), eb.value().encoding_name())
        }));
        for n in 0..200u32 {
            let key = n.to_string();
            assert_eq!(a.key_version(key.as_bytes(), NOW), b.key_version(key.as_bytes(), NOW));
        }
    }
    loaded.flush_all(Millis(0), Version(u64::MAX / 2));
}

/// Applies a random write to one of the databases of [`sample`], or to an unused one.
fn write_randomly(keyspace: &mut Keyspace, rng: &mut Rng) {
    let version = Version(rng.next_u64() >> 2);
    let [index, other] = [(); 2].map(|()| DbIndex::new(rng.below(4) as i64 * 7).expect("below the maximum"));
    let db = keyspace.db_mut(index);
    let key = db.sample(rng).map_or(Vec::new(), |(key, _)| key.to_vec());
    match rng.below(2_000) {
        0 => _ = db.flush(NOW, version),
        1 if index != other => keyspace.swap(index, other, NOW, version),
        2..500 => _ = db.remove(&key, NOW, version),
        500..1_000 => _ = db.set(&key, Value::string(&[b'w'; 300]), None, version),
        1_000..1_500 => _ = db.set(&version.0.to_le_bytes(), Value::integer(1), None, version),
        _ => {
            let Some(mut entry) = db.get_mut(&key, NOW, version) else { return };
            match entry.value_mut() {
                Value::String(string) => _ = string.append(b"more"),
                Value::Hash(hash) => _ = hash.insert(b"new", b"value", HashLimits::default(), Seed([0; 16])),
                _ => {}
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn snapshots_round_trip(seed in any::<u64>(), keys in 0usize..200, scale in 0usize..100) {
        check_round_trip(&sample(seed, keys, scale));
    }

    #[test]
    fn writes_during_encoding_do_not_change_the_snapshot(
        seed in any::<u64>(),
        small_keys in 0u64..6_000,
        writes_per_block in 0usize..60,
        order in prop::sample::select(&[DrainOrder::Sequential, DrainOrder::Interleaved][..]),
    ) {
        let (mut keyspace, mut rng) = (sample(seed, 40, 20), Rng::from_u64(seed));
        for n in 0..small_keys {
            let db = keyspace.db_mut(DbIndex::new(n as i64 % 3 * 7).expect("0, 7 or 14"));
            db.set(&n.to_le_bytes(), Value::string(&[n as u8; 200]), None, Version(n));
        }
        let expected: Vec<Vec<u8>> = keyspace.capture().encode().collect();
        let digest = keyspace.digest();
        let mut for_digest = Some(keyspace.capture());
        let mut decoder = Decoder::new();
        for block in keyspace.capture().encode_in(order) {
            prop_assert!(block.len() <= BLOCK_BYTES_MAX && !block.is_empty());
            decoder.push(&block).expect("a valid block");
            (0..writes_per_block).for_each(|_| write_randomly(&mut keyspace, &mut rng));
            if let Some(snapshot) = for_digest.take() {
                prop_assert_eq!(snapshot.into_digest(), digest);
            }
        }
        let loaded = decoder.finish().expect("a complete snapshot");
        prop_assert_eq!(loaded.digest(), digest);
        prop_assert!(loaded.capture().encode().eq(expected));
    }

    #[test]
    fn corrupt_snapshots_never_panic(
        seed in any::<u64>(),
        keys in 1usize..30,
        scale in 0usize..80,
        mutations in prop::collection::vec((any::<u64>(), any::<u8>(), 0u8..5), 1..6),
    ) {
        let mut blocks: Vec<Vec<u8>> = sample(seed, keys, scale).capture().encode().collect();
        for (at, byte, kind) in mutations {
            let count = blocks.len();
            let index = at as usize % count;
            let block = &mut blocks[index];
            // Early bytes are lengths and tags more often than late ones.
            let place = ((at >> 8) as usize % block.len().max(1)) >> (at >> 56 & 7);
            match kind {
                0 => block.truncate(place),
                1 => { blocks.remove(index); if blocks.is_empty() { blocks.push(vec![byte]) } }
                2 => blocks.swap(index, (at >> 32) as usize % count),
                3 => block.insert(place.min(block.len()), byte),
                _ => if let Some(at) = block.get_mut(place) { *at ^= byte },
            }
        }
        if let Ok(mut keyspace) = Keyspace::decode(&blocks) {
            keyspace.digest();
            keyspace.remove_expired_keys(Millis(i64::MAX), usize::MAX);
            keyspace.flush_all(Millis(0), Version(u64::MAX / 2));
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut block: Vec<u8> = Keyspace::new(Seed([0; 16])).capture().encode().next().expect("a block");
        block.truncate(24);
        block.extend_from_slice(&bytes);
        let _ = Keyspace::decode([block]).map(|keyspace| keyspace.digest());
    }
}

#[test]
fn decode_errors_name_their_cause() {
    let keyspace = sample(1, 50, 1);
    let blocks: Vec<Vec<u8>> = keyspace.capture().encode().collect();
    let with = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut blocks = blocks.clone();
        change(&mut blocks[0]);
        Keyspace::decode(blocks).map(|keyspace| keyspace.db(DbIndex::ZERO).len())
    };
    assert_eq!(with(&|b| b[1] = b'X'), Err(Error::Magic));
    assert_eq!(with(&|b| b[5] = 9), Err(Error::Version(9)));
    assert_eq!(with(&|b| b[0] = ENTRY), Err(Error::Magic));
    assert_eq!(with(&|b| b[24] = 0x77), Err(Error::Unknown { what: "record", tag: 0x77 }));
    assert_eq!(with(&|b| b.truncate(10)), Err(Error::Truncated("the header")));
    let none: [&[u8]; 0] = [];
    assert_eq!(Keyspace::decode(none).map(|k| k.seed()), Err(Error::Truncated("the sequence of blocks")));
}

fn check_released_blocks(keyspace: &Keyspace, version: u8) {
    let blocks =
        keyspace.capture().encode().map(|block| kept::as_keyspace_version(block, version)).enumerate();
    let written: Vec<_> = blocks.map(|(number, block)| (format!("block-{number}"), block)).collect();
    assert!(written.len() > 1, "a value continues in the next block");
    let kept = kept::check(&format!("fixtures/v{version}/blocks.txt"), &written);
    assert_eq!(Keyspace::decode(&kept).expect("the released format").digest(), keyspace.digest());
    check_round_trip(keyspace);
}

/// A fixture of `quorate-commands` covers every value type. This one covers the surrounding records, and a value that
/// spans blocks.
#[test]
fn blocks_are_those_of_the_released_version() {
    let mut keyspace = Keyspace::new(Seed(*b"0123456789abcdef"));
    keyspace.set_access_clock(AccessClock::Time(0x0102_0304));
    let db = keyspace.db_mut(DbIndex::ZERO);
    db.set(b"large", Value::string(&[b'x'; 100_000]), None, Version(300));
    db.set(b"removed", Value::integer(1), None, Version(301));
    db.remove(b"removed", NOW, Version(302));
    db.set(b"used", Value::integer(-1), Some(Millis(5_000)), Version(303));
    let [a, b] = [3, 4].map(|index| DbIndex::new(index).expect("a database"));
    keyspace.db_mut(a).set(b"other", Value::string(b"text"), None, Version(304));
    keyspace.swap(a, b, NOW, Version(305));
    check_released_blocks(&keyspace, 1);
}

/// Version 2 adds hashes with expiring fields. This covers both encodings, and a hash that spans blocks.
#[test]
fn hashes_with_expiring_fields_are_those_of_version_2() {
    let mut keyspace = Keyspace::new(Seed(*b"0123456789abcdef"));
    let seed = keyspace.seed();
    let hash = |fields: usize, value: &[u8]| {
        let mut hash = HashValue::new();
        for n in 0..fields {
            hash.insert(format!("field {n}").as_bytes(), value, HashLimits::default(), seed);
        }
        hash.set_expires(b"field 1", Some(Millis(7_000)));
        hash.set_expires(b"field 2", Some(Millis(5_000)));
        Value::hash(hash)
    };
    let db = keyspace.db_mut(DbIndex::ZERO);
    db.set(b"packed", hash(4, b"value"), None, Version(300));
    db.set(b"table", hash(3, &[b'x'; 65]), Some(Millis(9_000)), Version(301));
    db.set(b"large", hash(3, &[b'x'; 30_000]), None, Version(302));
    check_released_blocks(&keyspace, 2);
}

#[test]
fn databases_above_15_are_those_of_version_3_once_they_are_used() {
    let mut keyspace = Keyspace::new(Seed(*b"0123456789abcdef"));
    let [low, unused, high] = [16, 100, 255].map(|number| DbIndex::new(number).expect("below the maximum"));
    let blocks = |keyspace: &Keyspace| keyspace.capture().encode().collect::<Vec<_>>();
    let before = (blocks(&keyspace), keyspace.digest());
    keyspace.db_mut(unused).await_key(b"only on this node");
    keyspace.flush_all(NOW, Version(299));
    assert_eq!((blocks(&keyspace), keyspace.digest()), before, "an allocation alone leaves no trace");

    keyspace.db_mut(high).set(b"a", Value::integer(7), Some(Millis(5_000)), Version(300));
    keyspace.db_mut(low).set(b"b", Value::integer(8), None, Version(301));
    let written = kept::as_keyspace_version(blocks(&keyspace).concat(), 3);
    let kept = kept::check("fixtures/v3/blocks.txt", &[("block-0", written.clone())]);
    assert_eq!(Keyspace::decode(&kept).expect("the released format").digest(), keyspace.digest());
    check_round_trip(&keyspace);
    let as_version_2 = kept::as_keyspace_version(written, 2);
    assert_matches!(Keyspace::decode([as_version_2]), Err(crate::Error::Corrupt(_)));
}

#[test]
fn interleaved_databases_are_written_as_version_4() {
    let mut keyspace = Keyspace::new(Seed(*b"0123456789abcdef"));
    let other = DbIndex::new(5).expect("a database");
    let interleaved = |keyspace: &Keyspace| keyspace.capture().encode_in(DrainOrder::Interleaved);
    keyspace.db_mut(DbIndex::ZERO).set(b"a", Value::integer(7), None, Version(300));
    keyspace.db_mut(other).set(b"b", Value::integer(8), None, Version(301));
    assert!(interleaved(&keyspace).eq(keyspace.capture().encode()), "without writes, nothing differs");

    let (digest, mut encoder) = (keyspace.digest(), interleaved(&keyspace));
    keyspace.db_mut(other).set(b"b", Value::integer(9), None, Version(302));
    let written = encoder.next().expect("a block");
    let kept = kept::check("fixtures/v4/blocks.txt", &[("block-0", written.clone())]);
    assert_eq!(Keyspace::decode(&kept).expect("the released format").digest(), digest);
    let error = |bytes: Vec<u8>| Keyspace::decode([bytes]).err();
    assert_eq!(
        error(kept::as_keyspace_version(written.clone(), 3)),
        Some(Error::Unknown { what: "record", tag: SELECT })
    );
    let undeclared = [&written[..24], &[SELECT, 0]].concat();
    assert_eq!(error(undeclared), Some(Error::Corrupt("databases out of order")));
}

#[test]
fn version_1_stays_readable() {
    let mut keyspace = Keyspace::new(Seed(*b"0123456789abcdef"));
    let db = keyspace.db_mut(DbIndex::ZERO);
    db.set(b"n", Value::integer(7), None, Version(300));
    assert!(keyspace.db_mut(DbIndex::ZERO).set_expiry(b"n", Some(Millis(5_000)), NOW, Version(300)));
    let expected = b"\x01QKEY\x01\x000123456789abcdef\x10\
        \x02\x00\0\0\0\0\0\0\0\0\
        \x04\x81\x88\x13\0\0\0\0\0\0\xac\x02\x01\x08n\x07\0\0\0\0\0\0\0\
        \x06\x01\0\0\0\0\0\0\0";
    assert!(keyspace.capture().encode().map(|block| kept::as_keyspace_version(block, 1)).eq([expected]));
    assert_eq!(Keyspace::decode([expected]).expect("version 1").digest(), keyspace.digest());
    check_round_trip(&keyspace);
}

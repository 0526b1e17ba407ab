//! Round trips, older encodings and corrupt input.

use proptest::prelude::*;
use quorate_keyspace::{
    Consumer, End, Group, HashValue, ListLimit, ListValue, Millis, Rng, SetLimits, SetValue, SortedSetLimits,
    SortedSetValue, StreamId, StreamLimits, StreamValue,
};

use super::*;

const SEED: Seed = Seed([9; 16]);

fn load_options(settings: &Settings) -> LoadOptions<'_> {
    LoadOptions { seed: SEED, settings }
}

fn load_bytes(bytes: &[u8]) -> Result<Value, Error> {
    let (kind, rest) = bytes.split_first().expect("a type");
    load(*kind, &mut Reader::new(rest), load_options(&Settings::default()))
}

#[test]
fn chunks_add_up_to_the_payload() {
    for (value, chunk_bytes) in
        samples(&mut Rng::from_u64(3)).iter().flat_map(|value| [(value, 2), (value, 100)])
    {
        let (payload, chunks) =
            (dump_with(value, FieldExpiries::Dropped), Vec::from_iter(dump_in_chunks(value, chunk_bytes)));
        assert!(chunks.iter().all(|chunk| chunk.len() < chunk_bytes + 32), "{}", value.type_name());
        assert_eq!((dump_len(value), chunks.concat()), (payload.len(), payload));
    }
}

fn samples(rng: &mut Rng) -> Vec<Value> {
    let mut hash = HashValue::new();
    for n in 0..rng.index(40) + 1 {
        let limits = quorate_keyspace::HashLimits::default();
        hash.insert(n.to_string().as_bytes(), &vec![b'v'; rng.index(90)], limits, SEED);
    }
    let mut list = ListValue::new();
    for n in 0..rng.index(60) + 1 {
        let (element, limit) = (vec![b'0' + (n % 10) as u8; rng.index(400)], ListLimit::from_setting(-2));
        list.convert_for(&[&element], limit);
        list.push(End::Tail, &element, limit);
    }
    let (mut ints, mut words) = (SetValue::new(), SetValue::new());
    for n in 0..rng.index(200) + 1 {
        ints.insert((n * 7).to_string().as_bytes(), SetLimits::default(), SEED);
        words.insert(format!("word {n}").as_bytes(), SetLimits::default(), SEED);
    }
    let mut set = SortedSetValue::new();
    for n in 0..rng.index(200) + 1 {
        let score = [0.5, -1e300, f64::INFINITY, n as f64][rng.index(4)];
        set.insert(n.to_string().as_bytes(), score, SortedSetLimits::default(), SEED);
    }
    let mut stream = StreamValue::new();
    for n in 1..=rng.below(250) {
        let pairs = [&b"field"[..], b"12", b"other", b"value"];
        let used = 2 + 2 * rng.index(2);
        stream.entries_mut().append(StreamId::new(n / 3, n), &pairs[..used], StreamLimits::default());
        if rng.below(4) == 0 {
            stream.entries_mut().delete(StreamId::new(n / 3, n));
        }
    }
    for name in [&b"g"[..], b"h"] {
        stream.add_group(Group::new(name, StreamId::new(3, 4), (name == b"g").then_some(5)));
        stream.change_group(name, |_, group| {
            for consumer in [&b"alice"[..], b"bob"] {
                group.add_consumer(Consumer::new(consumer, Millis(70), Some(Millis(70))));
                for _ in 0..rng.below(20) {
                    group.assign(StreamId::new(1, rng.below(50)), consumer, Millis(60), rng.below(300));
                }
            }
        });
    }
    let timed = |fields: usize, rng: &mut Rng| {
        let mut hash = HashValue::new();
        for n in 0..fields {
            let field = n.to_string();
            // Packed fields are slow to add in a debug build, so the large one is a table early.
            let limits = quorate_keyspace::HashLimits { entries_max: 30, value_bytes_max: 64 };
            hash.insert(field.as_bytes(), b"value", limits, SEED);
            if n == 0 || rng.below(2) == 0 {
                hash.set_expires(field.as_bytes(), Some(Millis(rng.below(1 << 46) as i64)));
            }
        }
        Value::hash(hash)
    };
    let [packed, table] = [20, 600].map(|fields| timed(fields, rng));
    vec![
        packed,
        table,
        Value::string(b""),
        Value::string(b"some text"),
        Value::integer(rng.next_u64() as i64 >> rng.index(64)),
        Value::hash(hash),
        Value::list(list),
        Value::set(ints),
        Value::set(words),
        Value::sorted_set(set),
        Value::stream(stream),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn dump_and_restore_round_trip(seed in any::<u64>()) {
        let settings = Settings::default();
        for value in samples(&mut Rng::from_u64(seed)) {
            let payload = dump(&value);
            let again = restore(&payload, load_options(&settings)).expect("what was dumped is restored");
            prop_assert_eq!(again.encoding_name(), value.encoding_name());
            prop_assert_eq!(again.heap_bytes(), value.heap_bytes());
            prop_assert_eq!(dump(&again), payload);
            // The legacy format has the same elements.
            let older = restore(&dump_legacy(&value), load_options(&settings)).expect("what was dumped is restored");
            prop_assert_eq!((older.encoding_name(), older.heap_bytes()), (value.encoding_name(), value.heap_bytes()));
        }
    }

    #[test]
    fn corruption_with_a_valid_checksum_never_panics(
        seed in any::<u64>(),
        mutations in prop::collection::vec((any::<u64>(), any::<u8>(), 0u8..4), 1..5),
    ) {
        let settings = Settings::default();
        for value in samples(&mut Rng::from_u64(seed)) {
            let mut payload = dump(&value);
            payload.truncate(payload.len() - 8);
            for (at, byte, kind) in &mutations {
                // Early bytes are lengths more often than late ones.
                let at = ((at >> 8) as usize % (payload.len() - 2)) >> (at & 7);
                match kind {
                    0 => payload[at] = *byte,
                    1 => payload.insert(at, *byte),
                    2 => { payload.remove(at); }
                    _ => payload[at] ^= 1 << (byte & 7),
                }
                if payload.len() < 10 { break }
            }
            let checksum = crc64(&payload);
            payload.extend(checksum.to_le_bytes());
            if let Ok(other) = restore(&payload, load_options(&settings)) {
                dump(&other);
            }
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        kind in 0u8..40,
        version in prop::sample::select(vec![VERSION_SHARED, 15, 80]),
        bytes in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        let _ = load(kind, &mut Reader::of_version(&bytes, version), load_options(&Settings::default()));
    }
}

#[test]
fn older_encodings_are_read() {
    let expected = Value::hash({
        let mut hash = HashValue::new();
        for (field, value) in [(b"foo", b"bar"), (b"num", b"-12")] {
            hash.insert(field, value, quorate_keyspace::HashLimits::default(), SEED);
        }
        hash
    });
    let expected = dump(&expected);
    let cases: [&[u8]; 4] = [
        b"\x04\x02\x03foo\x03bar\x03num\xc0\xf4",
        b"\x09\x15\x02\x03foo\x03\x00bar\x03num\x03\x01-12?\xff",
        b"\x0d\x1d\x1d\0\0\0\x19\0\0\0\x04\0\0\x03foo\x05\x03bar\x05\x03num\x05\xfe\xf4\xff",
        b"\x10\x19\x19\0\0\0\x04\0\x83foo\x04\x83bar\x04\x83num\x04\xdf\xf4\x02\xff",
    ];
    for bytes in cases {
        assert_eq!(load_bytes(bytes).map(|value| dump(&value)), Ok(expected.clone()), "{bytes:?}");
    }
    let parts: [&[u8]; 3] = [
        b"\x0f\x01\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0",
        b"\x1c\x1c\0\0\0\x0a\0\x01\x01\0\x01\x01\x01\x81a\x02\0\x01\x02\x01\0\x01\0\x01\x05\x01\x04\x01\xff",
        b"\x01\x01\0\0",
    ];
    let old_stream = parts.concat();
    let stream = load_bytes(&old_stream);
    let entries = stream.as_ref().ok().and_then(Value::as_stream).map(StreamValue::entries);
    assert_eq!(entries.map(|entries| (entries.len(), entries.added())), Some((1, 1)), "{stream:?}");
}

#[test]
fn older_lists_and_sets_are_read() {
    let elements = |bytes: &[u8]| {
        let value = load_bytes(bytes).unwrap_or_else(|error| panic!("{error}: {bytes:?}"));
        let text = |item: quorate_keyspace::Item<'_>| String::from_utf8_lossy(&item.to_blob()).into_owned();
        match (value.as_list(), value.as_set()) {
            (Some(list), _) => list.iter_from(0).map(text).collect::<Vec<_>>().join(","),
            (_, Some(set)) => set.iter().map(text).collect::<Vec<_>>().join(","),
            other => panic!("{other:?}"),
        }
    };
    let cases: [(&[u8], &str); 8] = [
        (b"\x01\x02\x01a\xc0\x07", "a,7"),
        (b"\x0a\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf8\xff", "a,7"),
        (b"\x0e\x02\x0e\x0e\0\0\0\x0a\0\0\0\x01\0\0\x01a\xff\x0d\x0d\0\0\0\x0a\0\0\0\x01\0\0\xf8\xff", "a,7"),
        (b"\x12\x02\x01\x01a\x02\x09\x09\0\0\0\x01\0\x07\x01\xff", "a,7"),
        (b"\x02\x02\xc0\x03\xc0\x09", "3,9"),
        (b"\x02\x02\x01b\x01a", "b,a"),
        (b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x03\0\x09\0", "3,9"),
        (b"\x14\x0d\x0d\0\0\0\x02\0\x81b\x02\x81a\x02\xff", "b,a"),
    ];
    for (bytes, expected) in cases {
        assert_eq!(elements(bytes), expected, "{bytes:?}");
    }
    for corrupted in [&b"\x01\0"[..], b"\x12\x01\x03\x01a", b"\x02\x02\x01a\x01a", b"\x0e\0", b"\x02\0"] {
        assert!(load_bytes(corrupted).is_err(), "{corrupted:?}");
    }
}

#[test]
fn older_sorted_sets_are_read() {
    let scores = |bytes: &[u8]| {
        let value = load_bytes(bytes).unwrap_or_else(|error| panic!("{error}: {bytes:?}"));
        let set = value.as_sorted_set().expect("a sorted set");
        set.iter()
            .map(|(member, score)| format!("{} {score}", String::from_utf8_lossy(member)))
            .collect::<Vec<_>>()
    };
    let cases: [&[u8]; 4] = [
        b"\x03\x02\x03two\x032.5\x03inf\xfe",
        b"\x05\x02\x03two\0\0\0\0\0\0\x04\x40\x03inf\0\0\0\0\0\0\xf0\x7f",
        b"\x0c\x1f\x1f\0\0\0\x19\0\0\0\x04\0\0\x03two\x05\x032.5\x05\x03inf\x05\x03inf\xff",
        b"\x11\x1b\x1b\0\0\0\x04\0\x83two\x04\x832.5\x04\x83inf\x04\x83inf\x04\xff",
    ];
    for bytes in cases {
        assert_eq!(scores(bytes), ["two 2.5", "inf inf"], "{bytes:?}");
    }
    assert!(load_bytes(b"\x03\x01\x01a\xfd").is_err());
    assert!(load_bytes(b"\x05\x02\x01a\0\0\0\0\0\0\0\0\x01a\0\0\0\0\0\0\0\0").is_err());
}

#[test]
fn errors_name_their_cause() {
    let settings = Settings::default();
    let payload = dump(&Value::string(b"text"));
    let mut corrupted = payload.clone();
    corrupted[2] ^= 1;
    assert_eq!(restore(&corrupted, load_options(&settings)).err(), Some(Error::Payload));
    // A newer version is rejected while an older node of the cluster would reject it.
    let mut newer = payload[..payload.len() - 10].to_vec();
    newer.extend((VERSION_SHARED + 1).to_le_bytes());
    newer.extend(crc64(&newer).to_le_bytes());
    let mut state = State::new(SEED);
    for (level, expected) in
        [(State::NEWER_PAYLOADS, None), (State::NEWER_PAYLOADS - 1, Some(Error::Payload))]
    {
        state.feature_level = level;
        let restored = restore_for(&state, &newer, 0);
        assert_eq!(restored.err(), expected, "level {level}");
    }
    assert_eq!(restore(b"short", load_options(&settings)).err(), Some(Error::Payload));
    assert_eq!(load_bytes(b"\x07\x00").err(), Some(Error::Type(7)));
    assert_eq!(load_bytes(b"\x04\x00").err(), Some(Error::Corrupt("a hash")));
    assert_eq!(
        load_bytes(b"\x04\x02\x01a\x01b\x01a\x01c").err(),
        Some(Error::Corrupt("a hash with a duplicate field"))
    );
    assert_eq!(load_bytes(b"\x00\x05ab").err(), Some(Error::Truncated));
}

/// As Redis 8.2, its pre-releases and Valkey 9.1 write them.
#[test]
fn hashes_with_field_expiries_are_read() {
    let shown = |kind: u8, version: u16, rest: &[u8]| {
        let value = load(kind, &mut Reader::of_version(rest, version), load_options(&Settings::default()))?;
        let hash = value.as_hash().expect("a hash");
        let show = |(field, value, at): (&[u8], &[u8], Option<Millis>)| {
            let [field, value] = [field, value].map(|text| text.escape_ascii().to_string());
            format!("{field}={value}@{}", at.map_or(0, |at| at.0))
        };
        Ok(hash.iter_with_expiries().map(show).collect::<Vec<_>>().join(" "))
    };
    let listpack = b"\x15\x15\0\0\0\x06\0\x81c\x02\x03\x01\x07\x01\x81b\x02\x01\x01\0\x01\xff";
    let with_first = [&[7, 0, 0, 0, 0, 0, 0, 0], &listpack[..]].concat();
    let cases: [(u8, u16, &[u8], &str); 5] = [
        (22, 12, b"\x02\x07\x01c\xc0\x03\0\x01b\xc0\x01", "c=3@7 b=1@0"),
        (23, 12, listpack, "c=3@7 b=1@0"),
        (
            24,
            12,
            b"\x00\x40\x94\x52\xa3\x03\x00\x00\x03C\xe9\x01c\xc0\x02\x00\x01a\xc0\x01\x01\x01b\xc0\x02",
            "b=2@4000000000000 c=2@4000000001000 a=1@0",
        ),
        (25, 12, &with_first, "c=3@7 b=1@0"),
        (
            22,
            80,
            b"\x02\x01a\xc0\x01\xff\xff\xff\xff\xff\xff\xff\xff\x01b\xc0\x02\x00\x40\x94\x52\xa3\x03\x00\x00",
            "b=2@4000000000000 a=1@0",
        ),
    ];
    for (kind, version, bytes, expected) in cases {
        assert_eq!(shown(kind, version, bytes).as_deref(), Ok(expected), "type {kind}, version {version}");
        for len in 0..bytes.len() {
            assert!(shown(kind, version, &bytes[..len]).is_err(), "type {kind}, {len} bytes");
        }
    }
    for (kind, version) in [(22, 11), (24, 11), (23, 80), (24, 80), (25, 80)] {
        assert_eq!(shown(kind, version, b"\0\0"), Err(Error::Type(kind)), "version {version}");
    }
}

/// As Redis 8.6 writes one, in the form that `rdb/streams.rs` has.
#[test]
fn producer_state_is_dumped_with_its_stream() {
    let mut stream = StreamValue::new();
    stream.entries_mut().append(StreamId::new(7, 0), &[b"f", b"1"], StreamLimits::default());
    stream.producers_mut().record(b"p", b"m", StreamId::new(7, 0), Millis(7));
    let value = Value::stream(stream);
    let payload = dump(&value);
    let tail = b"\0\x40\x64\x40\x64\x01\x01p\x01\x01m\x07\0\x01\0\x0d\0";
    assert_eq!((payload[0], &payload[payload.len() - 8 - tail.len()..payload.len() - 8]), (26, &tail[..]));
    let settings = Settings::default();
    let again = restore(&payload, load_options(&settings)).expect("what was dumped is restored");
    assert_eq!(dump(&again), payload);
    let producers = again.as_stream().and_then(StreamValue::producers).expect("they are kept");
    assert_eq!(producers.find(b"p", b"m", Millis(8)), Some(StreamId::new(7, 0)));
    // Older formats omit it.
    for older in [dump_with(&value, FieldExpiries::Kept), dump_legacy(&value)] {
        let again = restore(&older, load_options(&settings)).expect("what was dumped is restored");
        assert!(again.as_stream().is_some_and(|stream| stream.producers().is_none()), "type {}", older[0]);
    }
}

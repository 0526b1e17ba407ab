use std::path::Path;

use proptest::prelude::*;
use quorate_commands::rdb::crc64;

use super::*;
use crate::fuzzing::{ShortReads, read_items};

/// A file of this version around these bytes.
fn file(version: u32, items: &[u8]) -> Vec<u8> {
    let head = if version < 80 { format!("REDIS{version:04}") } else { format!("VALKEY{version:03}") };
    let mut file = head.into_bytes();
    file.extend_from_slice(items);
    file.push(0xff);
    if version >= 5 {
        file.extend(crc64(&file).to_le_bytes());
    }
    file
}

fn items(file: &[u8]) -> Result<Vec<Item>, Error> {
    let mut items = Vec::new();
    read_items(ShortReads(file, 3), &mut items).map(|()| items)
}

/// The keys of a file, each with its database and what its value is when it is restored.
fn keys(file: &[u8]) -> String {
    let mut texts = Vec::new();
    for item in items(file).expect("a whole file") {
        if let Item::Whole(key, payload) = item {
            let value = decode(&payload).expect("a value");
            let expires = key.expires.map(|at| format!("@{at}")).unwrap_or_default();
            texts.push(format!("{}:{}{expires}={}", key.db, key.name.escape_ascii(), value.type_name()));
        }
    }
    texts.join(" ")
}

/// One value of every type and encoding, each named by its number.
fn all_types() -> Vec<u8> {
    let values: &[(u8, &[u8])] = &[
        (0, b"\x02hi"),
        (0, b"\xc0\x85"),
        (0, b"\xc1\x39\x30"),
        (0, b"\xc2\x15\xcd\x5b\x07"),
        (0, b"\xc3\x04\x04\x00x\x20\x00"),
        (1, b"\x02\x01a\x01b"),
        (2, b"\x02\x01a\x01b"),
        (3, b"\x02\x01a\x011\x01b\xfe"),
        (4, b"\x01\x01f\x01v"),
        (5, b"\x01\x01m\0\0\0\0\0\0\xf0\x3f"),
        (9, b"\x09\x01\x01f\x03\x00bar\xff"),
        (10, b"\x0f\x0f\0\0\0\x0c\0\0\0\x02\0\x00\xf3\x02\xf6\xff"),
        (11, b"\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0"),
        (12, b"\x0f\x0f\0\0\0\x0c\0\0\0\x02\0\x00\xf3\x02\xf6\xff"),
        (13, b"\x0f\x0f\0\0\0\x0c\0\0\0\x02\0\x00\xf3\x02\xf6\xff"),
        (14, b"\x01\x0f\x0f\0\0\0\x0c\0\0\0\x02\0\x00\xf3\x02\xf6\xff"),
        (16, b"\x0d\x0d\0\0\0\x02\0\x81a\x02\x81b\x02\xff"),
        (17, b"\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff"),
        (18, b"\x02\x01\x05plain\x02\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff"),
        (20, b"\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff"),
        // Streams without entries: with a group that has a consumer and nothing pending, in each version.
        (15, b"\x00\x00\x05\x01\x01\x01g\x05\x00\x00\x01\x01cAAAAAAA\0\x00"),
        (19, b"\x00\x00\x05\x01\x00\x00\x00\x00\x05\x01\x01g\x05\x00\x00\x00\x01\x01cAAAAAAA\0\x00"),
        (21, b"\x00\x00\x05\x01\x00\x00\x00\x00\x05\x01\x01g\x05\x00\x00\x00\x01\x01cAAAAAAA\0BBBBBBB\0\x00"),
    ];
    [&b"\xfa\x09redis-ver\x057.0.1\xfe\x00\xfb\x40\x17\x02"[..], &named(values)].concat()
}

/// Reads the export that is a fixture of `quorate-commands` for this format version.
fn export(version: &str) -> Vec<u8> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../commands/fixtures");
    std::fs::read(fixtures.join(version).join("export")).expect("a fixture")
}

/// Valid files, as seeds for fuzzing.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    vec![file(11, &all_types()), file(15, &newer_types()), export("v1"), export("v2")]
}

/// Keys with these types and values, each named by its number.
fn named(values: &[(u8, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (i, (kind, value)) in values.iter().enumerate() {
        bytes.extend([*kind, 3]);
        bytes.extend(format!("k{i:02}").as_bytes());
        bytes.extend_from_slice(value);
    }
    bytes
}

/// A stream without entries, whose group has two that are pending, one of them released.
const RELEASED: &[u8] = b"\x00\x00\x05\x01\x00\x00\x00\x00\x05\x01\x01g\x05\x00\x00\x02\
    \0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01AAAAAAA\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x02\
    \x01\x01cAAAAAAA\0BBBBBBB\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\
    \x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\x40\x64\x40\x64\x00\x00\x00";

/// Supported types that Redis added after 7.2: streams of 8.6 and 8.8, and template hashes of 8.10.
fn newer_types() -> Vec<u8> {
    let values: &[(u8, &[u8])] = &[
        (
            26,
            b"\x00\x00\x05\x01\x00\x00\x00\x00\x05\x01\x01g\x05\x00\x00\x00\x01\x01cAAAAAAA\0BBBBBBB\0\x00\
            \x40\x64\x40\x64\x01\x01p\x01\x02id\x05\x01\x01\x00",
        ),
        (
            27,
            b"\x00\x00\x05\x01\x00\x00\x00\x00\x05\x01\x01g\x05\x00\x00\x00\x01\x01cAAAAAAA\0BBBBBBB\0\x00\x00\
            \x40\x64\x40\x64\x00\x00\x00",
        ),
        (27, RELEASED),
        (29, b"\x00\x0d\x0d\0\0\0\x02\0\x81a\x02\x81b\x02\xff\x0e\x0e\0\0\0\x03\0\x00\x01\x81x\x02\x07\x01\xff"),
        (30, b"\x0e\x0e\0\0\0\x03\0\x05\x01\x81x\x02\x07\x01\xff"),
        (31, b"\x01\x02\x01a\x01b\x01x\xc0\x07"),
        (32, b"\x05\x01x\xc0\x07"),
    ];
    [&b"\xf2\x05\x02\x01a\x01b\xfe\x00\xfb\x07\x00"[..], &named(values)].concat()
}

/// Unsupported values as the servers write them, each with its description.
const OTHERS: [(u32, u8, &[u8], &str); 5] = [
    (
        12,
        7,
        b"\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x02\x02\x01\x02P\x01\x02\x00\x05\x02el\x05\x02?\x7f\x02\x09\x02\x01\x02\
        \x80\x01\x00\x00\x01\x02\x00\x02 \x02\x00\x02\x00\x02\x10\x02\x00\x02\x81?d\xf9.@\x0f\x1b\xbd\x00",
        "a vector set",
    ),
    (14, 28, b"\x04\x01\x09\x00\x00\x05hello\x01\x01AAAAAAAA\x02\x02BBBBBBBB\x07\x03\x02hi", "an array"),
    (14, 28, b"\x01\x00\x00\x03\x02hi", "an array"),
    (81, 23, b"\x01\x02/a\x01\x01f\x01v", "a path hash"),
    (82, 24, b"\x01\x01mS\x0e0\x95\xa2\x01\0\0", "a set with member expiries"),
];

#[test]
fn newer_supported_types_are_read() {
    let (mut hashes, mut consumers) = (Vec::new(), Vec::new());
    let mut types = Vec::new();
    for item in items(&file(15, &newer_types())).expect("a whole file") {
        let Item::Whole(_, payload) = item else { continue };
        // Any target that knows the types of Redis 7.2 takes them.
        let version = u16::from_le_bytes([payload[payload.len() - 10], payload[payload.len() - 9]]);
        assert!(version <= 11 && payload[0] <= 21, "{payload:?}");
        let value = decode(&payload).expect("a value");
        types.push(value.type_name());
        if let Some(hash) = value.as_hash() {
            hashes
                .push(hash.iter().map(|(field, value)| (field.to_vec(), value.to_vec())).collect::<Vec<_>>());
        }
        if let Some(stream) = value.as_stream() {
            let group = stream.groups().next().expect("a group");
            let pending =
                group.consumers().map(|consumer| (consumer.name().to_vec(), consumer.pending_len()));
            consumers.push(pending.collect::<Vec<_>>());
        }
    }
    let quiet = || vec![(b"c".to_vec(), 0)];
    // A released entry stays pending.
    assert_eq!(consumers, [quiet(), quiet(), vec![(Vec::new(), 1), (b"c".to_vec(), 1)]]);
    assert_eq!(types, ["stream", "stream", "stream", "hash", "hash", "hash", "hash"]);
    let expected = vec![(b"a".to_vec(), b"x".to_vec()), (b"b".to_vec(), b"7".to_vec())];
    assert_eq!(hashes, vec![expected; 4]);
}

#[test]
fn unsupported_values_are_reported_and_skipped() {
    for (version, kind, value, expected) in OTHERS {
        let file = file(version, &[&named(&[(kind, value)]), &b"\x00\x01s\x02hi"[..]].concat());
        let found = items(&file).unwrap_or_else(|error| panic!("{expected}: {error}"));
        let [Item::Unsupported(key, what), Item::Whole(..), Item::End { checked: true }] = &found[..] else {
            panic!("{expected}: {found:?}");
        };
        assert_eq!((&key.name[..], &what[..]), (&b"k00"[..], expected));
    }
}

#[test]
fn key_metadata_of_redis_8_is_parsed() {
    let around =
        b"\xfe\x00\xfc\x10\x20\0\0\0\0\0\0\xf1\xf3\x01\x00\x00\x10\x04\x02\x07\x05\x02hi\x00\x00\x01a\x01b";
    let found = items(&file(16, around)).expect("a whole file");
    let [Item::Whole(key, _), Item::Module(name), Item::End { checked: true }] = &found[..] else {
        panic!("{found:?}");
    };
    assert_eq!((key.expires, &name[..]), (Some(8208), "BBAA"));
}

#[test]
fn every_type_and_encoding_is_read() {
    let text = keys(&file(11, &all_types()));
    let types: Vec<_> = text.split(' ').map(|key| key.split('=').nth(1).unwrap_or_default()).collect();
    let expected = "string string string string string list set zset hash zset hash list set zset hash list hash zset \
        list set stream stream stream";
    assert_eq!(types.join(" "), expected);
}

/// A test of `quorate-commands` compares it with what is written today.
#[test]
fn an_export_of_the_released_version_is_read() {
    let export = export("v1");
    let text = keys(&export);
    for (kind, count) in [("string", 7), ("hash", 2), ("list", 2), ("set", 3), ("zset", 3), ("stream", 2)] {
        let found = text.split(' ').filter(|key| key.ends_with(&format!("={kind}"))).count();
        assert_eq!(found, count, "{kind}: {text}");
    }
    let functions = items(&export).expect("a whole file");
    assert!(functions.iter().any(|item| matches!(item, Item::Function(_))), "{functions:?}");
}

/// As above, of version 12.
#[test]
fn an_export_with_expiries_of_fields_is_read() {
    let export = export("v2");
    assert!(export.starts_with(b"REDIS0012"));
    assert_eq!(keys(&export).split(' ').filter(|key| key.ends_with("=hash")).count(), 3);
}

#[test]
fn opcodes_and_key_metadata_are_parsed() {
    let around = b"\xfa\x05ctime\xc0\x01\xfe\x00\xfb\x03\x01\xf4\x01\x02\x03\x00\x01a\x01b\
        \xfd\x10\0\0\0\x00\x01b\x01b\xfc\x10\x20\0\0\0\0\0\0\xf8\x05\xf9\x07\x00\x01c\x01b\
        \xf5\x04code\xf7\x81\x20\x00\x00\x00\x00\x00\x00\x00\x02\x01\x05\x02hi\x01\x05\x03AAAA\x04AAAAAAAA\x00\
        \xfe\x0f\x00\x01d\x01b";
    for version in 5..=12 {
        assert_eq!(keys(&file(version, around)), "0:a=string 0:b@16000=string 0:c@8208=string 15:d=string");
    }
    let found = items(&file(9, around)).expect("a whole file");
    assert!(found.contains(&Item::Function(b"code".to_vec())));
    assert!(found.iter().any(|item| matches!(item, Item::Module(name) if name.len() == 9)));
    assert!(found.iter().any(|item| {
        matches!(item, Item::Whole(key, _) if key.idle_seconds == Some(5) && key.frequency == Some(7))
    }));
    assert_eq!(found.last(), Some(&Item::End { checked: true }));
    // There is no checksum before version 5; later, 0 means that there is none.
    assert_eq!(keys(&file(3, around)).split(' ').count(), 4);
    let mut unchecked = file(10, around);
    let at = unchecked.len() - 8;
    unchecked[at..].fill(0);
    assert_eq!(items(&unchecked).expect("a whole file").last(), Some(&Item::End { checked: false }));
    assert_eq!(keys(&file(80, around)).split(' ').count(), 4);
}

#[test]
fn empty_collections_are_reported() {
    let bytes = b"\x04\x01h\x00\x0e\x01l\x01\x0b\x0b\0\0\0\x0a\0\0\0\0\0\xff\x0e\x01e\x00\x00\x01s\x00";
    let names = items(&file(10, bytes)).expect("a whole file").into_iter().filter_map(|item| match item {
        Item::Empty(key) => Some(key.name),
        _ => None,
    });
    assert_eq!(names.collect::<Vec<_>>().concat(), b"hle");
}

#[test]
fn errors_name_the_cause_and_the_offset() {
    let check = |bytes: &[u8], expected: &str| {
        let error = items(bytes).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    };
    check(b"NOTREDIS0", "byte 0: invalid RDB header 'NOTREDIS0'");
    check(b"REDIS00x1", "byte 0");
    check(b"REDIS0000\xff", "byte 5: an RDB file of version 0");
    check(b"VCS\x01\x01\0\x01\0\0", "byte 0: an RDB file with Valkey's whole-file compression");
    check(b"REDIS", "byte 5: unexpected end of file");
    check(&file(12, b"\x28\x01h"), "byte 9: key 'h': unknown value type 40, probably from a newer server");
    // Before Redis and Valkey went separate ways there was no such type.
    check(&file(11, b"\x16\x01h"), "unknown value type 22");
    check(&file(99, b"\xf0\x01h"), "byte 9: unknown RDB opcode 0xf0");
    check(&file(80, b"\xf3\x01h"), "during a slot migration");
    check(&file(15, b"\x20\x01h\x05\x01x"), "its template is missing");
    check(&file(10, b"\x06\x01m"), "module value in the format of a Redis 4 pre-release");
    check(&file(10, b"\xf6"), "pre-release");
    check(
        &file(10, b"\x00\x01k\x81\x7f\xff\xff\xff\xff\xff\xff\xff"),
        "byte 21: corrupt or oversized string of 9223372036854775807",
    );
    check(
        &file(10, b"\x01\x01k\x81\x7f\xff\xff\xff\xff\xff\xff\xff\x01a"),
        "byte 24: corrupt data: unknown string encoding 63",
    );
    let mut corrupt = file(10, b"\x00\x01k\x01v");
    corrupt[13] = b'w';
    check(&corrupt, "byte 15: checksum mismatch");
}

#[test]
fn large_values_come_in_parts() {
    // A string, compressed: nine times 264 bytes for each reference.
    let mut packed = b"\x00x".to_vec();
    let mut len = 1u32;
    while (len as usize) < 3 * WHOLE_BYTES_MAX {
        packed.extend(b"\xe0\xff\x00");
        len += 264;
    }
    let string = |bytes: &[u8]| {
        let mut string = vec![0x80];
        string.extend((bytes.len() as u32).to_be_bytes());
        string.extend_from_slice(bytes);
        string
    };
    let plain = [&b"\x00\x01s"[..], &string(&vec![b'y'; 2 * WHOLE_BYTES_MAX])].concat();
    let mut list = b"\x12\x01l\x03".to_vec();
    for _ in 0..3 {
        list.extend([&b"\x01"[..], &string(&vec![b'z'; WHOLE_BYTES_MAX / 2])].concat());
    }
    let mut scores = b"\x05\x01z\x80".to_vec();
    scores.extend(100_000u32.to_be_bytes());
    for member in 0..100_000u32 {
        scores.extend(b"\x09m");
        scores.extend(format!("{member:08}").as_bytes());
        scores.extend(f64::from(member).to_le_bytes());
    }
    let (mut found, mut lens) = (Vec::new(), Vec::new());
    read_items(&*file(10, &[plain, list, scores].concat()), &mut found).expect("a whole file");
    for item in found {
        match item {
            Item::Begin(_, kind) => lens.push((kind, 0, 0)),
            Item::Part(part) => {
                let (bytes, count) = match &part {
                    Part::Elements(elements) => (elements.iter().map(Vec::len).sum(), elements.len()),
                    Part::Pairs(pairs) => (0, pairs.len()),
                    Part::Scores(scores) => (scores.len() * 10, scores.len()),
                    Part::Expiries(expiries) => (0, expiries.len()),
                };
                assert!(bytes <= PART_BYTES + WHOLE_BYTES_MAX / 2, "a part of {bytes}");
                let last = lens.last_mut().expect("a value has begun");
                last.1 += bytes;
                last.2 += count;
            }
            Item::Complete | Item::End { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(lens[0], (Type::String, 2 * WHOLE_BYTES_MAX, 2 * WHOLE_BYTES_MAX / PART_BYTES));
    assert_eq!(lens[1], (Type::List, 3 * WHOLE_BYTES_MAX / 2, 3));
    assert_eq!(lens[2], (Type::SortedSet, 1_000_000, 100_000));
    // Compressed it is small, and goes as it is.
    let mut small = b"\x00\x01s\xc3\x80".to_vec();
    small.extend((packed.len() as u32).to_be_bytes());
    small.push(0x80);
    small.extend(len.to_be_bytes());
    small.extend(packed);
    assert_eq!(keys(&file(10, &small)), "0:s=string");
}

/// Hashes of which fields expire, in the forms of Redis 7.4 and later and of Valkey 9: a small one and a large one of each.
#[test]
fn fields_keep_their_expiries() {
    const FIELDS: u32 = 60_000;
    // Every third field has no expiry. Each form encodes a field with its expiry.
    let at = |n: u32| (!n.is_multiple_of(3)).then_some(4_000_000_000_000 + i64::from(n % 3));
    type Form = fn(&mut Vec<u8>, &[u8], Option<i64>);
    let length = |out: &mut Vec<u8>, number: u64| {
        out.push(0x81);
        out.extend(number.to_be_bytes());
    };
    let forms: [(u32, u8, bool, Form); 3] = [
        (12, 24, true, |out, pair, at| {
            out.push(at.map_or(0, |at| (at - 4_000_000_000_000) as u8));
            out.extend(pair);
        }),
        (12, 22, false, |out, pair, at| {
            out.push(0x81);
            out.extend(at.unwrap_or(0).to_be_bytes());
            out.extend(pair);
        }),
        (80, 22, false, |out, pair, at| {
            out.extend(pair);
            out.extend(at.unwrap_or(-1).to_le_bytes());
        }),
    ];
    for (version, kind, has_first, push) in forms {
        let value = |fields: u32| {
            let mut value = vec![kind, 1, b'h'];
            if has_first {
                value.extend(4_000_000_000_001i64.to_le_bytes());
            }
            length(&mut value, fields.into());
            for n in 0..fields {
                let pair = format!("\x09f{n:08}\x0dvalue{n:08}");
                push(&mut value, pair.as_bytes(), at(n));
            }
            value
        };
        let (small, large) = (value(3), value(FIELDS));
        let found = items(&file(version, &small)).expect("a whole file");
        let Some(Item::Whole(_, payload)) = found.first() else { panic!("{found:?}") };
        let restored = decode(payload).expect("a value");
        let hash = restored.as_hash().expect("a hash");
        for n in 0..3 {
            let expires = hash.expires(format!("f{n:08}").as_bytes()).expect("a field");
            assert_eq!(expires.map(|at| at.0), at(n), "type {kind}, version {version}");
        }

        let (mut pairs, mut expiries) = (0, 0);
        let large = file(version, &large);
        let mut reader = Reader::new(&*large).expect("a file");
        loop {
            match reader.next_item().expect("an item") {
                Item::Part(Part::Pairs(part)) => pairs += part.len(),
                Item::Part(Part::Expiries(part)) => {
                    for (field, expires) in part {
                        let n = std::str::from_utf8(&field[1..]).ok().and_then(|n| n.parse().ok());
                        assert_eq!(Some(expires), at(n.expect("a field")), "type {kind}, version {version}");
                        expiries += 1;
                    }
                    assert!(pairs * 2 / 3 >= expiries - 1, "fields come before their expiries");
                }
                Item::Begin(_, kind) => assert_eq!(kind, Type::Hash),
                Item::Complete => {}
                Item::End { .. } => break,
                other => panic!("{other:?}"),
            }
        }
        assert_eq!((pairs, expiries), (FIELDS as usize, FIELDS as usize * 2 / 3));
    }
}

/// How many cases are tried: in every run, and with `QUORATE_LONG=1`, which takes some minutes.
fn cases() -> ProptestConfig {
    let is_long = std::env::var_os("QUORATE_LONG").is_some_and(|value| value == "1");
    ProptestConfig::with_cases(if is_long { 200_000 } else { 48 })
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn arbitrary_bytes_after_the_header_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        for head in [b"REDIS0011", b"REDIS0015", b"VALKEY082"] {
            let _ = items(&[head, &bytes[..]].concat());
        }
    }

    #[test]
    fn any_corruption_is_an_error(at in 0usize..600, byte in any::<u8>(), cut in 0usize..600) {
        let mut file = file(11, &all_types());
        let (at, cut) = (at % file.len(), cut % file.len());
        file[at] ^= byte;
        // The checksum finds what nothing else does.
        prop_assert!(byte == 0 || items(&file).is_err() || (5..9).contains(&at));
        prop_assert!(items(&file[..cut]).is_err());
    }

    /// Without a checksum, corruption reaches the value decoders of both the parser and the node.
    #[test]
    fn corruption_without_a_checksum_does_not_panic(
        changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..6),
        is_newer in any::<bool>(),
    ) {
        let mut file = if is_newer { file(15, &newer_types()) } else { file(11, &all_types()) };
        for (at, byte) in changes {
            let at = at.index(file.len() - 9 - 9) + 9;
            file[at] = byte;
        }
        let end = file.len() - 8;
        file[end..].fill(0);
        for item in items(&file).unwrap_or_default() {
            if let Item::Whole(_, payload) = item {
                let _ = decode(&payload);
            }
        }
    }
}
